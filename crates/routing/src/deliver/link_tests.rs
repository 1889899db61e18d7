//! The forwarding table, and the order in which queue groups use routes, leafnodes and gateways.

use super::*;
use crate::interest::{Interest, LeafOrigin, Reach};

const CLIENT: u32 = 1;
const SERVICE: u32 = 2;
const ROUTE: u32 = 3;
const DOWN: u32 = 4;
const SIBLING: u32 = 5;
const OTHER: u32 = 6;
const UP: u32 = 7;
const NEAR: u32 = 8;
const FAR: u32 = 9;

#[derive(Default)]
struct Record {
    receivers: Vec<u32>,
    closed: Vec<u32>,
}

impl Deliver<u32> for Record {
    fn local(&mut self, subscription: &Arc<Subscription<u32>>) -> bool {
        self.route(&subscription.sink, &[])
    }

    fn route(&mut self, route: &u32, _: &[&[u8]]) -> bool {
        let is_open = self.accepts(route, b"");
        self.receivers.extend(is_open.then_some(*route));
        is_open
    }

    fn accepts(&self, route: &u32, _: &[u8]) -> bool {
        !self.closed.contains(route)
    }

    fn distance(&self, route: &u32) -> Duration {
        Duration::from_millis((*route).into())
    }
}

fn origin(link: u32) -> LeafOrigin {
    match link {
        DOWN | SIBLING => LeafOrigin::new(b"edge", link.into(), Reach::Downstream),
        UP => LeafOrigin::new(b"hub", link.into(), Reach::Upstream),
        ROUTE => LeafOrigin::new(b"edge", 0, Reach::Routed),
        _ => LeafOrigin::new(b"other", link.into(), Reach::Downstream),
    }
}

fn leaf(link: u32, subject: &[u8], queue: Option<(&[u8], u32)>) -> Subscription<u32> {
    Subscription::leaf(link, subject, queue, Arc::new(origin(link)))
}

fn plan(subject: &[u8], subscriptions: impl IntoIterator<Item = Subscription<u32>>) -> Plan<u32> {
    let interest = Interest::default();
    subscriptions.into_iter().for_each(|one| interest.insert("A", &Arc::new(one)).unwrap());
    interest.plan(subject).1
}

fn everybody(subject: &[u8], queue: Option<(&[u8], u32)>) -> Vec<Subscription<u32>> {
    let mut all = vec![
        Subscription::local(CLIENT, subject, queue.map(|(name, _)| name), b"1"),
        Subscription::route(ROUTE, subject, queue),
    ];
    all.extend([FAR, NEAR].map(|link| Subscription::gateway(link, subject, queue)));
    all.extend([DOWN, SIBLING, OTHER, UP].map(|link| leaf(link, subject, queue)));
    all
}

/// Everybody who received any of 200 messages, and the number of receivers of each.
fn receivers(plan: &Plan<u32>, source: Source<'_>, closed: &[u32]) -> (Vec<u32>, u32) {
    let (mut record, mut random) = (Record { closed: closed.to_vec(), ..Record::default() }, Random::new(1));
    let counts: Vec<_> = (0..200).map(|_| from(source, plan, |_| true, &mut random, &mut record)).collect();
    assert!(counts.iter().all(|count| *count == counts[0]), "{counts:?}");
    assert_eq!(record.receivers.len(), 200 * counts[0] as usize);
    record.receivers.sort_unstable();
    record.receivers.dedup();
    (record.receivers, counts[0])
}

#[test]
fn plain_messages_follow_the_forwarding_table() {
    let all = everybody(b"a", None).into_iter().chain(everybody(b"*", None).into_iter().skip(1));
    let plan = plan(b"a", all.chain([Subscription::service(SERVICE, b"a")]));
    let (down, up) = (origin(DOWN), origin(UP));
    for (source, expected) in [
        (Source::Local, vec![CLIENT, SERVICE, ROUTE, DOWN, SIBLING, OTHER, UP, NEAR, FAR]),
        (Source::RoutedReply, vec![CLIENT, ROUTE, DOWN, SIBLING, OTHER, UP, NEAR, FAR]),
        (Source::Route(b""), vec![CLIENT, DOWN, SIBLING, OTHER]),
        (Source::Route(b"edge"), vec![CLIENT, OTHER]),
        (Source::Gateway, vec![CLIENT, ROUTE, DOWN, SIBLING, OTHER, UP]),
        (Source::Leaf(&down), vec![CLIENT, SERVICE, ROUTE, OTHER, UP, NEAR, FAR]),
        (Source::Leaf(&up), vec![CLIENT, SERVICE, DOWN, SIBLING, OTHER, NEAR, FAR]),
        (Source::ImportedLeaf(&down), vec![CLIENT, SERVICE, ROUTE, DOWN, SIBLING, OTHER, UP, NEAR, FAR]),
        (Source::ImportedLeaf(&up), vec![CLIENT, SERVICE, DOWN, SIBLING, OTHER, NEAR, FAR]),
    ] {
        let count = expected.len() as u32;
        assert_eq!(receivers(&plan, source, &[]), (expected, count), "{source:?}");
    }
}

