//! A minority of the servers is dead, slow or full. The majority serves as if that minority did not exist.

use serde_json::json;

use super::probes::{Probes, Target, placed_on};
use crate::cluster::{DiskSpeed, LinkSpeed, Outage};
use crate::message::{ACCOUNT, Message};
use crate::plant::Plant;
use crate::random::Random;
use crate::rule::{Checked, ensure, violation};
use crate::testbed::{KIB, MIB, Testbed};
use crate::time::{MILLISECOND, NEVER, SECOND};

/// The time that the majority has to notice the trouble and to take over.
const TAKEOVER_TIME: u64 = 20 * SECOND;
/// Far more than an ack takes on healthy servers, and less than one slow sync.
const LATENCY_MAX: u64 = 200 * MILLISECOND;

fn check_pace(bed: &mut Testbed, targets: &[Target]) -> Checked {
    Probes::during(bed, targets, TAKEOVER_TIME);
    let late = Probes::during(bed, targets, 5 * SECOND).late(bed, LATENCY_MAX);
    late.map_or(Ok(()), |late| Err(violation!(NoProgress, "{late}")))
}

/// Impairs the first servers, of which one leads a stream and follows another.
fn impair_minority(
    random: &mut Random,
    plant: Option<Plant>,
    impair: impl Fn(&mut Testbed, usize, &mut Random),
) -> Checked {
    let servers = random.choose([3, 3, 5]);
    let (mut bed, healthy) = (Testbed::seeded(servers, random).planted(plant), servers - 1);
    let targets = [("LED", 0), ("FOLLOWED", healthy)]
        .map(|(name, leader)| Target { via: healthy, ..bed.create_led(name, servers, json!({}), leader) });
    // The streams are busy or idle when the trouble begins.
    Probes::during(&mut bed, &targets, SECOND);
    bed.run_for(random.below(3 * SECOND));
    (0..=random.index(servers / 2)).for_each(|server| impair(&mut bed, server, random));
    check_pace(&mut bed, &targets)
}

pub(super) fn lost_minority(random: &mut Random, plant: Option<Plant>) -> Checked {
    impair_minority(random, plant, |bed, server, random| {
        let others = (0..bed.cluster.servers.len()).filter(|other| *other != server);
        match random.below(6) {
            0 => bed.kill(server),
            1 => others.for_each(|other| bed.world().break_link(server, other, Outage::Silent)),
            2 => others.for_each(|other| bed.world().break_link(other, server, Outage::Silent)),
            3 => {
                let trickle = LinkSpeed { bytes_per_second: 10, latency: 0 };
                others.for_each(|other| bed.world().set_link(server, other, trickle));
            }
            4 => bed.cluster.servers[server].process.iter_mut().for_each(|own| own.paused_until = NEVER),
            _ => bed.cluster.servers[server]
                .process
                .iter_mut()
                .for_each(|own| own.shards_blocked_until = NEVER),
        }
    })
}

pub(super) fn slow_disk(random: &mut Random, plant: Option<Plant>) -> Checked {
    impair_minority(random, plant, |bed, server, random| {
        bed.world().hardware[server].disk =
            DiskSpeed::syncing_in(random.choose([400, 800, 2500]) * MILLISECOND);
    })
}

pub(super) fn full_disk(random: &mut Random, plant: Option<Plant>) -> Checked {
    impair_minority(random, plant, |bed, server, random| {
        bed.leave_free(server, random.choose([0, 64 * KIB, 4 * MIB]))
    })
}

/// Three of seven servers fail, one after the other. The other four still create streams.
pub(super) fn successive_losses(random: &mut Random, plant: Option<Plant>) -> Checked {
    let (mut bed, mut alive) = (Testbed::seeded(7, random).planted(plant), Vec::from_iter(0..7));
    for _ in 0..3 {
        let voters = alive.iter().copied().filter(|server| bed.engine(*server).cluster().is_meta_voter);
        let victim = random.pick(voters).ok_or_else(|| violation!(NoProgress, "no meta voter is left"))?;
        alive.retain(|server| *server != victim);
        bed.kill(victim);
        bed.run_for(10 * SECOND + random.below(5 * SECOND));
    }
    let answer = bed.api(alive[0], ACCOUNT, "STREAM.CREATE.S", json!({"name": "S", "num_replicas": 3}));
    ensure!(answer["config"].is_object(), NoProgress, "servers {alive:?} create no stream: {answer}");
    Ok(())
}

/// One replica of a memory stream is down, and a second one restarts. The third still has every message, but only a
/// clean stop can prove that.
pub(super) fn memory_restart(random: &mut Random, plant: Option<Plant>) -> Checked {
    let (mut bed, count) = (Testbed::seeded(3, random).planted(plant), 1 + random.index(50));
    let target = Target { via: 2, ..bed.create_led("S", 3, json!({"storage": "memory"}), random.index(3)) };
    bed.fill(&target, count, 100)?;
    bed.kill(0);
    bed.run_for(random.below(5 * SECOND));
    let has_crashed = random.one_in(2);
    if has_crashed {
        bed.kill(1);
    } else {
        // The followers may not have the last message yet.
        bed.run_for(SECOND);
        bed.stop(1);
    }
    bed.start(1);
    if has_crashed {
        ensure!(!bed.accepts_within(&target, 2 * TAKEOVER_TIME), AckedLost, "S does not wait for n0");
        bed.start(0);
    }
    ensure!(bed.accepts_within(&target, 2 * TAKEOVER_TIME), NoProgress, "S has no leader");
    let held = bed.replicas("S").get(&2).map_or(0, |image| image.messages);
    ensure!(held > count as u64, AckedLost, "S holds {held} messages after {count} and a probe");
    Ok(())
}

/// The only server of a stream is lost. Its mirror answers direct gets instead.
pub(super) fn lost_origin(random: &mut Random, plant: Option<Plant>) -> Checked {
    let mut bed = Testbed::seeded(3, random).planted(plant);
    let (mut origin, mut mirror) = (placed_on(0), placed_on(1));
    origin["allow_direct"] = json!(true);
    (mirror["mirror"], mirror["mirror_direct"]) = (json!({"name": "S"}), json!(true));
    (mirror["subjects"], mirror["allow_direct"]) = (json!([]), json!(true));
    bed.create_stream("S", 1, origin);
    bed.create_stream("M", 1, mirror);
    bed.fill(&Target::new("S", 0), 1, 100)?;
    bed.run_for(3 * SECOND + random.below(3 * SECOND));
    bed.kill(0);
    bed.run_for(TAKEOVER_TIME);
    let get = bed.send(1 + random.index(2), ACCOUNT, Message::new("$JS.API.DIRECT.GET.S.S.data", ""));
    bed.wait(get);
    let answer = bed.answers(get).first().map(|answer| &answer.message);
    let headers = answer.map_or("no answer", |message| &message.headers);
    ensure!(
        answer.is_some_and(|message| message.body.len() == 100),
        NoProgress,
        "a direct get of S: {headers}"
    );
    Ok(())
}
