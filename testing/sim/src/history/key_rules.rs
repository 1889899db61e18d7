//! The options of the tenants' consumer over time.
//!
//! An update may be active from when it is sent until a later one is confirmed. One without a confirmation may take effect
//! at any time, so the checks allow the most that any of the possible ones allows.

use std::collections::BTreeMap;
use std::fmt;

use crate::time::{MICROSECOND, NEVER, SECOND};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rate {
    pub(crate) per_second: u64,
    pub(crate) burst: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct KeyRule {
    /// One key, or a wildcard for all.
    pub(crate) pattern: &'static str,
    pub(crate) priority: Option<u64>,
    pub(crate) weight: Option<u64>,
    pub(crate) running: Option<u64>,
    pub(crate) rate: Option<Rate>,
    pub(crate) backlog: Option<u64>,
}

/// What an update can change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Options {
    /// Without the fairness key, there are no rules.
    pub(crate) is_fair: bool,
    pub(crate) rules: Vec<KeyRule>,
    /// `nak_policy: backoff`.
    pub(crate) has_backoff: bool,
    /// It matches every job, but a change makes the leader read the keys again.
    pub(crate) has_filter: bool,
}

#[derive(Debug)]
struct Update {
    options: Options,
    sent_at: u64,
    confirmed_at: u64,
    replaced_at: u64,
}

/// By operation.
#[derive(Debug, Default)]
pub(crate) struct Updates(BTreeMap<u64, Update>);

impl fmt::Display for KeyRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = [
            ("priority", self.priority),
            ("weight", self.weight),
            ("running", self.running),
            ("rate", self.rate.map(|own| own.per_second)),
            ("burst", self.rate.and_then(|own| own.burst)),
            ("backlog", self.backlog),
        ];
        f.write_str(self.pattern)?;
        settings.iter().try_for_each(|(name, value)| value.map_or(Ok(()), |own| write!(f, " {name}={own}")))
    }
}

impl Options {
    pub(crate) fn rule_of(&self, key: &str) -> KeyRule {
        self.rules.iter().find(|rule| [key, "*", ">"].contains(&rule.pattern)).copied().unwrap_or_default()
    }

    /// Only a work queue takes a `backlog`.
    pub(crate) fn fit_to_stream(&mut self, is_work_queue: bool) {
        self.rules.iter_mut().for_each(|rule| rule.backlog = rule.backlog.filter(|_| is_work_queue));
    }
}

impl Updates {
    pub(crate) fn send(&mut self, operation: u64, options: Options, now: u64) {
        self.0.insert(operation, Update { options, sent_at: now, confirmed_at: NEVER, replaced_at: NEVER });
    }

    pub(crate) fn confirm(&mut self, operation: u64, now: u64) {
        let Some(update) = self.0.get_mut(&operation) else { return };
        update.confirmed_at = now;
        let sent_at = update.sent_at;
        for (_, earlier) in self.0.range_mut(..operation).filter(|(_, own)| own.confirmed_at <= sent_at) {
            earlier.replaced_at = earlier.replaced_at.min(now);
        }
    }

    /// These options are confirmed, and no earlier request is still on its way.
    pub(crate) fn replace_all(&mut self, operation: u64, options: Options, sent_at: u64, now: u64) {
        self.0.values_mut().for_each(|own| own.replaced_at = own.replaced_at.min(now));
        self.send(operation, options, sent_at);
        self.confirm(operation, now);
    }

    pub(crate) fn last(&self) -> Options {
        self.0.values().next_back().map(|own| own.options.clone()).unwrap_or_default()
    }

    /// The options that may have been active at some time in this span.
    pub(crate) fn between(&self, from: u64, to: u64) -> impl Iterator<Item = &Options> {
        self.0
            .values()
            .filter(move |own| own.sent_at <= to && own.replaced_at >= from)
            .map(|own| &own.options)
    }

    /// The highest value that a key's limit may have had since `from`; `None` if it may have had none.
    pub(crate) fn limit(&self, key: &str, from: u64, setting: fn(KeyRule) -> Option<u64>) -> Option<u64> {
        let mut limits = self.between(from, NEVER).map(|own| setting(own.rule_of(key)));
        limits.try_fold(0, |most, own| Some(most.max(own?)))
    }

    /// The most attempts that a key may start in a span. Only a different rate may bring a new burst.
    pub(crate) fn attempts_max(&self, key: &str, from: u64, to: u64) -> Option<u64> {
        let rates = self.between(from, NEVER).map(|own| own.rule_of(key).rate).collect::<Option<Vec<_>>>()?;
        let buckets = if rates.iter().all(|own| *own == rates[0]) { 1 } else { rates.len() };
        let bursts: u64 = rates.iter().take(buckets).map(|own| own.burst.unwrap_or(own.per_second)).sum();
        // The server rounds the interval to nanoseconds.
        Some(bursts + (to - from + MICROSECOND) * rates.iter().map(|own| own.per_second).max()? / SECOND)
    }
}
