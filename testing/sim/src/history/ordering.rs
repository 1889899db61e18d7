//! The order of an ordered consumer's deliveries.
//!
//! The checks run at an audit and use only the messages that are still stored. No removal can have released the key
//! of such a message, so only its ack can.

use std::collections::BTreeMap;

use store::stream::Message;

use crate::cluster::Contents;
use crate::message::text;
use crate::rule::{Checked, ensure};

/// The header that publishes carry for `header:` keys.
pub(crate) const KEY_HEADER: &str = "Order-Id";

#[derive(Debug)]
struct Delivery {
    sequence: u64,
    key: String,
    /// The operation of the pull that it answers, and the last one begun when it arrived.
    pull: u64,
    arrival: u64,
}

/// The deliveries and acks of one consumer with one message in flight per key.
#[derive(Debug, Default)]
pub(crate) struct KeyOrder {
    /// The consumer's `ordering_key`.
    form: &'static str,
    deliveries: Vec<Delivery>,
    /// The first operation that acknowledged or terminated each sequence.
    finished: BTreeMap<u64, u64>,
}

impl KeyOrder {
    pub(crate) fn new(form: &'static str) -> Self {
        Self { form, ..Self::default() }
    }

    fn key(&self, subject: &str, headers: &str) -> String {
        let tokens = Vec::from_iter(subject.split('.'));
        let key = match self.form.split_once(':') {
            Some(("tokens", positions)) => {
                let token = |position: &str| tokens.get(position.parse::<usize>().ok()? - 1).copied();
                positions.split(',').map(token).collect::<Option<Vec<_>>>().map(|own| own.join(" "))
            }
            Some((_, name)) => {
                headers.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(": ")?.to_owned()))
            }
            None => None,
        };
        key.unwrap_or_else(|| subject.to_owned())
    }

    /// Returns true if the key has had another message before.
    pub(crate) fn deliver(
        &mut self,
        sequence: u64,
        (subject, headers): (&str, &str),
        pull: u64,
        arrival: u64,
    ) -> bool {
        let key = self.key(subject, headers);
        let is_successor = self.deliveries.iter().any(|own| own.key == key && own.sequence != sequence);
        self.deliveries.push(Delivery { sequence, key, pull, arrival });
        is_successor
    }

    pub(crate) fn finish(&mut self, sequence: u64, operation: u64) {
        self.finished.entry(sequence).or_insert(operation);
    }

    /// `name` is the stream and the consumer, and `matches` the consumer's filter.
    pub(super) fn check(&self, name: &str, contents: &Contents, matches: impl Fn(&str) -> bool) -> Checked {
        let describe = |message: &Message| {
            let subject = text(&message.subject);
            matches(&subject).then(|| (message.sequence, self.key(&subject, &text(&message.headers))))
        };
        let stored = Vec::from_iter(contents.messages.values().filter_map(describe));
        for Delivery { sequence, key, arrival, .. } in &self.deliveries {
            for (earlier, _) in stored.iter().filter(|(own, own_key)| own < sequence && own_key == key) {
                ensure!(
                    self.finished.get(earlier).is_some_and(|operation| operation <= arrival),
                    KeyOrder,
                    "{name} delivers {sequence} of key {key} before {earlier} is acknowledged"
                );
                // A former leader may answer an earlier pull late, with a delivery that it had committed before.
                ensure!(
                    self.deliveries.iter().all(|again| again.sequence != *earlier || again.pull <= *arrival),
                    KeyOrder,
                    "{name} delivers {earlier} of key {key} after {sequence}"
                );
            }
        }
        Ok(())
    }
}
