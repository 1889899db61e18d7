//! A stream changes its leader as planned, while clients of all servers publish and read.

use serde_json::json;

use super::probes::{Target, placed_on};
use crate::cluster::{LinkSpeed, server_name};
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::plant::Plant;
use crate::random::Random;
use crate::rule::{Checked, ensure};
use crate::testbed::{Testbed, Ticket};
use crate::time::{MILLISECOND, SECOND};

const SERVERS: usize = 4;
const INTERVAL: u64 = 5 * MILLISECOND;
const HOLD_MAX: u64 = SECOND;

/// The client of one server.
#[derive(Default)]
struct Client {
    publishes: Vec<Ticket>,
    direct_gets: Vec<Ticket>,
    gets: Vec<Ticket>,
    held_for: u64,
}

impl Client {
    fn send(&mut self, bed: &mut Testbed, via: usize) {
        if bed.world().is_held(via, ACCOUNT, "S.data") {
            self.held_for += INTERVAL;
        } else {
            self.publishes.push(bed.publish(via, "S", 1));
        }
        self.direct_gets.push(bed.send_api(via, ACCOUNT, "DIRECT.GET.S.S.data", ""));
        self.gets.push(bed.send_api(via, ACCOUNT, "STREAM.MSG.GET.S", json!({"seq": 1})));
    }

    fn check(&self, bed: &Testbed, change: &str) -> Checked {
        for answers in self.direct_gets.iter().map(|ticket| bed.answers(*ticket)) {
            let is_served = matches!(answers, [answer] if answer.message.body == "x");
            ensure!(is_served, Refused, "during {change}, a direct get has the answers {answers:?}");
        }
        for answers in self.gets.iter().map(|ticket| bed.answers(*ticket)) {
            let is_served = matches!(answers, [answer] if answer.json()["message"]["seq"] == 1);
            ensure!(is_served, Refused, "during {change}, a get has the answers {answers:?}");
        }
        let mut last = 0;
        for answers in self.publishes.iter().map(|ticket| bed.answers(*ticket)) {
            let sequence =
                if let [answer] = answers { answer.json()["seq"].as_u64().unwrap_or(0) } else { 0 };
            ensure!(
                sequence > last,
                Refused,
                "during {change}, the publish after {last} has the answers {answers:?}"
            );
            last = sequence;
        }
        ensure!(
            self.held_for <= HOLD_MAX,
            NoProgress,
            "{change} holds publishers for {} ms",
            self.held_for / MILLISECOND
        );
        Ok(())
    }
}

pub(super) fn planned_change(random: &mut Random, plant: Option<Plant>) -> Checked {
    let (mut bed, replicas) = (Testbed::seeded(SERVERS, random).planted(plant), random.choose([1, 3, 3]));
    let fields = json!({"allow_direct": true, "storage": random.choose(["file", "memory"])});
    let mut config = bed.create_stream("S", replicas, fields);
    let latency = random.choose([0, 2, 25]) * MILLISECOND;
    bed.world().set_links(LinkSpeed { latency, ..LinkSpeed::megabits(1000) });
    bed.run_for(2 * SECOND);
    bed.fill(&Target::new("S", 0), 1, 1)?;
    let leader = bed.leader("S").unwrap_or(0);
    let change = match (replicas, random.below(3)) {
        (_, 0) => {
            bed.send_api(0, SYSTEM_ACCOUNT, "SERVER.EVACUATE", json!({"peer": server_name(leader)}));
            "an evacuation"
        }
        (1, _) => {
            config["placement"] = placed_on((leader + 1) % SERVERS)["placement"].take();
            bed.send_api(0, ACCOUNT, "STREAM.UPDATE.S", config);
            "a move"
        }
        (_, 1) => {
            bed.send_api(0, ACCOUNT, "STREAM.LEADER.STEPDOWN.S", "");
            "a stepdown"
        }
        _ => {
            bed.engine(leader).hand_over();
            "lame duck mode"
        }
    };
    let mut clients: [Client; SERVERS] = Default::default();
    for _ in 0..3 * SECOND / INTERVAL {
        clients.iter_mut().enumerate().for_each(|(via, client)| client.send(&mut bed, via));
        bed.run_for(INTERVAL);
    }
    ensure!(bed.leader("S") != Some(leader), NoProgress, "{change} leaves n{leader} the leader");
    bed.run_for(3 * SECOND);
    clients.iter().try_for_each(|client| client.check(&bed, change))
}
