//! What a user may publish and subscribe to, and the temporary right to answer a request.
//!
//! The rules follow the reference: an allow list, when present, must match; a deny list overrides it.
//! A queue subscription is judged by entries with a queue pattern where there are any for its subject, but a plain deny always
//! stands (GHSA-jx8g-9g95-6322). A wildcard subscription that only overlaps a deny is accepted and filtered at delivery.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;

pub use crate::patterns::{Pattern, PatternList};

/// Replies remembered per connection; beyond it the oldest right is dropped, so a flood of requests cannot grow memory.
const RESPONSES_MAX: usize = 65_536;

/// Allow and deny lists of one direction. `allow: None` allows everything, an empty list nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    /// Patterns of which one must match.
    pub allow: Option<PatternList>,
    /// Patterns of which none may match.
    pub deny: PatternList,
}

impl Rules {
    /// Whether the allow list covers a subject, which may have wildcards.
    pub(crate) fn allows(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        self.allow.as_ref().is_none_or(|allow| {
            let verdict = Verdict::of(allow, subject, queue);
            if verdict.has_queue_entries { verdict.queue } else { verdict.plain }
        })
    }

    /// Whether the deny list covers all of it.
    #[must_use]
    pub fn denies(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        let verdict = Verdict::of(&self.deny, subject, queue);
        verdict.plain || verdict.queue
    }
}

/// How often and how long a subscriber may publish to the reply subject of a message it received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResponseLimit {
    /// Answers per request; `None` is unlimited.
    pub messages_max: Option<u32>,
    /// Life of the right; zero is unlimited.
    pub expires: Duration,
}

/// Rights of one user. The default allows everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Permissions {
    /// Rules for the subject of a publish.
    pub publish: Rules,
    /// Rules for the subject and queue of a subscription.
    pub subscribe: Rules,
    /// Temporary right to answer, if granted.
    pub responses: Option<ResponseLimit>,
}

impl Permissions {
    /// May this literal subject be published to, answers aside?
    #[must_use]
    pub fn can_publish(&self, subject: &[u8]) -> bool {
        self.publish.allow.as_ref().is_none_or(|allow| allow.matches(subject))
            && !self.publish.deny.matches(subject)
    }

    /// May every subject that this pattern matches be published to?
    #[must_use]
    pub fn can_publish_all(&self, pattern: &[u8]) -> bool {
        self.publish.allow.as_ref().is_none_or(|allow| allow.any_covering(pattern, |_| true))
            && !self.publish.deny.any_overlapping(pattern, |_| true)
    }

    /// Are there any rules for publishing?
    #[inline]
    #[must_use]
    pub fn restricts_publishing(&self) -> bool {
        self.publish.allow.is_some() || !self.publish.deny.is_empty()
    }

    /// May this subject, with wildcards, be subscribed to?
    #[must_use]
    pub fn can_subscribe(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        self.subscribe.allows(subject, queue) && !self.subscribe.denies(subject, queue)
    }

    /// The denies that a subscription with wildcards covers in part: what it must not be given.
    #[must_use]
    pub fn delivery_filter(&self, subject: &[u8], queue: Option<&[u8]>) -> Option<DeliveryFilter> {
        let mut denied = Vec::new();
        self.subscribe.deny.any_overlapping(subject, |entry| {
            if queue_applies(entry, queue) {
                denied.push(entry.subject.clone());
            }
            false
        });
        (!denied.is_empty()).then(|| DeliveryFilter { denied: Box::new(denied.into_iter().collect()) })
    }
}

/// Does an entry with or without a queue pattern concern this subscription?
fn queue_applies(pattern: &Pattern, queue: Option<&[u8]>) -> bool {
    match (&pattern.queue, queue) {
        (None, _) => true,
        (Some(pattern), Some(queue)) => subject::matches(queue, pattern),
        (Some(_), None) => false,
    }
}

/// Which kinds of entries matched a subscription.
struct Verdict {
    plain: bool,
    queue: bool,
    has_queue_entries: bool,
}

