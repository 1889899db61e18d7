//! The parts of an unfinished import count against the limits, and do not stay.

use api::jetstream::staging::Import;
use api::jetstream::stream::Storage;
use jetstream::Request;
use jetstream::effect::Effect;
use jetstream::limits::{AccountLimits, TierLimits};

use crate::stream::harness::Bench;

const SECOND: i64 = 1_000_000_000;
const PART: usize = 1000;

fn staged() -> Bench {
    Bench::with(r#""metadata":{"_myelin.staged":"1"}"#)
}

/// Sends one of ten parts, and returns the error code of the answer.
fn send_part(bench: &mut Bench, number: usize) -> Option<u32> {
    let part = Import::Part { id: 1, offset: number * PART, total: 10 * PART, text: " ".repeat(PART) };
    bench.request(Request::Import { import: Box::new(part), payload_max: 1 << 20 });
    match &bench.settle()[..] {
        [Effect::Reply(_, answer)] => answer.as_ref().err().map(|error| error.err_code.into()),
        other => panic!("{other:?}"),
    }
}

/// Bytes of working memory and of the account's storage.
fn charged(bench: &Bench) -> (u64, u64) {
    let limits = &bench.world.limits;
    (
        limits.server_usage.memory.charged.get(budget::Purpose::Clients),
        limits.account_usage.used(Storage::File),
    )
}

#[test]
fn parts_are_charged_until_they_have_been_idle() {
    let mut bench = staged();
    for number in 0..3 {
        assert_eq!(send_part(&mut bench, number), None);
        bench.pass(9 * SECOND);
    }
    assert_eq!(charged(&bench), (3000, 3000));
    bench.pass(SECOND);
    assert_eq!((charged(&bench), send_part(&mut bench, 3)), ((0, 0), Some(10062)));
}

#[test]
fn parts_of_all_streams_share_the_limits() {
    for (storage_bytes_max, waiting_bytes_max, code) in [(1500, u64::MAX, 10002), (-1, 1500, 10062)] {
        let (mut first, mut second) = (staged(), staged());
        let limits = &mut first.world.limits;
        limits.account = AccountLimits::Flat(TierLimits { storage_bytes_max, ..TierLimits::default() });
        limits.server.waiting_bytes_max = waiting_bytes_max;
        second.world.limits = limits.clone();
        assert_eq!([send_part(&mut first, 0), send_part(&mut second, 0)], [None, Some(code)]);
        first.stream.follow(&mut first.world, &mut first.effects);
        assert_eq!((charged(&first), send_part(&mut second, 0)), ((0, 0), None));
    }
}
