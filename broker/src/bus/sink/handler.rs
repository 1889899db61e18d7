//! The interface through which services inside the server receive messages.

use tokio::sync::oneshot;

use super::client::Client;
use super::link::Link;
use super::link_kind::Leafnode;
use crate::bus::Message;

/// Where a message entered this server.
#[derive(Debug, Clone, Copy)]
pub enum Origin<'a> {
    /// A local client.
    Client(&'a Client),
    /// Another server of the cluster.
    Route(&'a Link),
    /// A leafnode or a hub.
    Leafnode(&'a Link),
    /// Another cluster.
    Gateway(&'a Link),
    /// A service inside this server.
    Internal,
}

impl<'a> Origin<'a> {
    /// The publisher, if it is a local client.
    pub fn client(self) -> Option<&'a Client> {
        match self {
            Self::Client(client) => Some(client),
            Self::Route(_) | Self::Leafnode(_) | Self::Gateway(_) | Self::Internal => None,
        }
    }

    /// The connection, if the message came from another server.
    #[inline]
    pub fn link(self) -> Option<&'a Link> {
        match self {
            Self::Route(link) | Self::Leafnode(link) | Self::Gateway(link) => Some(link),
            Self::Client(_) | Self::Internal => None,
        }
    }

    /// The leafnode, if the message came from one.
    #[inline]
    pub fn leaf(self) -> Option<&'a Leafnode> {
        if let Self::Leafnode(link) = self { link.leafnode() } else { None }
    }

    /// The publisher's connection ID, if it is a local client.
    pub fn client_id(self) -> Option<u64> {
        self.client().map(|client| client.id)
    }
}

/// A message offered to a handler.
#[derive(Debug, Clone, Copy)]
pub struct Delivery<'a> {
    /// The message, with the subject that a client would see.
    pub message: Message<'a>,
    /// The subject that matched the subscription. For a stored message, this is the consumer's inbox.
    pub routed_by: &'a [u8],
    /// Where the message entered this server.
    pub origin: Origin<'a>,
    /// Whether the message crossed a service import on this server or, for a stored message, on a peer.
    pub imported: bool,
}

impl<'a> Delivery<'a> {
    /// The message under its routed subject. Handlers that act on a subject must use this one: exports and
    /// permissions were checked against it, whereas a stream's owner chooses the displayed subject freely.
    pub fn as_routed(&self) -> Message<'a> {
        Message { subject: self.routed_by, ..self.message }
    }
}

/// How a stream would store a message.
#[derive(Debug)]
pub struct Accepted {
    /// The subject after the stream's transform.
    pub subject: Vec<u8>,
    /// The stream has interest retention, and no consumer wants the message.
    pub no_interest: bool,
}

/// How a stream would store a message, or why it would not.
pub type StreamVerdict = Result<Accepted, String>;

/// A stream's check of a traced message.
#[derive(Debug)]
pub struct StreamCheck {
    /// The stream's name.
    pub stream: String,
    /// Closes without a value if the stream cannot check the message.
    pub verdict: oneshot::Receiver<StreamVerdict>,
}

/// A subscriber inside the server.
pub trait Handler: std::fmt::Debug + Send + Sync {
    /// An ID from [`crate::bus::Bus::next_id`]. Monitoring shows it as the connection ID.
    fn id(&self) -> u64;

    /// Handles a message on the publisher's thread, without blocking. Returns whether it was accepted; a
    /// request that no receiver accepts gets a "no responders" status.
    fn deliver(&self, delivery: &Delivery<'_>) -> bool;

    /// Starts to check a traced message without storing it. Returns `None` unless the handler is a stream.
    fn check(&self, _delivery: &Delivery<'_>) -> Option<StreamCheck> {
        None
    }

    /// Whether a client that has just published to this handler should pause.
    fn is_congested(&self) -> bool {
        false
    }

    /// Whether [`crate::bus::Publisher::has_interest`] counts this handler's subscriptions.
    fn counts_as_interest(&self) -> bool {
        true
    }
}
