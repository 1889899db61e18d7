//! One stream takes all of a link, a processor or a disk. A quiet stream on the same shard is delayed by a bounded
//! time, whatever the size of the other's work.

use serde_json::json;

use super::probes::Probes;
use crate::cluster::{CpuCost, DiskSpeed, LinkSpeed};
use crate::message::{ACCOUNT, Message};
use crate::plant::Plant;
use crate::random::Random;
use crate::rule::{Checked, violation};
use crate::testbed::{KIB, MIB, Testbed};
use crate::time::{MICROSECOND, MILLISECOND, SECOND};

/// The bound, where the neighbour's work takes at least twice as long.
const DELAY_MAX: u64 = SECOND;

fn check_delay(bed: &mut Testbed, probes: &Probes, delay_max: u64, cause: &str) -> Checked {
    probes.late(bed, delay_max).map_or(Ok(()), |late| Err(violation!(Interference, "during {cause}, {late}")))
}

/// The neighbour gets a burst that fills the links for eight seconds.
pub(super) fn busy_neighbour(random: &mut Random, plant: Option<Plant>) -> Checked {
    let (mut bed, bytes) = (Testbed::seeded(3, random).planted(plant), random.choose([4, 32, 128]) * KIB);
    let [quiet, busy] = ["QUIET", "BUSY"].map(|name| bed.create_led(name, 3, json!({}), 0));
    bed.world().set_links(LinkSpeed { latency: random.below(20 * MILLISECOND), ..LinkSpeed::megabits(8) });
    for _ in 0..8 * MIB / bytes {
        bed.publish(busy.via, &busy.stream, bytes);
    }
    let probes = Probes::during(&mut bed, &[quiet], 8 * SECOND);
    check_delay(&mut bed, &probes, DELAY_MAX, "a burst")
}

/// The neighbour gets a request that reads all its messages. They exceed the cache, so each read has a cost.
pub(super) fn long_request(random: &mut Random, plant: Option<Plant>) -> Checked {
    const MESSAGES: usize = 40_000;
    let servers = random.choose([1, 3]);
    let mut bed =
        Testbed::with(servers, random.next_u64(), |_, settings| settings.working_memory = 8 * MIB as u64)
            .planted(plant);
    let quiet = bed.create_led("QUIET", servers, json!({}), 0);
    let large = bed.create_led("LARGE", servers, json!({}), 0);
    bed.fill(&large, MESSAGES, 200)?;
    bed.run_for(SECOND);
    let cpu = CpuCost { turn: 20 * MICROSECOND, operation: 5 * MICROSECOND, kibibyte: 60 * MICROSECOND };
    bed.world().hardware.iter_mut().for_each(|hardware| hardware.cpu = cpu);
    let cause = match random.below(4) {
        0 => {
            let body = json!({"deliver_subject": bed.inbox().1, "window_size": 32 * MIB});
            bed.send_api(0, ACCOUNT, "STREAM.SNAPSHOT.LARGE", body);
            "a backup"
        }
        1 => {
            let config =
                json!({"stream_name": "LARGE", "config": {"durable_name": "c", "ack_policy": "none"}});
            bed.api(0, ACCOUNT, "CONSUMER.CREATE.LARGE.c", config);
            bed.send(0, ACCOUNT, Message::new("$JS.API.CONSUMER.MSG.NEXT.LARGE.c", MESSAGES));
            "a pull of all messages"
        }
        _ => {
            let mut config = bed.api(0, ACCOUNT, "STREAM.INFO.LARGE", "")["config"].take();
            config["sources"] = (0..6).map(|number| json!({"name": format!("ORIGIN{number}")})).collect();
            bed.send_api(0, ACCOUNT, "STREAM.UPDATE.LARGE", config);
            "an update that adds sources"
        }
    };
    let probes = Probes::during(&mut bed, &[quiet], 8 * SECOND);
    check_delay(&mut bed, &probes, DELAY_MAX, cause)
}

/// All disks are slow, and the neighbour syncs all the time. A memory stream needs no disk.
pub(super) fn syncing_neighbour(random: &mut Random, plant: Option<Plant>) -> Checked {
    let servers = random.choose([1, 3]);
    let mut bed = Testbed::seeded(servers, random).planted(plant);
    let quiet = [bed.create_led("QUIET", servers, json!({"storage": "memory"}), 0)];
    let file = bed.create_led("FILE", servers, json!({}), 0);
    let sync_latency = random.choose([500, 900]) * MILLISECOND;
    bed.world().hardware.iter_mut().for_each(|hardware| hardware.disk = DiskSpeed::syncing_in(sync_latency));
    // A server learns from its first slow sync.
    bed.fill(&file, 1, 100)?;
    bed.run_for(2 * sync_latency);
    for _ in 0..5 {
        bed.publish(file.via, &file.stream, 100);
        bed.run_for(MILLISECOND);
        let probes = Probes::during(&mut bed, &quiet, sync_latency + random.below(2 * SECOND));
        check_delay(&mut bed, &probes, sync_latency / 5, "slow syncs")?;
    }
    Ok(())
}
