//! What peers hear, and when plans go stale.

use parking_lot::Mutex;

use super::*;

#[derive(Default)]
struct Heard(Mutex<Vec<String>>);

impl Announce for Heard {
    fn interest(&self, account: &str, subject: &[u8], queue: Option<&[u8]>, count: u32) {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let queue = queue.map(text).unwrap_or_default();
        self.0.lock().push(format!("{account} {} [{queue}] {count}", text(subject)));
    }

    fn id(&self) -> u64 {
        9
    }
}

impl Heard {
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock())
    }
}

fn plain(sink: u32, subject: &str) -> Arc<Subscription<u32>> {
    Arc::new(Subscription::local(sink, subject.as_bytes(), None, b"1"))
}

fn queue(sink: u32, subject: &str, name: &str) -> Arc<Subscription<u32>> {
    Arc::new(Subscription::local(sink, subject.as_bytes(), Some(name.as_bytes()), b"1"))
}

#[test]
fn an_exact_search_ignores_wildcards_here_and_on_peers() {
    let interest = Interest::default();
    interest.insert("A", &plain(1, "a.*")).unwrap();
    interest.insert("A", &Arc::new(Subscription::route(2, b"a.>", None))).unwrap();
    assert!(!interest.has_exact(b"a.b", |_| true));
    interest.insert("A", &Arc::new(Subscription::route(2, b"a.b", Some((b"q", 1))))).unwrap();
    assert!(interest.has_exact(b"a.b", |found| found.queue.as_deref() == Some(b"q")));
    assert!(!interest.has_exact(b"a.b", |found| found.queue.is_none()));
}

#[test]
fn a_peer_hears_plain_interest_once_and_every_weight_of_a_queue_group() {
    let interest = Interest::default();
    let heard = Arc::new(Heard::default());
    interest.attach("A", heard.clone());
    let (first, second) = (plain(1, "foo"), plain(2, "foo"));
    interest.insert("A", &first).unwrap();
    interest.insert("A", &second).unwrap();
    let (one, two) = (queue(1, "foo", "q"), queue(2, "foo", "q"));
    interest.insert("A", &one).unwrap();
    interest.insert("A", &two).unwrap();
    assert_eq!(heard.take(), ["A foo [] 1", "A foo [q] 1", "A foo [q] 2"]);
    assert!(interest.remove("A", &first));
    assert!(!interest.remove("A", &first));
    assert!(interest.remove("A", &one));
    assert!(interest.remove("A", &second));
    assert!(interest.remove("A", &two));
    assert_eq!(heard.take(), ["A foo [q] 1", "A foo [] 0", "A foo [q] 0"]);
    assert!(interest.is_empty());
}

#[test]
fn a_new_peer_hears_all_local_interest_and_none_of_other_peers() {
    let interest = Interest::default();
    interest.insert("A", &plain(1, "foo")).unwrap();
    interest.insert("A", &Arc::new(Subscription::route(7, b"bar", None))).unwrap();
    let heard = Arc::new(Heard::default());
    interest.attach("A", heard.clone());
    assert_eq!(heard.take(), ["A foo [] 1"]);
    interest.detach(9);
    interest.insert("A", &plain(1, "baz")).unwrap();
    assert!(heard.take().is_empty());
}

#[test]
fn every_change_makes_a_new_generation() {
    let interest = Interest::default();
    let (before, plan) = interest.plan(b"foo");
    assert!(plan.is_empty());
    let subscription = plain(1, "*");
    interest.insert("A", &subscription).unwrap();
    let (after, plan) = interest.plan(b"foo");
    assert!(after > before && !plan.is_empty());
    interest.remove("A", &subscription);
    assert!(interest.generation() > after);
}

#[test]
fn a_limited_subscription_counts_messages_before_the_limit_was_set() {
    let subscription = plain(1, "foo");
    assert_eq!(subscription.count(), Count::Deliver);
    assert!(subscription.limit(2));
    assert_eq!(subscription.count(), Count::Last);
    assert_eq!(subscription.count(), Count::Over);
    assert!(!subscription.limit(3));
}

#[test]
fn a_counter_is_in_plans_and_is_no_interest() {
    let interest = Interest::<u32>::default();
    let heard = Arc::new(Heard::default());
    interest.attach("A", heard.clone());
    let (before, _) = interest.plan(b"foo.a");
    let counter = interest.count(b"foo.*").unwrap();
    let (after, plan) = interest.plan(b"foo.a");
    assert!(after > before && !plan.is_empty());
    assert!(Arc::ptr_eq(&plan.counters[0], &counter) && plan.counters.len() == 1);
    assert!(interest.plan(b"bar").1.is_empty());
    assert!(interest.is_empty() && !interest.has_interest(b"foo.a"));
    interest.stop_counting(b"foo.*", &counter);
    let (last, plan) = interest.plan(b"foo.a");
    assert!(last > after && plan.is_empty());
    interest.stop_counting(b"foo.*", &counter);
    assert_eq!(interest.generation(), last);
    assert!(interest.count(b"foo..a").is_err());
    assert!(heard.take().is_empty());
}

#[test]
fn deferred_subscriptions_are_counted_and_created_once_on_first_use() {
    let interest = Interest::<u32>::default();
    let deferred = |sink| Deferred {
        prefix: b"sys.",
        count: 1,
        create: Box::new(move || vec![Subscription::service(sink, b"sys.a")]),
    };
    interest.defer(deferred(1));
    let stored = || {
        let mut count = 0;
        interest.for_each(|_| count += 1);
        count
    };
    assert!(interest.plan(b"other").1.is_empty());
    assert_eq!((interest.len(), stored()), (1, 0));
    assert!(interest.has_interest(b"sys.a"));
    interest.defer(deferred(2));
    let sinks: Vec<_> = interest.plan(b"sys.a").1.services.iter().map(|service| service.sink).collect();
    assert_eq!((sinks, interest.len(), stored()), (vec![1], 1, 1));
}
