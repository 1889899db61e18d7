//! Counts a key's unfinished jobs for the `backlog` of its rule, from the moment at which the stream accepts them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use store::Timestamp;
use store::stream::Removed;

use super::Scheduler;
use crate::consumer::state::key::Key;

/// Publishes wait this many ticks for the scheduler to read the keys. Afterwards, the jobs that it has not read do not count.
const COUNT_TICKS: u8 = 10;
/// The wait is counted in ticks so that a process pause or a clock step uses up one tick, not the whole wait.
const TICK: Duration = Duration::from_millis(100);

/// The unfinished jobs of a key that has a limit.
#[derive(Debug)]
pub(crate) struct Backlog<'a> {
    pub(crate) key: Cow<'a, [u8]>,
    pub(crate) jobs: usize,
    pub(crate) limit: usize,
    /// The text of its rule.
    pub(crate) rule: &'a str,
    /// The count lacks jobs, and will soon have them.
    pub(crate) is_counting: bool,
}

/// The accepted messages of keys with a limit that the consumer has yet to park, by sequence.
#[derive(Debug)]
pub(super) struct Arrivals {
    messages: BTreeMap<u64, Key>,
    /// `None` once publishes no longer wait.
    next_tick: Option<Timestamp>,
    ticks_left: u8,
    /// The stream has yet to name the messages that it proposed before this count began.
    lacks_proposed: bool,
}

impl Arrivals {
    pub(super) fn new(now: Timestamp) -> Self {
        let next_tick = Some(now.saturating_add(TICK));
        Self { messages: BTreeMap::new(), next_tick, ticks_left: COUNT_TICKS, lacks_proposed: true }
    }

    pub(super) fn advance(&mut self, now: Timestamp) {
        if self.next_tick.is_some_and(|tick| tick <= now) {
            self.ticks_left -= 1;
            self.next_tick = (self.ticks_left > 0).then(|| now.saturating_add(TICK));
        }
    }

    pub(super) fn next_tick(&self) -> Option<Timestamp> {
        self.next_tick
    }

    pub(super) fn bytes(&self) -> usize {
        // Appending leaves the nodes of a tree half full.
        self.messages.len() * 2 * size_of::<(u64, Key)>()
    }
}

impl Scheduler {
    pub(super) fn limits_backlogs(&self) -> bool {
        self.shares.policy.rules.as_ref().is_some_and(|rules| rules.limits_backlogs)
    }

    /// `None` unless the subject's key has a limit.
    pub(crate) fn backlog<'a>(&'a self, subject: &'a [u8]) -> Option<Backlog<'a>> {
        let (name, policy) = (self.name_of(subject)?, &self.shares.policy);
        let share = self.shares.by_key.get(&Key::of_name(&name));
        let rule = policy.rule_at(share.map_or_else(|| policy.position(&name), |share| share.rule));
        Some(Backlog {
            limit: rule.backlog? as usize,
            key: name,
            jobs: share.map_or(0, |share| share.len()),
            rule: &rule.text,
            is_counting: self.arrivals.next_tick.is_some() && !self.is_full(),
        })
    }

    /// Begins the count again, because further messages count from now on.
    pub(crate) fn count_again(&mut self) {
        let messages = std::mem::take(&mut self.arrivals.messages);
        self.arrivals = Arrivals { messages, ..Arrivals::new(self.now()) };
    }

    /// Returns true once for each count. It then has to [expect](Self::expect) all proposed messages.
    #[inline]
    pub(crate) fn asks_for_proposed(&mut self) -> bool {
        std::mem::take(&mut self.arrivals.lacks_proposed)
    }

    /// Counts a proposed message until the consumer has read it, unless it counts already.
    pub(crate) fn expect(&mut self, sequence: u64, subject: &[u8]) {
        if self.arrivals.messages.contains_key(&sequence) {
            return;
        }
        let Some(name) = self.backlog(subject).and_then(|_| self.name_of(subject)) else { return };
        let key = Key::of_name(&name);
        self.shares.open(key, || name.into());
        self.shares.change(key, |share| share.arriving += 1);
        self.arrivals.messages.insert(sequence, key);
    }

    /// Stops counting the expected ones of these messages, which have left the stream.
    #[inline]
    pub(crate) fn forget_expected(&mut self, removed: &[Removed]) {
        if self.arrivals.messages.is_empty() {
            return;
        }
        for key in removed.iter().filter_map(|message| self.arrivals.messages.remove(&message.sequence)) {
            self.shares.change(key, |share| share.arriving -= 1);
        }
    }

    /// The consumer has parked or passed the messages up to this one. With `is_all`, it knows the key of every stored job.
    pub(crate) fn note_read(&mut self, last: u64, is_all: bool) {
        let Arrivals { messages, next_tick, .. } = &mut self.arrivals;
        while let Some(first) = messages.first_entry().filter(|first| *first.key() <= last) {
            self.shares.change(first.remove(), |share| share.arriving -= 1);
        }
        next_tick.take_if(|_| is_all);
    }
}
