//! One server's clock is wrong for a while. No message expires early, and none is stamped in the future.

use serde_json::json;

use super::probes::{Probes, Target};
use crate::message::{ACCOUNT, Message};
use crate::plant::Plant;
use crate::random::Random;
use crate::rule::{Checked, ensure};
use crate::testbed::Testbed;
use crate::time::{DAY, EPOCH, SECOND};

/// Longer than the drill.
const LIFETIME: u64 = 120 * SECOND;
/// How far a timestamp may be ahead of the true time.
const AHEAD_MAX: u64 = 2 * SECOND;
const MESSAGES: u64 = 20;

pub(super) fn wrong_clock(random: &mut Random, plant: Option<Plant>) -> Checked {
    let servers = random.choose([3, 3, 5]);
    let (mut bed, wrong) = (Testbed::seeded(servers, random).planted(plant), random.choose([0, 0, 0, 1]));
    let targets = [("AGE", json!({"max_age": LIFETIME})), ("TTL", json!({"allow_msg_ttl": true}))]
        .map(|(name, fields)| Target { via: 2, ..bed.create_led(name, servers, fields, 0) });
    bed.fill(&targets[0], MESSAGES as usize, 100)?;
    for _ in 0..MESSAGES {
        let mut message = Message::new("TTL.data", "x");
        message.add_header("Nats-TTL", format!("{}s", LIFETIME / SECOND));
        let ticket = bed.send(2, ACCOUNT, message);
        bed.wait(ticket);
    }
    bed.run_for(random.below(3 * SECOND));
    let step =
        random.choose([30 * SECOND, 2 * LIFETIME, 2 * DAY]).cast_signed() * random.choose([1, 1, 1, -1]);
    bed.world().step_clock(wrong, step);
    if random.one_in(3) {
        bed.kill(wrong);
        bed.start(wrong);
        targets.iter().for_each(|target| bed.move_leader(&target.stream, wrong));
    }
    Probes::during(&mut bed, &targets, SECOND + random.below(15 * SECOND));
    check_messages(&mut bed)?;
    bed.world().step_clock(wrong, -step);
    Probes::during(&mut bed, &targets, 5 * SECOND);
    check_messages(&mut bed)?;
    let late = Probes::during(&mut bed, &targets, SECOND).late(&mut bed, SECOND);
    ensure!(late.is_none(), NoProgress, "after the clock is corrected, {}", late.unwrap_or_default());
    Ok(())
}

fn check_messages(bed: &mut Testbed) -> Checked {
    for image in bed.images(true) {
        let Some(contents) = &image.contents else { continue };
        let (name, server) = (&image.config.name, image.server);
        let missing = contents.last_sequence - contents.messages.len() as u64;
        ensure!(missing == 0, WrongTime, "{missing} messages of {name} have expired early on n{server}");
        for (sequence, message) in &contents.messages {
            let ahead = message.timestamp.0.cast_unsigned().saturating_sub(EPOCH + bed.now());
            ensure!(
                ahead <= AHEAD_MAX,
                WrongTime,
                "{name}: {sequence} is stamped {} s ahead",
                ahead / SECOND
            );
        }
    }
    Ok(())
}
