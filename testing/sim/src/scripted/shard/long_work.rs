//! The long operations of many streams share the steps of a turn.

use serde_json::json;
use store::stream::Meter;

use crate::message::ACCOUNT;
use crate::scripted::testbed::Testbed;
use crate::time::MILLISECOND;

const MESSAGES: u64 = 100;
const TURN: u64 = MILLISECOND;

/// The turns after which the first and the last of so many simultaneous purges are answered. A step removes one message.
fn turns_of_purges(streams: usize) -> [u64; 2] {
    let mut bed = Testbed::with(1, 1, |_, settings| settings.limits.turn_work = Meter::ITEM);
    let names = Vec::from_iter((0..streams).map(|number| format!("S{number}")));
    for name in &names {
        bed.create_stream(name, 1, json!({}));
        let last = (0..MESSAGES).map(|_| bed.publish(0, name, 10)).last().unwrap();
        assert_eq!(bed.wait(last)["seq"], MESSAGES);
    }
    bed.world().hardware[0].cpu.turn = TURN;
    let purge = |name| bed.send_api(0, ACCOUNT, &format!("STREAM.PURGE.{name}"), json!({"filter": "*.>"}));
    let mut turns = Vec::from_iter(Vec::from_iter(names.iter().map(purge)).into_iter().map(|ticket| {
        assert_eq!(bed.wait(ticket)["purged"], MESSAGES);
        bed.answers(ticket)[0].latency / TURN
    }));
    turns.sort_unstable();
    [turns[0], turns[streams - 1]]
}

#[test]
fn more_purges_take_more_turns_instead_of_longer_ones_and_advance_together() {
    let [_, alone] = turns_of_purges(1);
    let [first, last] = turns_of_purges(10);
    assert!(alone < 2 * MESSAGES, "{alone} turns");
    assert!(first > 4 * MESSAGES && last < first + MESSAGES, "{first} to {last} turns");
}
