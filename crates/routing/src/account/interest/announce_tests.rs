//! Interest on leafnodes and gateways: the rules by example, and incremental announcements against a recount.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::*;
use crate::account::{Account, Limits, Mappings};
use crate::random::Random;

/// A peer's table, by `origin subject queue`. It fails on a line that changes nothing.
struct Table(u64, Mutex<BTreeMap<String, u32>>);

impl Announce for Table {
    fn interest(&self, account: &str, subject: &[u8], queue: Option<&[u8]>, count: u32) {
        self.leaf_interest(account, b"", subject, queue, count);
    }

    fn leaf_interest(&self, _: &str, origin: &[u8], subject: &[u8], queue: Option<&[u8]>, count: u32) {
        let key = [origin, subject, queue.unwrap_or_default()].join(&b' ');
        let key = String::from_utf8(key).unwrap().trim().to_owned();
        let mut table = self.1.lock();
        let before = if count == 0 { table.remove(&key) } else { table.insert(key.clone(), count) };
        assert_ne!(before.unwrap_or(0), count, "peer {} heard {key:?} twice", self.0);
    }

    fn id(&self) -> u64 {
        self.0
    }
}

fn attach(interest: &Interest<u64>, id: u64, audience: &Audience) -> Arc<Table> {
    let table = Arc::new(Table(id, Mutex::default()));
    interest.attach_as("A", audience.clone(), table.clone());
    table
}

fn lines(table: &Table) -> String {
    table.1.lock().iter().map(|(key, count)| format!("{key}={count}")).collect::<Vec<_>>().join(", ")
}

fn origin(cluster: &str, link: u64, reach: Reach) -> Arc<LeafOrigin> {
    Arc::new(LeafOrigin::new(cluster.as_bytes(), link, reach))
}

fn route(marks_leafnodes: bool) -> Audience {
    Audience::Route { marks_leafnodes }
}

fn leaf(origin: &Arc<LeafOrigin>, is_isolated: bool) -> Audience {
    Audience::Leaf { origin: Arc::clone(origin), is_isolated }
}

#[test]
fn each_kind_of_peer_hears_its_share_of_plain_and_queue_interest() {
    let interest = Interest::default();
    let (down, up) = (origin("edge", 1, Reach::Downstream), origin("hub", 2, Reach::Upstream));
    let routed = origin("far", 0, Reach::Routed);
    for queue in [false, true] {
        let place = |name: &'static str| if queue { &b"w"[..] } else { name.as_bytes() };
        let weight = |weight| queue.then_some((&b"q"[..], weight));
        for subscription in [
            Subscription::local(9, place("own"), queue.then_some(b"q"), b"1"),
            Subscription::route(3, place("route"), weight(2)),
            Subscription::gateway(4, place("gateway"), weight(4)),
            Subscription::leaf(1, place("down"), weight(8), down.clone()),
            Subscription::leaf(2, place("up"), weight(16), up.clone()),
            Subscription::leaf(3, place("routed"), weight(32), routed.clone()),
        ] {
            interest.insert("A", &Arc::new(subscription)).unwrap();
        }
    }
    interest.insert("A", &Arc::new(Subscription::service(9, b"service"))).unwrap();
    interest.insert("A", &Arc::new(Subscription::leaf(3, b"$LDS.far", None, routed))).unwrap();
    let cases = [
        (route(true), "edge down=1, edge w q=8, own=1, w q=1"),
        (Audience::Gateway, "$LDS.far=1, down=1, own=1, route=1, routed=1, w q=1"),
        (leaf(&up, false), "$LDS.far=1, down=1, own=1, service=1, w q=9"),
        (leaf(&down, false), "$LDS.far=1, gateway=1, own=1, route=1, routed=1, service=1, up=1, w q=55"),
        (
            leaf(&origin("far", 5, Reach::Downstream), false),
            "down=1, gateway=1, own=1, route=1, service=1, up=1, w q=31",
        ),
        (leaf(&origin("alone", 6, Reach::Downstream), true), "gateway=1, own=1, route=1, service=1, w q=7"),
    ];
    for (id, (audience, expected)) in (10..).zip(cases) {
        assert_eq!(lines(&attach(&interest, id, &audience)), expected, "{audience:?}");
    }
}

