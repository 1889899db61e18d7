//! The subscriptions of one simulated server.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::Handler;
use subject::{Sublist, Visitor};

pub(super) struct Subscriber {
    pub(super) account: String,
    pub(super) subject: Vec<u8>,
    pub(super) queue: Option<Vec<u8>>,
    pub(super) handler: Arc<dyn Handler>,
}

#[derive(Default)]
pub(super) struct Subscribers {
    by_id: BTreeMap<u64, Subscriber>,
    /// The ids of all accounts, without regard to queue groups.
    by_subject: Sublist<u64>,
}

impl Subscribers {
    pub(super) fn insert(&mut self, id: u64, subscriber: Subscriber) {
        let inserted = self.by_subject.insert(&subscriber.subject, None, id);
        assert!(inserted.is_ok(), "an invalid subscription: {}", subscriber.subject.escape_ascii());
        self.by_id.insert(id, subscriber);
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<Subscriber> {
        let subscriber = self.by_id.remove(&id)?;
        self.by_subject.remove(&subscriber.subject, None, |own| *own == id);
        Some(subscriber)
    }

    pub(super) fn get(&self, id: u64) -> Option<&Subscriber> {
        self.by_id.get(&id)
    }

    /// The subscribers of `subject`, sorted by id, so that the trie's order does not affect a seeded run.
    pub(super) fn matching(&self, account: &str, subject: &[u8]) -> Vec<(u64, &Subscriber)> {
        let mut ids = Ids::default();
        self.by_subject.matching(subject, &mut ids);
        ids.0.sort_unstable();
        ids.0.into_iter().map(|id| (id, &self.by_id[&id])).filter(|(_, own)| own.account == account).collect()
    }
}

#[derive(Default)]
struct Ids(Vec<u64>);

impl Visitor<'_, u64> for Ids {
    fn plain(&mut self, ids: &[u64]) {
        self.0.extend(ids);
    }

    fn queue(&mut self, _: &[u8], ids: &[u64]) {
        self.0.extend(ids);
    }
}
