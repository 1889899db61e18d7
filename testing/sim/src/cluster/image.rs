//! A copy of one replica's state, taken on its shard.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::Sender;

use api::jetstream::stream::StreamConfig;
use engine::{Engine, GroupStatus};
use jetstream::Stream;
use jetstream::stream::CheckpointId;
use store::stream::{Filter, Message};

use crate::rule::{Checked, ensure};

#[derive(Debug)]
pub(crate) struct Image {
    pub(crate) server: usize,
    pub(crate) group: u64,
    pub(crate) status: GroupStatus,
    pub(crate) config: Arc<StreamConfig>,
    pub(crate) applied: u64,
    pub(crate) messages: u64,
    pub(crate) is_leading: bool,
    /// It has applied nothing but configurations, and has no checkpoint.
    pub(crate) is_bare: bool,
    /// `None` unless the state is the intact result of the log up to `applied`.
    pub(crate) digest: Option<u64>,
    /// `None` if it was not asked for or is unreadable.
    pub(crate) contents: Option<Contents>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Contents {
    pub(crate) last_sequence: u64,
    pub(crate) messages: BTreeMap<u64, Message>,
    /// What the store reports as its messages, first sequence, subjects and deleted messages.
    counters: [u64; 4],
    /// The ack floor of each consumer.
    pub(crate) consumers: BTreeMap<String, u64>,
}

impl Image {
    /// Asks every shard of a server for images of an account's replicas.
    pub(crate) fn request(
        engine: &Engine,
        server: usize,
        account: &'static str,
        with_contents: bool,
        results: Sender<Self>,
    ) {
        engine.inspect(move |shard| {
            let streams = shard.streams();
            for status in shard.groups().into_iter().filter(|status| &*status.account == account) {
                let named = streams.iter().map(|(_, stream)| *stream).filter(|stream| {
                    &*stream.facts().identity.account == account && stream.config().name == status.stream
                });
                if let Some(stream) = named.max_by_key(|stream| stream.facts().identity.group) {
                    // The receiver may have stopped waiting.
                    let _ = results.send(Self::of(server, stream, status, with_contents));
                }
            }
        });
    }

    fn of(server: usize, stream: &Stream, status: GroupStatus, with_contents: bool) -> Self {
        let contents = with_contents.then(|| Contents::of(stream)).flatten();
        let is_intact = stream.failure().is_none()
            && !stream.view().is_installing()
            && !stream.view().needs_rebuild()
            && stream.view().damaged().is_none();
        let is_in_step = status.raft.is_some_and(|raft| raft.applied == stream.applied());
        tracing::trace!(
            "image of {} at {}: {:?} {:?}",
            status.stream,
            stream.applied(),
            stream.state(),
            status.raft
        );
        Self {
            server,
            group: stream.facts().identity.group,
            config: Arc::clone(stream.config()),
            applied: stream.applied(),
            messages: stream.state().messages,
            is_leading: stream.is_leading(),
            is_bare: stream.view().newest_checkpoint() == CheckpointId::Bare,
            digest: (is_intact && is_in_step).then(|| stream.view().digest()),
            status,
            contents,
        }
    }
}

impl std::fmt::Display for Image {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let raft = self.status.raft.map(|raft| (raft.role, raft.term, raft.commit, raft.last));
        let state = if self.digest.is_some() { "ok" } else { "not intact" };
        let problem = self.status.problem.unwrap_or(state);
        write!(f, "n{} applied {} {raft:?} {problem}", self.server, self.applied)
    }
}

impl Contents {
    pub(crate) fn of(stream: &Stream) -> Option<Self> {
        super::turn_reads::measure(|| Self::read(stream)).0
    }

    /// The store adjusts its counters with each change. They must equal a new count.
    pub(crate) fn check_counters(&self, stream: &str) -> Checked {
        let count = self.messages.len() as u64;
        let first = self.messages.keys().next().copied().unwrap_or(self.counters[1]);
        let subjects =
            BTreeSet::from_iter(self.messages.values().map(|message| &message.subject)).len() as u64;
        let deleted = if count == 0 { 0 } else { self.last_sequence + 1 - first - count };
        let (reported, counted) = (self.counters, [count, first, subjects, deleted]);
        ensure!(reported == counted, Counters, "{stream} reports {reported:?}, and has {counted:?}");
        Ok(())
    }

    fn read(stream: &Stream) -> Option<Self> {
        let (mut messages, mut next) = (BTreeMap::new(), 0);
        while let Some(message) = stream.store().next(&Filter::All, next).ok()? {
            next = message.sequence + 1;
            messages.insert(message.sequence, message);
        }
        let consumers =
            stream.consumers().map(|consumer| (consumer.name().to_owned(), consumer.ack_floor().stream));
        let state = stream.state();
        let counters = [state.messages, state.first_sequence, state.subjects, state.deleted];
        Some(Self { last_sequence: state.last_sequence, counters, messages, consumers: consumers.collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::Rule;

    /// No bug in the host or the disk makes a store miscount, so none is planted for this rule.
    #[test]
    fn counters_that_differ_from_the_messages_are_noticed() {
        let broken_rule = |counters| {
            let empty = Contents {
                last_sequence: 4,
                messages: BTreeMap::new(),
                counters,
                consumers: BTreeMap::new(),
            };
            empty.check_counters("S").err().map(|violation| violation.rule)
        };
        assert_eq!(broken_rule([0, 5, 0, 0]), None);
        for counters in [[1, 5, 0, 0], [0, 5, 1, 0], [0, 5, 0, 1]] {
            assert_eq!(broken_rule(counters), Some(Rule::Counters));
        }
    }
}
