//! The consumers that removed mirrors and sources may have left on their origins.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// An account that has more forgets its oldest ones.
const PER_ACCOUNT_MAX: usize = 4096;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct AbandonedConsumer {
    /// The stream whose mirror or source has created it.
    pub(crate) stream: Arc<str>,
    /// The subject of the request that deletes it.
    pub(crate) subject: Arc<str>,
}

/// By account, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Abandoned(BTreeMap<Arc<str>, VecDeque<AbandonedConsumer>>);

impl Abandoned {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn accounts(&self) -> impl Iterator<Item = (&Arc<str>, &VecDeque<AbandonedConsumer>)> {
        self.0.iter()
    }

    pub(super) fn add(&mut self, account: Arc<str>, consumers: Vec<AbandonedConsumer>) {
        self.remove(&account, consumers.clone());
        let list = self.0.entry(account).or_default();
        list.extend(consumers);
        list.drain(..list.len().saturating_sub(PER_ACCOUNT_MAX));
    }

    pub(super) fn remove(&mut self, account: &str, mut consumers: Vec<AbandonedConsumer>) {
        let Some(list) = self.0.get_mut(account) else { return };
        consumers.sort_unstable();
        list.retain(|own| consumers.binary_search(own).is_err());
        if list.is_empty() {
            self.0.remove(account);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_keeps_its_newest_consumers_once_and_displaces_no_other() {
        let consumer =
            |number: usize| AbandonedConsumer { stream: "S".into(), subject: number.to_string().into() };
        let mut abandoned = Abandoned::default();
        abandoned.add("A".into(), vec![consumer(0)]);
        abandoned.add("B".into(), (0..=PER_ACCOUNT_MAX).map(consumer).collect());
        abandoned.add("B".into(), vec![consumer(7)]);
        let lists = abandoned.accounts().map(|(_, list)| (list.len(), list[0].clone()));
        assert_eq!(Vec::from_iter(lists), [(1, consumer(0)), (PER_ACCOUNT_MAX, consumer(1))]);
    }
}