impl Verdict {
    fn of(patterns: &PatternList, subject: &[u8], queue: Option<&[u8]>) -> Self {
        let mut verdict = Self { plain: false, queue: false, has_queue_entries: false };
        patterns.any_covering(subject, |pattern| {
            match (&pattern.queue, queue) {
                (None, _) => verdict.plain = true,
                (Some(pattern), Some(queue)) => {
                    verdict.has_queue_entries = true;
                    verdict.queue |= subject::matches(queue, pattern);
                }
                (Some(_), None) => {}
            }
            // No further entry can change the verdict.
            verdict.queue || (verdict.plain && queue.is_none())
        });
        verdict
    }
}

/// Subjects that a wildcard subscription covers but its user is denied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveryFilter {
    /// Boxed, because every subscription has room for a filter.
    denied: Box<subject::Patterns>,
}

impl DeliveryFilter {
    /// Must a message with this subject be kept from the subscription?
    #[must_use]
    pub fn denies(&self, subject: &[u8]) -> bool {
        self.denied.matches(subject)
    }
}

/// The reply subjects that one connection may currently answer to.
#[derive(Debug)]
pub struct Responses {
    limit: ResponseLimit,
    open: Mutex<Open>,
}

/// Both maps hold the same replies.
#[derive(Debug, Default)]
struct Open {
    by_subject: HashMap<Arc<[u8]>, Response>,
    /// By [`Response::number`], so the oldest comes first.
    by_age: BTreeMap<u64, Arc<[u8]>>,
}

#[derive(Debug)]
struct Response {
    number: u64,
    left: Option<u32>,
    until: Option<Instant>,
}

impl Responses {
    /// No open right yet.
    #[must_use]
    pub fn new(limit: ResponseLimit) -> Self {
        Self { limit, open: Mutex::default() }
    }

    /// A message with this reply subject was delivered to the connection at `now`.
    pub fn delivered(&self, now: Instant, reply: &[u8]) {
        let until = (!self.limit.expires.is_zero()).then(|| now + self.limit.expires);
        let (reply, mut open) = (Arc::<[u8]>::from(reply), self.open.lock());
        let number = open.by_age.last_key_value().map_or(0, |(newest, _)| newest + 1);
        open.by_age.insert(number, Arc::clone(&reply));
        let response = Response { number, left: self.limit.messages_max, until };
        if let Some(renewed) = open.by_subject.insert(reply, response) {
            open.by_age.remove(&renewed.number);
        }
        // All rights last equally long, so the oldest is also the first to expire.
        if open.by_age.len() > RESPONSES_MAX
            && let Some((_, oldest)) = open.by_age.pop_first()
        {
            open.by_subject.remove(&*oldest);
        }
    }

