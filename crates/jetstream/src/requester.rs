//! The client behind a request that came through a service import.
//!
//! The import replaces the reply subject, and describes the client in a header.

use api::event::ClientInfo;
use codec::header;

use crate::outside::Outside;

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
    pub(crate) account: Box<str>,
    pub(crate) reply: Box<str>,
    /// A leader has seen the subscription. That may arrive after the request, or never if it is behind a leafnode.
    pub(crate) was_subscribed: bool,
}

impl Requester {
    /// `None` unless an import has named the original reply subject.
    pub(crate) fn of(outside: &dyn Outside, reply: &[u8], headers: &[u8]) -> Option<Box<Self>> {
        let info = describe(reply, headers).filter(|info| !info.reply.is_empty())?;
        let was_subscribed = outside.has_interest_in(&info.account, info.reply.as_bytes());
        Some(Box::new(Self { account: info.account.into(), reply: info.reply.into(), was_subscribed }))
    }

    /// Whether its subscription has come and gone.
    pub(crate) fn has_left(&mut self, outside: &dyn Outside) -> bool {
        let is_subscribed = outside.has_interest_in(&self.account, self.reply.as_bytes());
        self.was_subscribed |= is_subscribed;
        self.was_subscribed && !is_subscribed
    }

    /// The memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.account.len() + self.reply.len()
    }
}
