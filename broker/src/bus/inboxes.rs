//! Decides whether a subject is a requester's own inbox.
//!
//! The server sends responses and deliveries to a subject that the requester names. A requester who may not publish
//! there must be the only one to receive them. Any subject can be an inbox, so its other receivers decide.

use std::fmt::Debug;

use super::{Account, Bus, Subscription};

/// The start of the inboxes of client libraries, also of per-user prefixes such as `_INBOX_shop`.
pub(super) const PREFIX: &[u8] = b"_INBOX";
/// The inboxes of mirrors and sources, in Myelin and nats-server. One token follows, unlike in the API of a domain `M` or `S`.
const SERVER_PREFIXES: [&[u8]; 3] = [b"$JSC.R.", b"$JS.M.", b"$JS.S."];
/// Length of the random token that client libraries put into an inbox.
const NUID_LEN: usize = 22;

/// Knows the subjects of streams, including those that have no leader and therefore no subscription.
pub trait StreamSubjects: Debug + Send + Sync {
    /// Whether a stream of the account listens on a literal subject. A pattern of only wildcards does not count.
    fn is_stored(&self, account: &str, literal: &[u8]) -> bool;
}

impl Bus {
    pub(super) fn is_stored(&self, account: &Account, literal: &[u8]) -> bool {
        self.stream_subjects.get().is_some_and(|streams| streams.is_stored(account.name(), literal))
    }

    /// Whether a message on the subject would reach no stream, no mapping, and no subscription but the requester's own. Subscriptions
    /// that watch all traffic, such as `>`, do not count.
    pub(super) fn is_private(
        &self,
        account: &Account,
        literal: &[u8],
        is_own: impl Fn(&Subscription) -> bool,
    ) -> bool {
        let is_of_server = SERVER_PREFIXES
            .iter()
            .any(|prefix| literal.strip_prefix(*prefix).is_some_and(|name| !name.contains(&b'.')));
        let watches = |pattern: &[u8]| {
            subject::tokens(pattern).all(subject::has_wildcard)
                || pattern.strip_prefix(PREFIX) == Some(b".>")
                || (is_of_server && subject::has_wildcard(pattern))
        };
        !account.interest.has_match(literal, |other| !watches(&other.subject) && !is_own(other))
            && !self.is_stored(account, literal)
            && !account.mappings().is_some_and(|all| all.covers(literal))
    }
}

/// Whether a subscription has the random token of a client library's inbox.
pub(super) fn is_generated(pattern: &[u8]) -> bool {
    subject::tokens(pattern)
        .any(|token| token.len() == NUID_LEN && token.iter().all(u8::is_ascii_alphanumeric))
}
