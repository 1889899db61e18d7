//! Ports for the servers that a run starts.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

use anyhow::Result;

/// Outgoing connections use 127.0.0.1, so they cannot take a port here while its server is down.
const HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Unused loopback addresses for servers to listen on.
pub(crate) fn free_addresses(count: usize) -> Result<Vec<SocketAddr>> {
    (0..count).map(|_| reserve()).collect()
}

/// Leaves a connection of the port in `TIME_WAIT`. For a minute, the kernel then assigns the port to no other
/// socket, but a server that names it can listen on it.
fn reserve() -> Result<SocketAddr> {
    let listener = TcpListener::bind((HOST, 0))?;
    let address = listener.local_addr()?;
    let _client = TcpStream::connect(address)?;
    // The side that closes first enters `TIME_WAIT`.
    drop(listener.accept()?);
    Ok(address)
}