#[test]
fn a_leafnode_without_a_cluster_is_marked_only_for_routes_that_understand_it() {
    let interest = Interest::default();
    let [older, newer] = [false, true].map(|marks| attach(&interest, marks.into(), &route(marks)));
    for queue in [None, Some(&b"q"[..])] {
        let of_leaf =
            Subscription::leaf(1, b"a", queue.map(|name| (name, 2)), origin("", 7, Reach::Downstream));
        for subscription in [Subscription::local(9, b"a", queue, b"1"), of_leaf] {
            interest.insert("A", &Arc::new(subscription)).unwrap();
        }
    }
    assert_eq!([lines(&older), lines(&newer)], ["a=1, a q=3", "_ a=1, _ a q=2, a=1, a q=1"]);
}

#[test]
fn a_withdrawn_subscription_still_matches_but_no_peer_counts_it() {
    let interest = Interest::default();
    let early = attach(&interest, 1, &route(true));
    let [withdrawn, other] = [b"1", b"2"].map(|sid| Arc::new(Subscription::local(9, b"a", None, sid)));
    interest.insert("A", &withdrawn).unwrap();
    interest.withdraw("A", &withdrawn);
    let late = attach(&interest, 2, &route(true));
    assert!(interest.has_exact(b"a", Subscription::is_withdrawn));
    assert_eq!([lines(&early), lines(&late)], ["", ""]);
    interest.insert("A", &other).unwrap();
    assert_eq!([lines(&early), lines(&late)], ["a=1", "a=1"]);
    assert!(interest.remove("A", &other) && interest.remove("A", &withdrawn));
    assert_eq!([lines(&early), lines(&late)], ["", ""]);
}

#[test]
fn only_leafnodes_hear_of_mappings_and_the_loop_subject() {
    let account = Account::<u64>::new("A", false, Limits::default());
    let mappings = |source: &'static [u8]| Mappings::new([(source, vec![(&b"to"[..], 100)])]).unwrap();
    account.set_mappings(mappings(b"a"));
    account.prepare_for_leafnodes(|| "x".to_owned(), true);
    account.prepare_for_leafnodes(|| "y".to_owned(), true);
    let route = attach(&account.interest, 1, &route(true));
    let spoke = attach(&account.interest, 2, &leaf(&origin("", 2, Reach::Upstream), false));
    assert_eq!(lines(&spoke), "$LDS.x=1, _GR_.>=1, a=1");
    assert!(account.is_loop_subject(b"$LDS.x") && !account.is_loop_subject(b"$LDS.y"));
    account.set_mappings(mappings(b"a"));
    account.set_mappings(mappings(b"b"));
    assert_eq!((lines(&spoke), lines(&route)), ("$LDS.x=1, _GR_.>=1, b=1".to_owned(), String::new()));
}

#[test]
fn announcements_always_add_up_to_what_a_new_peer_hears() {
    let mut origins = Vec::new();
    for reach in [Reach::Downstream, Reach::Upstream, Reach::Routed] {
        for cluster in ["", "", "a", "a", "b", "c", "d"] {
            let link = if reach == Reach::Routed { 0 } else { origins.len() as u64 + 1 };
            origins.push(origin(cluster, link, reach));
        }
    }
    let connected = || origins.iter().filter(|origin| origin.reach != Reach::Routed);
    let leafs = connected().flat_map(|origin| [leaf(origin, false), leaf(origin, true)]);
    let audiences: Vec<_> = [route(false), route(true), Audience::Gateway].into_iter().chain(leafs).collect();
    for seed in 0..6 {
        let (interest, mut random) = (Interest::default(), Random::new(seed));
        let tables: Vec<_> =
            (1..).zip(&audiences).map(|(id, audience)| attach(&interest, id, audience)).collect();
        let mut live = Vec::new();
        for _ in 0..150 {
            change_something(&interest, &mut live, &origins, &mut random);
            for (table, audience) in tables.iter().zip(&audiences) {
                assert_eq!(lines(table), lines(&attach(&interest, 0, audience)), "seed {seed}, {audience:?}");
                interest.detach(0);
            }
        }
        live.iter().for_each(|subscription| assert!(interest.remove("A", subscription)));
        assert!(tables.iter().all(|table| lines(table).is_empty()), "seed {seed}");
    }
}

