//! The registry of open client connections.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use super::Client;
use crate::base::{Life, Lifecycle};

/// A rejected connection, returned so that the caller can close it.
#[derive(Debug)]
pub enum NotAdmitted {
    /// `max_connections` is reached.
    Full(Arc<Client>),
    /// The server is in lame duck mode or shutting down.
    Leaving(Arc<Client>),
}

/// Open client connections by ID.
#[derive(Debug, Default)]
pub struct Clients {
    open: RwLock<HashMap<u64, Arc<Client>>>,
    handshakes: Mutex<HashMap<u64, Accepted>>,
}

/// The ID of a connection, the address of its peer, and the time at which it was accepted in Unix nanoseconds.
type Accepted = (u64, SocketAddr, i64);

impl Clients {
    /// Lists a connection in [`Self::handshakes`] until the guard is dropped.
    pub fn begin_handshake(&self, accepted: Accepted) -> impl Drop {
        struct Guard<'a>(&'a Clients, u64);
        impl Drop for Guard<'_> {
            fn drop(&mut self) {
                self.0.handshakes.lock().remove(&self.1);
            }
        }
        self.handshakes.lock().insert(accepted.0, accepted);
        Guard(self, accepted.0)
    }

    /// The connections in their handshake, in no particular order. One that was just admitted is a client too.
    pub fn handshakes(&self) -> Vec<Accepted> {
        self.handshakes.lock().values().copied().collect()
    }

    /// All clients, in no particular order.
    pub fn all(&self) -> Vec<Arc<Client>> {
        self.open.read().values().cloned().collect()
    }

    /// Number of clients and of the connections in [`Self::handshakes`].
    pub fn connections(&self) -> usize {
        let (handshakes, open) = (self.handshakes.lock(), self.open.read());
        open.len() + handshakes.keys().filter(|id| !open.contains_key(id)).count()
    }

    /// Number of clients.
    pub fn count(&self) -> usize {
        self.open.read().len()
    }

    /// Looks up a client.
    pub fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.open.read().get(&id).cloned()
    }

    /// Registers a client, unless there are `max` already or the server is shutting down.
    pub fn admit(
        &self,
        client: Arc<Client>,
        max: usize,
        life: &Lifecycle,
    ) -> Result<Arc<Client>, NotAdmitted> {
        let mut clients = self.open.write();
        // Checked under the lock, so that shutdown sees every client that is ever admitted.
        if life.get() > Life::Running {
            return Err(NotAdmitted::Leaving(client));
        }
        if clients.len() >= max {
            return Err(NotAdmitted::Full(client));
        }
        clients.insert(client.id, Arc::clone(&client));
        Ok(client)
    }

    /// Removes a client. Returns whether it was registered.
    pub fn remove(&self, id: u64) -> bool {
        self.open.write().remove(&id).is_some()
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::transport::chunks::{ChunkPool, Lease};
    use crate::transport::outbound::{Limits, Outbound, WriteTimeout};
    use crate::transport::stream::Socket;

    async fn client(id: u64) -> Arc<Client> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = listener.local_addr().unwrap();
        let (_, write) = Socket::new(TcpStream::connect(peer).await.unwrap()).split();
        let limits = Limits {
            pending_max: 1,
            write_deadline: std::time::Duration::from_secs(2),
            write_timeout: WriteTimeout::Close,
        };
        Arc::new(Client::new(
            id,
            peer,
            crate::bus::Nonce::random(),
            Outbound::new(write, limits, Lease::budgeted(&Arc::new(ChunkPool::new(1)))),
        ))
    }

    #[tokio::test]
    async fn no_client_is_admitted_after_shutdown_begins() {
        for life in [Life::LameDuck, Life::Stopping] {
            let (clients, lifecycle) = (Clients::default(), Lifecycle::default());
            assert!(clients.admit(client(1).await, 9, &lifecycle).is_ok());
            assert!(lifecycle.advance(life));
            assert!(matches!(clients.admit(client(2).await, 9, &lifecycle), Err(NotAdmitted::Leaving(_))));
            assert_eq!(clients.count(), 1);
        }
    }
}
