//! A consumer's key rules, with what they need of the scheduler and the stream.

use api::jetstream::consumer::{KeyRule, KeyRules};

/// The memory of a rule with its entry in the trie, besides its text.
const RULE_BYTES: usize = 256;
/// The memory that a leader keeps for a key which a rule names.
const NAMED_KEY_BYTES: usize = 400;

#[derive(Debug)]
pub(crate) struct Rules {
    pub(crate) list: KeyRules,
    /// Whether any rule sets `weight`, `running` or `backlog`.
    pub(crate) has_weights: bool,
    pub(crate) limits_running: bool,
    pub(crate) limits_backlogs: bool,
    bytes: usize,
    named: usize,
}

impl Rules {
    /// `None` without any. Validation has refused an invalid text.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let list = text.parse().ok().filter(|list: &KeyRules| !list.all().is_empty())?;
        let all = || list.all().iter();
        Some(Self {
            has_weights: all().any(|rule| rule.weight != KeyRule::DEFAULT.weight),
            limits_running: all().any(|rule| rule.running.is_some()),
            limits_backlogs: all().any(|rule| rule.backlog.is_some()),
            bytes: all().map(|rule| RULE_BYTES + 2 * rule.text.len()).sum(),
            named: all().filter(|rule| rule.is_literal()).count(),
            list,
        })
    }

    /// Their memory on a replica. A follower adds what it needs to become the leader.
    pub(crate) fn bytes(&self, is_leading: bool) -> usize {
        self.bytes + if is_leading { 0 } else { self.named * NAMED_KEY_BYTES }
    }
}