fn change_something(
    interest: &Interest<u64>,
    live: &mut Vec<Arc<Subscription<u64>>>,
    origins: &[Arc<LeafOrigin>],
    random: &mut Random,
) {
    let index = random.below(24) as usize;
    if index < live.len() {
        if live[index].queue.is_some() && live[index].side != Side::Local && random.below(2) == 0 {
            return interest.set_weight("A", &live[index], 1 + random.below(4));
        }
        return assert!(interest.remove("A", &live.swap_remove(index)));
    }
    let subject: &[u8] = if random.below(4) == 0 { b"$LDS.x" } else { b"a" };
    let queue = (random.below(3) == 0).then(|| (&b"q"[..], 1 + random.below(4)));
    let mut leaf = LeafOrigin::clone(&origins[random.below(origins.len() as u32) as usize]);
    leaf.import = usize::from(leaf.reach != Reach::Routed && random.below(4) == 0);
    let subscription = Arc::new(match random.below(16) {
        0 => Subscription::local(1, subject, queue.map(|(name, _)| name), b"1"),
        1 => Subscription::service(1, subject),
        2 => Subscription::route(1, subject, queue),
        3 => Subscription::gateway(1, subject, queue),
        _ => Subscription::leaf(1, subject, queue, Arc::new(leaf)),
    });
    interest.insert("A", &subscription).unwrap();
    live.push(subscription);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test may read the clock")]
fn a_subscription_is_recent_for_at_least_two_seconds() {
    let (interest, start) = (Interest::default(), Instant::now());
    let is_recent = |subject: &[u8], millis| {
        interest.has_recent(subject, || start + std::time::Duration::from_millis(millis))
    };
    interest.insert("A", &Arc::new(Subscription::local(1, b"old.*", None, b"1"))).unwrap();
    interest.insert("A", &Arc::new(Subscription::gateway(2, b"remote", None))).unwrap();
    assert!(is_recent(b"old.1", 0) && !is_recent(b"remote", 0) && is_recent(b"old.1", 1999));
    interest.insert("A", &Arc::new(Subscription::route(3, b"new", None))).unwrap();
    assert!(!is_recent(b"old.1", 2000) && is_recent(b"new", 3999));
    assert!(!is_recent(b"new", 4000));
}

#[test]
fn a_subscription_has_not_grown() {
    // With the reference counts, it fills a size class of the allocator.
    assert_eq!(size_of::<Subscription<[usize; 3]>>(), 112);
}

#[test]
fn only_a_server_that_is_no_leafnode_holds_publishers() {
    const HOLD: &[u8] = b"$NRG.MY.hold.a.*";
    let cases = [
        (Subscription::local(1, HOLD, None, b"").with_local_first(true), true),
        (Subscription::route(1, HOLD, None), true),
        (Subscription::gateway(1, HOLD, None), true),
        (Subscription::leaf(1, HOLD, None, origin("hub", 1, Reach::Upstream)), true),
        (Subscription::leaf(1, HOLD, None, origin("edge", 1, Reach::Downstream)), false),
        (Subscription::local(1, HOLD, None, b""), false),
        (Subscription::import(1, HOLD, None, b""), false),
    ];
    for (subscription, holds) in cases {
        let (interest, subscription) = (Interest::default(), Arc::new(subscription));
        let route = attach(&interest, 2, &Audience::Route { marks_leafnodes: true });
        interest.insert("A", &subscription).unwrap();
        let is_held = |subject: &[u8]| interest.is_held(subject, HoldScope::All);
        assert!(has_any_hold() || !holds, "{subscription:?}");
        assert_eq!((is_held(b"a.b"), is_held(b"b")), (holds, false), "{subscription:?}");
        let is_near = matches!(subscription.side, Side::Local | Side::Route);
        assert_eq!(interest.is_held(b"a.b", HoldScope::Cluster), holds && is_near, "{subscription:?}");
        assert!(holds || lines(&route).is_empty(), "{subscription:?}");
        interest.remove("A", &subscription);
        assert!(!is_held(b"a.b") && lines(&route).is_empty());
    }
}