    /// May the connection publish to `subject` as an answer? Uses up one answer.
    pub fn take(&self, now: Instant, subject: &[u8]) -> bool {
        let mut open = self.open.lock();
        let Some(response) = open.by_subject.get_mut(subject) else { return false };
        let alive = response.until.is_none_or(|until| now < until);
        response.left = response.left.map(|left| left.saturating_sub(1));
        if !alive || response.left == Some(0) {
            let number = response.number;
            open.by_age.remove(&number);
            open.by_subject.remove(subject);
        }
        alive
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test may read the clock")]
mod tests {
    use super::*;

    fn patterns(list: &[&str]) -> PatternList {
        PatternList::parse(list)
    }

    fn subscribe(allow: Option<&[&str]>, deny: &[&str]) -> Permissions {
        let subscribe = Rules { allow: allow.map(patterns), deny: patterns(deny) };
        Permissions { subscribe, ..Permissions::default() }
    }

    #[test]
    fn deny_overrides_allow_and_an_empty_allow_list_allows_nothing() {
        let mut permissions = Permissions::default();
        assert!(permissions.can_publish(b"any"));
        permissions.publish.allow = Some(patterns(&["a.>"]));
        permissions.publish.deny = patterns(&["a.b"]);
        assert!(permissions.can_publish(b"a.c"));
        assert!(!permissions.can_publish(b"a.b"));
        assert!(!permissions.can_publish(b"b"));
        permissions.publish.allow = Some(PatternList::default());
        assert!(!permissions.can_publish(b"a.c"));
    }

    #[test]
    fn a_subscription_must_lie_within_an_allow_entry() {
        let permissions = subscribe(Some(&["a.*"]), &[]);
        assert!(permissions.can_subscribe(b"a.b", None));
        assert!(permissions.can_subscribe(b"a.*", None));
        assert!(!permissions.can_subscribe(b"a.>", None));
        assert!(!permissions.can_subscribe(b">", None));
    }

    #[test]
    fn queue_entries_decide_for_queue_subscriptions_only() {
        let permissions = subscribe(Some(&["foo v1", "foo v2.*"]), &[]);
        assert!(!permissions.can_subscribe(b"foo", None));
        assert!(permissions.can_subscribe(b"foo", Some(b"v1")));
        assert!(permissions.can_subscribe(b"foo", Some(b"v2.a")));
        assert!(!permissions.can_subscribe(b"foo", Some(b"v3")));
        let plain = subscribe(Some(&["foo"]), &[]);
        assert!(plain.can_subscribe(b"foo", Some(b"any")));
    }

    #[test]
    fn a_plain_deny_stands_whatever_queue_entries_say() {
        let permissions = subscribe(None, &["x", "y q"]);
        assert!(!permissions.can_subscribe(b"x", Some(b"other")));
        assert!(!permissions.can_subscribe(b"y", Some(b"q")));
        assert!(permissions.can_subscribe(b"y", Some(b"r")));
        assert!(permissions.can_subscribe(b"y", None));
    }

    #[test]
    fn a_wildcard_subscription_over_a_deny_is_filtered_at_delivery() {
        let permissions = subscribe(Some(&["a.>"]), &["a.b"]);
        for queue in [None, Some(b"q".as_slice())] {
            assert!(permissions.can_subscribe(b"a.*", queue));
            let filter = permissions.delivery_filter(b"a.*", queue).expect("overlap");
            assert!(filter.denies(b"a.b"));
            assert!(!filter.denies(b"a.c"));
        }
        assert_eq!(permissions.delivery_filter(b"a.c", None), None);
    }

    #[test]
    fn an_answer_is_allowed_as_often_and_as_long_as_granted() {
        let start = Instant::now();
        let limit = ResponseLimit { messages_max: Some(2), expires: Duration::from_secs(10) };
        let responses = Responses::new(limit);
        responses.delivered(start, b"r");
        assert!(!responses.take(start, b"other"));
        assert!(responses.take(start, b"r"));
        assert!(responses.take(start, b"r"));
        assert!(!responses.take(start, b"r"));
        responses.delivered(start, b"late");
        assert!(!responses.take(start + Duration::from_secs(10), b"late"));
        let unlimited = Responses::new(ResponseLimit { messages_max: None, expires: Duration::ZERO });
        unlimited.delivered(start, b"r");
        assert!((0..100).all(|_| unlimited.take(start, b"r")));
    }

    #[test]
    fn only_the_oldest_open_right_is_dropped_at_the_limit() {
        let now = Instant::now();
        let responses = Responses::new(ResponseLimit { messages_max: Some(1), expires: Duration::ZERO });
        let deliver = |number: usize| responses.delivered(now, number.to_string().as_bytes());
        let take = |number: usize| responses.take(now, number.to_string().as_bytes());
        (0..RESPONSES_MAX).for_each(deliver);
        // An answer makes room, and a repeated request renews its right.
        assert!(take(5));
        [0, RESPONSES_MAX, RESPONSES_MAX + 1].into_iter().for_each(deliver);
        assert_eq!(Vec::from_iter((0..RESPONSES_MAX + 2).filter(|number| !take(*number))), [1, 5]);
        let open = responses.open.lock();
        assert!(open.by_age.is_empty() && open.by_subject.is_empty());
    }
}
