//! A stop does not wait for the long operation of one stream.

use serde_json::json;
use store::stream::Meter;

use crate::message::ACCOUNT;
use crate::scripted::testbed::Testbed;
use crate::time::{MILLISECOND, SECOND};

/// The time that n0 takes for each step, which counts or removes one message.
const STEP: u64 = 5 * MILLISECOND;

/// Stream S on all servers, led by n0, which has just begun to purge all but one of its messages.
fn purging(servers: usize, messages: u64) -> Testbed {
    let mut bed = Testbed::with(servers, 1, |_, settings| settings.limits.turn_work = Meter::ITEM);
    bed.create_stream("S", servers, json!({}));
    bed.create_stream("OTHER", servers, json!({}));
    if servers > 1 {
        bed.move_leader("S", 0);
    }
    let last = (0..messages).map(|_| bed.publish(0, "S", 10)).last().unwrap();
    assert_eq!(bed.wait(last)["seq"], messages);
    bed.world().hardware[0].cpu.turn = STEP;
    let purge = bed.send_api(0, ACCOUNT, "STREAM.PURGE.S", json!({"filter": "S.>", "keep": 1}));
    bed.run_for(20 * STEP);
    assert!(bed.answers(purge).is_empty());
    bed
}

/// Stops n0, and returns how long that took.
fn stop(bed: &mut Testbed) -> u64 {
    let began = bed.now();
    bed.stop(0);
    bed.now() - began
}

fn messages(bed: &mut Testbed) -> u64 {
    bed.replicas("S")[&0].messages
}

#[test]
fn a_long_purge_is_left_to_the_next_start() {
    const MESSAGES: u64 = 20 * SECOND / STEP;
    for servers in [1, 3] {
        let mut bed = purging(servers, MESSAGES);
        // The purge first counts, and then removes. The second stop interrupts its replay among the removals.
        for (wait, left) in [(0, MESSAGES..=MESSAGES), (25 * SECOND, MESSAGES / 2..=MESSAGES - 1)] {
            bed.run_for(wait);
            assert!(left.contains(&messages(&mut bed)), "{servers} servers");
            let time = stop(&mut bed);
            assert!(time < 4 * SECOND, "{servers} servers: the stop took {} ms", time / MILLISECOND);
            bed.start(0);
            let publish = bed.publish(0, "OTHER", 10);
            assert!(bed.run_until(2 * SECOND, |bed| bed.acked(publish).is_some()), "{servers} servers");
        }
        bed.run_for(45 * SECOND);
        assert_eq!(messages(&mut bed), 1, "{servers} servers");
    }
}

#[test]
fn a_brief_purge_is_finished_and_not_repeated() {
    let mut bed = purging(1, SECOND / 4 / STEP);
    stop(&mut bed);
    let began = bed.now();
    bed.start(0);
    assert!(messages(&mut bed) == 1 && bed.now() - began < SECOND / 4);
}