#[test]
fn a_queue_group_prefers_the_cluster_then_leafnodes_then_the_nearest_gateway() {
    let plan = plan(b"a", everybody(b"a", Some((b"q", 1))));
    let mut closed = Vec::new();
    for tier in [vec![CLIENT, ROUTE], vec![DOWN, SIBLING, OTHER, UP], vec![NEAR], vec![FAR]] {
        assert_eq!(receivers(&plan, Source::Local, &closed), (tier.clone(), 1));
        closed.extend(tier);
    }
    assert_eq!(receivers(&plan, Source::Local, &closed), (vec![], 0));
    assert_eq!(receivers(&plan, Source::Local, &[ROUTE]), (vec![CLIENT], 1));
    assert_eq!(receivers(&plan, Source::Route(b"edge"), &[CLIENT]), (vec![OTHER], 1));
    assert_eq!(receivers(&plan, Source::Leaf(&origin(UP)), &[CLIENT]), (vec![DOWN, SIBLING, OTHER], 1));
    assert_eq!(receivers(&plan, Source::Gateway, &[CLIENT, ROUTE, DOWN, SIBLING, OTHER, UP]), (vec![], 0));
}

#[test]
fn leaf_members_are_drawn_by_weight_and_never_in_the_cluster_of_the_publisher() {
    let plan = plan(b"a", [leaf(ROUTE, b"a", Some((b"q", 3))), leaf(OTHER, b"a", Some((b"q", 1)))]);
    assert_eq!(receivers(&plan, Source::Leaf(&origin(DOWN)), &[]), (vec![OTHER], 1));
    let (mut record, mut random) = (Record::default(), Random::new(1));
    (0..4000).for_each(|_| assert_eq!(from_client(&plan, &mut random, &mut record), 1));
    let routed = record.receivers.iter().filter(|link| **link == ROUTE).count();
    assert!((2850..3150).contains(&routed), "{routed}");
}

#[test]
fn a_routed_message_takes_another_route_only_if_this_server_withdraws_from_its_group() {
    let member = || Subscription::local(CLIENT, b">", Some(b"q"), b"1");
    let spent = member();
    spent.limit(1);
    spent.count();
    let queue = Some((&b"q"[..], 1));
    for (subject, other, expected) in [
        ("a", spent, vec![ROUTE]),
        ("a", leaf(UP, b">", queue), vec![ROUTE]),
        ("a", member(), vec![]),
        ("a", leaf(DOWN, b">", queue), vec![]),
        ("a", Subscription::route(ROUTE, b">", None), vec![]),
        ("$NRG.MY.x", member(), vec![]),
    ] {
        let case = format!("{subject} {other:?}");
        let plan = plan(subject.as_bytes(), [Subscription::route(ROUTE, b">", queue), other]);
        assert_eq!(receivers(&plan, Source::Route(b""), &[CLIENT, DOWN]).0, expected, "{case}");
    }
}

#[test]
fn each_of_many_leafnodes_gets_one_copy() {
    let plan = plan(b"a", (100..200).flat_map(|link| [leaf(link, b"a", None), leaf(link, b">", None)]));
    assert_eq!(receivers(&plan, Source::Local, &[]), ((100..200).collect(), 100));
}

#[test]
fn replication_reaches_only_handlers_and_other_servers() {
    let handler = Subscription::local(10, b">", None, b"").with_local_first(true);
    let all = everybody(b">", None).into_iter().chain([handler, Subscription::service(SERVICE, b">")]);
    let expected = vec![ROUTE, DOWN, SIBLING, OTHER, UP, NEAR, FAR, 10];
    assert_eq!(receivers(&plan(b"$NRG.MY.x", all), Source::Local, &[]), (expected, 8));
}
