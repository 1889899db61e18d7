//! The client behind a request that came through a service import.
//!
//! The import replaces the reply subject, and describes the client in a header.

use api::event::ClientInfo;
use codec::header;

/// The header that describes the client.
pub(crate) const REQUEST_INFO: &[u8] = b"Nats-Request-Info";
/// The prefix of an import's reply subjects, which clients cannot use.
const IMPORT_REPLY: &[u8] = b"_R_.";

/// The import's description of the client. `None` without an import, where the header would be the client's own.
pub(crate) fn describe(reply: &[u8], headers: &[u8]) -> Option<ClientInfo> {
    if !reply.starts_with(IMPORT_REPLY) {
        return None;
    }
    serde_json::from_slice(header::find(headers, REQUEST_INFO)?).ok()
}

/// The account and the reply subject in which the client waits for its responses.
///
/// Other servers know only a wildcard for all reply subjects of an import. That stays when the client unsubscribes.
#[derive(Debug)]
pub(crate) struct Requester {
    account: Box<str>,
    reply: Box<str>,
    /// Its subscription has been visible here. It may arrive after the request, or never if it is behind a leafnode.
    was_subscribed: bool,
}

impl Requester {
    /// `None` unless an import has named the original reply subject.
    pub(crate) fn of(reply: &[u8], headers: &[u8]) -> Option<Box<Self>> {
        let info = describe(reply, headers).filter(|info| !info.reply.is_empty())?;
        Some(Box::new(Self { account: info.account.into(), reply: info.reply.into(), was_subscribed: false }))
    }

    /// Whether its subscription has come and gone. `has_interest` takes an account and a subject.
    pub(crate) fn has_left(&mut self, has_interest: impl FnOnce(&str, &[u8]) -> bool) -> bool {
        let is_subscribed = has_interest(&self.account, self.reply.as_bytes());
        self.was_subscribed |= is_subscribed;
        self.was_subscribed && !is_subscribed
    }

    /// The memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.account.len() + self.reply.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADERS: &[u8] = b"NATS/1.0\r\nNats-Request-Info: {\"acc\":\"B\",\"reply\":\"inbox\"}\r\n\r\n";

    #[test]
    fn a_requester_has_left_only_after_its_subscription_was_visible() {
        let mut requester = Requester::of(b"_R_.a.b", HEADERS).unwrap();
        assert!(!requester.has_left(|_, _| false));
        assert!(!requester.has_left(|account, subject| account == "B" && subject == b"inbox"));
        assert!(requester.has_left(|_, _| false));
    }

    #[test]
    fn only_an_import_can_name_a_requester() {
        assert!(Requester::of(b"inbox", HEADERS).is_none());
        let without_reply = b"NATS/1.0\r\nNats-Request-Info: {\"acc\":\"B\"}\r\n\r\n";
        assert!(Requester::of(b"_R_.a.b", without_reply).is_none());
    }
}
