//! Servers without volumes are replaced, up to all but one. The cluster serves again without a person.

use serde_json::json;

use super::probes::{Target, placed_on};
use crate::message::ACCOUNT;
use crate::plant::Plant;
use crate::random::Random;
use crate::rule::{Checked, ensure};
use crate::testbed::Testbed;
use crate::time::SECOND;

const HEALING_TIME: u64 = 60 * SECOND;

pub(super) fn replaced_pods(random: &mut Random, plant: Option<Plant>) -> Checked {
    let servers = random.choose([3, 3, 5]);
    let storages = [(); 2].map(|()| random.choose(["file", "memory"]));
    // Pods know that their stores end with them. Memory streams heal without that.
    let is_ephemeral = storages.contains(&"file") || random.one_in(2);
    let configure = move |_: &mut _, settings: &mut engine::Settings| settings.is_ephemeral = is_ephemeral;
    let mut bed = Testbed::with(servers, random.next_u64(), configure).planted(plant);
    let (survivor, count) = (random.index(servers), 1 + random.index(20));
    let lost =
        Vec::from_iter((1..=1 + random.index(servers - 1)).map(|offset| (survivor + offset) % servers));
    let streams = [("ALL", servers, json!({})), ("ONE", 1, placed_on(lost[0]))];
    for ((name, replicas, mut fields), storage) in streams.into_iter().zip(storages) {
        (fields["storage"], fields["retention"]) = (storage.into(), "interest".into());
        bed.create_stream(name, replicas, fields);
        let request = json!({"stream_name": name, "config": {"durable_name": "c", "ack_policy": "explicit"}});
        bed.api(survivor, ACCOUNT, &format!("CONSUMER.CREATE.{name}.c"), request);
        bed.fill(&Target::new(name, survivor), count, 100)?;
    }
    bed.run_for(3 * SECOND);
    let is_announced = random.one_in(2);
    for server in &lost {
        if is_announced {
            bed.stop(*server);
        }
        bed.wipe(*server);
        bed.run_for(random.below(SECOND / 2));
    }
    bed.run_for(random.below(60 * SECOND));
    for server in &lost {
        bed.start(*server);
        bed.run_for(random.below(SECOND / 2));
    }
    bed.run_for(HEALING_TIME);
    for (name, kept) in [("ALL", count), ("ONE", 0)] {
        let accepts = bed.accepts_within(&Target::new(name, survivor), SECOND);
        ensure!(accepts, Stuck, "{name} takes no message after {lost:?} of {servers} servers were replaced");
        let pending =
            bed.api(survivor, ACCOUNT, &format!("CONSUMER.INFO.{name}.c"), "")["num_pending"].take();
        ensure!(
            pending == kept + 1,
            DroppedUnread,
            "the durable of {name} has {pending} of {} messages",
            kept + 1
        );
    }
    Ok(())
}
