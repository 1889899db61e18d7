//! Which streams report a limit that is nearly full.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use jetstream::headroom::Limit;

use crate::stream::harness::Bench;

fn store(bench: &mut Bench, subjects: std::ops::Range<u64>, bytes: usize) {
    for number in subjects {
        bench.publish(&format!("s.{number}"), Bytes::new(), vec![0; bytes].into(), None);
        bench.settle();
    }
}

fn reported(bench: &Bench, quorum_full_at: Option<u64>) -> Vec<(Limit, u64, bool)> {
    let all = bench.stream.view().near_limits(&bench.world.limits, quorum_full_at);
    all.into_iter().map(|own| (own.limit, own.percent, own.is_largest)).collect()
}

#[test]
fn the_largest_stream_reports_a_limit_and_others_do_when_they_lack_room() {
    let mut large = Bench::with(r#""max_msgs":-1"#);
    let mut small = Bench::with(r#""max_msgs":-1"#);
    small.world.limits = large.world.limits.clone();
    store(&mut large, 0..8, 1000);
    store(&mut small, 0..2, 1000);
    let used = large.stream.state().bytes + small.stream.state().bytes;
    for (percent, expected) in [(79, [0, 0]), (80, [1, 0]), (96, [1, 1])] {
        let counts = [&mut large, &mut small].map(|bench| {
            bench.world.limits.server.storage_bytes_max = used * 100 / percent;
            reported(bench, None).len()
        });
        assert_eq!(counts, expected, "{percent}");
    }
    assert_eq!(reported(&small, None), [(Limit::FileStreams, 96, false)]);
    drop(large);
    assert_eq!(reported(&small, None), []);
    assert_eq!(reported(&small, Some(small.stream.state().bytes)), [(Limit::FileStreams, 100, true)]);
    small.world.limits.server_usage.is_disk_low.store(true, Relaxed);
    assert_eq!(reported(&small, None), [(Limit::FileStreams, 80, true)]);
}

#[test]
fn a_modest_account_is_warned_before_it_becomes_large_on_a_full_server() {
    let mut large = Bench::with(r#""max_msgs":-1"#);
    large.world.limits.server.memory_budget = 400_000;
    store(&mut large, 0..5000, 0);
    let mut modest = Bench::with(r#""max_msgs":-1"#);
    modest.world.limits =
        jetstream::limits::Limits { account_usage: Default::default(), ..large.world.limits.clone() };
    // With this, the other account has no room to become large.
    large.world.limits.server_usage.memory.measure(0, 40_000);
    let warned = (0..1000).find(|number| {
        store(&mut modest, *number..number + 1, 0);
        !reported(&modest, None).is_empty()
    });
    store(&mut modest, 1000..1200, 0);
    let (warned, refused) = (warned.unwrap(), modest.stream.state().messages);
    assert!((70..90).contains(&(warned * 100 / refused)), "{warned} of {refused}");
}
