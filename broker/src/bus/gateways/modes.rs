//! The interest mode of each account on a gateway connection.
//!
//! In interest-only mode, a server sends only messages that the other cluster has subscribed to. nats-server
//! before 2.9 starts in optimistic mode instead: it wants every message until it declines the subject (`RS-`) or the
//! account (`A-`), and later switches single accounts to interest-only mode.

use hashbrown::{HashMap, HashSet};

/// Accounts whose mode is recorded. Others keep the connection's initial mode.
const ACCOUNTS_MAX: usize = 65_536;
/// Declined subjects per account. A peer switches the account at 1,000; messages for further ones are still sent.
const DECLINED_MAX: usize = 4096;

/// The mode of one account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Mode {
    /// The peer wants all messages that it has not declined.
    #[default]
    Optimistic,
    /// The peer is sending its subscriptions. Messages are still sent optimistically.
    Transitioning,
    /// The peer wants only what it has subscribed to.
    InterestOnly,
}

#[derive(Debug, Default)]
struct Entry {
    mode: Mode,
    is_declined: bool,
    declined: HashSet<Box<[u8]>>,
    /// The peer itself subscribed to `>` during the transition.
    wants_everything: bool,
}

/// The modes on one connection.
#[derive(Debug)]
pub struct Modes {
    initial: Mode,
    accounts: HashMap<Box<str>, Entry>,
}

impl Modes {
    /// Every account starts in this mode.
    pub fn new(initial: Mode) -> Self {
        Self { initial, accounts: HashMap::new() }
    }

    /// The mode of an account.
    pub fn mode(&self, account: &str) -> Mode {
        self.accounts.get(account).map_or(self.initial, |entry| entry.mode)
    }

    /// The accounts that the peer has named, with their modes and numbers of declined subjects.
    pub fn accounts(&self) -> impl Iterator<Item = (&str, Mode, usize)> {
        self.accounts.iter().map(|(name, entry)| (&**name, entry.mode, entry.declined.len()))
    }

    /// False if an optimistic peer has declined the account or the subject.
    pub fn wants(&self, account: &str, subject: &[u8]) -> bool {
        self.accounts.get(account).is_none_or(|entry| !entry.is_declined && !entry.declined.contains(subject))
    }

    /// Handles `A+` and `A-`.
    pub fn set_account_interest(&mut self, account: &str, has_interest: bool) {
        if let Some(entry) = self.entry(account).filter(|entry| entry.mode == Mode::Optimistic) {
            *entry = Entry { is_declined: !has_interest, ..Entry::default() };
        }
    }

    /// Handles `RS+` or `RS-`. Returns whether the line is about a subscription, rather than a declined subject.
    pub fn interest(&mut self, account: &str, subject: &[u8], is_queue: bool, is_added: bool) -> bool {
        if self.initial == Mode::InterestOnly {
            return true;
        }
        let Some(entry) = self.entry(account) else { return is_queue };
        if is_added {
            entry.is_declined = false;
        }
        if is_queue {
            return true;
        }
        if is_added {
            entry.declined.retain(|declined| !subject::is_subset(declined, subject));
        }
        match entry.mode {
            Mode::Optimistic => {
                if !is_added && entry.declined.len() < DECLINED_MAX {
                    entry.declined.insert(subject.into());
                }
                false
            }
            // The subscription to `>` that stands for optimistic mode must last until the transition ends.
            Mode::Transitioning if subject == b">" => {
                entry.wants_everything = is_added;
                false
            }
            Mode::Transitioning | Mode::InterestOnly => true,
        }
    }

    /// The peer starts to send all subscriptions of an account.
    pub fn start_switch(&mut self, account: &str) {
        if let Some(entry) = self.entry(account).filter(|entry| entry.mode == Mode::Optimistic) {
            (entry.mode, entry.is_declined) = (Mode::Transitioning, false);
        }
    }

    /// Puts an account into interest-only mode. Returns whether its stand-in subscription to `>` must go.
    pub fn complete_switch(&mut self, account: &str) -> bool {
        let Some(entry) = self.entry(account) else { return false };
        let old = std::mem::replace(entry, Entry { mode: Mode::InterestOnly, ..Entry::default() });
        old.mode != Mode::InterestOnly && !old.wants_everything
    }

    fn entry(&mut self, account: &str) -> Option<&mut Entry> {
        if !self.accounts.contains_key(account) && self.accounts.len() < ACCOUNTS_MAX {
            self.accounts.insert(account.into(), Entry { mode: self.initial, ..Entry::default() });
        }
        self.accounts.get_mut(account)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_optimistic_peer_declines_subjects_until_it_subscribes() {
        let mut modes = Modes::new(Mode::Optimistic);
        for subject in [&b"a.b"[..], b"c"] {
            assert!(!modes.interest("A", subject, false, false));
        }
        assert_eq!(
            [modes.wants("A", b"a.b"), modes.wants("A", b"x"), modes.wants("B", b"c")],
            [false, true, true]
        );
        assert!(!modes.interest("A", b"a.*", false, true));
        assert_eq!([modes.wants("A", b"a.b"), modes.wants("A", b"c")], [true, false]);
    }

    #[test]
    fn a_queue_subscription_revives_a_declined_account() {
        let mut modes = Modes::new(Mode::Optimistic);
        modes.set_account_interest("A", false);
        assert!(!modes.wants("A", b"x"));
        assert!(modes.interest("A", b"work", true, true));
        assert!(modes.wants("A", b"x"));
    }

    #[test]
    fn a_switch_keeps_a_real_subscription_to_everything() {
        let mut modes = Modes::new(Mode::Optimistic);
        modes.interest("A", b"x", false, false);
        modes.start_switch("A");
        modes.start_switch("B");
        assert!(modes.interest("A", b"y", false, true));
        assert!(!modes.interest("B", b">", false, true));
        assert_eq!([modes.complete_switch("A"), modes.complete_switch("B")], [true, false]);
        assert!(modes.wants("A", b"x"));
        assert!(modes.interest("B", b">", false, false));
        assert!(!modes.complete_switch("A"));
    }

    #[test]
    fn an_interest_only_peer_declines_nothing() {
        let mut modes = Modes::new(Mode::InterestOnly);
        modes.set_account_interest("A", false);
        modes.start_switch("A");
        assert!(modes.interest("A", b"x", false, false));
        assert!(modes.wants("A", b"x"));
        assert!(!modes.complete_switch("A"));
    }
}
