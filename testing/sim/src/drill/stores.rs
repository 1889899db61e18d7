//! A server starts with another store than the one that it had.

use serde_json::json;

use super::probes::{Target, placed_on};
use crate::cluster::Image;
use crate::message::ACCOUNT;
use crate::plant::Plant;
use crate::random::Random;
use crate::rule::{Checked, ensure};
use crate::testbed::Testbed;
use crate::time::SECOND;

const RECOVERY_TIME: u64 = 30 * SECOND;

/// Server 0 is set back to an old copy while server 1, the only witness of its later writes, is down. Those writes may
/// be lost, and the stream may wait for a rescue, but its replicas end up equal.
pub(super) fn rollback(random: &mut Random, plant: Option<Plant>) -> Checked {
    let mut bed = Testbed::seeded(3, random).planted(plant);
    let target = Target { via: 1, ..bed.create_led("S", 3, json!({}), 1) };
    bed.fill(&target, 10, 10)?;
    bed.run_for(SECOND);
    bed.stop(2);
    bed.stop(0);
    let copy = bed.cluster.servers[0].disk.fork(random.next_u64());
    bed.start(0);
    ensure!(bed.accepts_within(&target, RECOVERY_TIME), NoProgress, "S does not work on two servers");
    bed.move_leader("S", random.index(2));
    // The size tells the messages of the two histories apart.
    (0..=random.below(30)).try_for_each(|_| bed.fill(&target, 1, 20))?;
    bed.run_for(2 * SECOND);
    bed.kill(1);
    bed.wipe(0);
    bed.cluster.servers[0].disk = copy;
    bed.start(0);
    bed.start(2);
    let target = Target::new("S", 2);
    if bed.accepts_within(&target, RECOVERY_TIME / 2) {
        (0..random.below(60)).try_for_each(|_| bed.fill(&target, 1, 30))?;
    }
    bed.start(1);
    bed.run_for(10 * SECOND);
    if !bed.accepts_within(&target, 10 * SECOND) {
        bed.api(2, ACCOUNT, "STREAM.RESCUE.S", "");
        ensure!(bed.accepts_within(&target, RECOVERY_TIME), Stuck, "S is down, also after a rescue");
    }
    let mut images = Vec::new();
    let are_equal = bed.run_until(RECOVERY_TIME, |bed| {
        bed.run_for(SECOND);
        images = Vec::from_iter(bed.replicas("S").into_values());
        images.len() == 3
            && images.iter().all(|own| own.digest.is_some() && own.contents == images[0].contents)
    });
    ensure!(are_equal, Diverged, "S: {}", Vec::from_iter(images.iter().map(Image::to_string)).join("; "));
    Ok(())
}

/// A server starts once with an empty directory, and then with its volume again. Its unreplicated stream waits for that.
pub(super) fn missing_volume(random: &mut Random, plant: Option<Plant>) -> Checked {
    let (mut bed, count) = (Testbed::seeded(3, random).planted(plant), 1 + random.index(50));
    bed.create_stream("ALONE", 1, placed_on(0));
    bed.create_stream("SHARED", 3, json!({}));
    let targets = ["ALONE", "SHARED"].map(|name| Target::new(name, 1));
    targets.iter().try_for_each(|target| bed.fill(target, count, 100))?;
    bed.stop(0);
    let volume = bed.wipe(0);
    bed.start(0);
    bed.run_for(SECOND + random.below(15 * SECOND));
    ensure!(!bed.accepts_within(&targets[0], SECOND), AckedLost, "ALONE does not wait for its volume");
    bed.stop(0);
    bed.cluster.servers[0].disk = volume;
    bed.start(0);
    for target in &targets {
        let name = &target.stream;
        ensure!(bed.accepts_within(target, RECOVERY_TIME), Stuck, "{name} accepts no messages");
        let is_back =
            |bed: &mut Testbed| bed.replicas(name).get(&0).is_some_and(|own| own.messages > count as u64);
        ensure!(bed.run_until(RECOVERY_TIME, is_back), AckedLost, "n0 lacks the {count} messages of {name}");
    }
    Ok(())
}
