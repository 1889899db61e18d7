//! The receiver of a subscription: the routing crate's type parameter `S`.
//!
//! Each kind of receiver has a child module. Clients and links refer back to the accounts that hold their subscriptions.

pub(super) mod client;
pub(super) mod handler;
pub(super) mod link;
pub(super) mod link_kind;
pub(super) mod mqtt_client;

use std::sync::Arc;

use subject::InvalidSubject;

use self::client::Client;
use self::handler::Handler;
use self::link::Link;

/// A receiver of messages. Cheap to clone, equal by connection.
#[derive(Debug, Clone)]
pub enum Sink {
    /// A client connection.
    Client(Arc<Client>),
    /// A connection to a peer.
    Link(Arc<Link>),
    /// A service inside this server.
    Handler(Arc<dyn Handler>),
    /// Another account.
    Import(Arc<Import>),
}

impl Sink {
    /// Number of the connection, unique in this server's life.
    pub fn id(&self) -> u64 {
        match self {
            Self::Client(client) => client.id,
            Self::Link(link) => link.id,
            Self::Handler(handler) => handler.id(),
            // No connection has this number.
            Self::Import(_) => 0,
        }
    }
}

impl PartialEq for Sink {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Import(one), Self::Import(other)) => Arc::ptr_eq(one, other),
            _ => self.id() == other.id(),
        }
    }
}

/// A subscription as this server holds it.
pub type Subscription = routing::Subscription<Sink>;
/// An account as this server holds it.
pub type Account = routing::Account<Sink>;
/// An import as this server holds it.
pub type Import = routing::imports::Import<Sink>;

/// Identifies an account in the memory that accounts share.
pub fn holder(account: &Arc<Account>) -> budget::Holder {
    budget::Holder(Arc::as_ptr(account).addr())
}

/// Adds a handler subscription. The caller must flush the links.
pub(super) fn subscribe(
    account: &Account,
    subject: &[u8],
    queue: Option<&[u8]>,
    handler: Arc<dyn Handler>,
) -> Result<Arc<Subscription>, InvalidSubject> {
    let subscription = Subscription::local(Sink::Handler(handler), subject, queue, subject);
    let subscription = Arc::new(subscription.with_local_first(true));
    account.interest.insert(account.name(), &subscription)?;
    Ok(subscription)
}
