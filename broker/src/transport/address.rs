//! Listening sockets and network addresses.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use config::options::{Address, authority};
use socket2::{Domain, Protocol, Socket as RawSocket, Type};
use tokio::net::{TcpListener, TcpStream};

use crate::base::descriptors::{self, Listener};

/// Connections that the kernel may hold for us.
const BACKLOG: i32 = 4096;

/// Pause after a failed accept, which mostly means that the process is out of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A listener does not open.
#[derive(Debug, thiserror::Error)]
#[error("Error listening on port: {address}: {source}")]
pub struct BindError {
    /// The listen address.
    pub address: String,
    /// The cause.
    pub source: std::io::Error,
}

/// `host:port` with the port that was really taken.
pub fn with_port(address: &Address, port: u16) -> String {
    authority(&address.host, port)
}

/// Opens a listener. As in nats-server, `0.0.0.0` also accepts IPv6 where available, and a name stands for its
/// IPv4 address if it has one.
async fn open(address: &Address) -> Result<TcpListener, BindError> {
    let failed = |source| BindError { address: address.to_string(), source };
    let port = address.port.to_bind();
    if matches!(address.host.as_str(), "0.0.0.0" | "::")
        && let Ok(listener) = listen(SocketAddr::from(([0u16; 8], port)), false)
    {
        return Ok(listener);
    }
    let addresses = tokio::net::lookup_host((address.host.as_str(), port)).await.map_err(failed)?;
    let Some(first) = addresses.min_by_key(SocketAddr::is_ipv6) else {
        return Err(failed(std::io::Error::other("the host name has no address")));
    };
    listen(first, true).map_err(failed)
}

fn listen(address: SocketAddr, v6_only: bool) -> std::io::Result<TcpListener> {
    let socket = RawSocket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(v6_only)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// An IPv4 peer of a dual-stack listener is an IPv4 peer.
pub fn canonical(peer: SocketAddr) -> SocketAddr {
    SocketAddr::new(peer.ip().to_canonical(), peer.port())
}

/// Opens a listener and returns it with its local address.
pub async fn bind(address: &Address) -> Result<(TcpListener, SocketAddr), BindError> {
    let listener = open(address).await?;
    let local = listener.local_addr().map_err(|source| BindError { address: address.to_string(), source })?;
    Ok((listener, local))
}

/// Accepts the next connection, retrying after errors.
pub async fn accept(listener: &TcpListener, kind: Listener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) if descriptors::is_reserved(&stream, kind) => {
                drop(stream);
                tracing::error!(
                    "{kind} connection from {peer} refused: too many open files; raise the limit"
                );
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
            Ok((stream, peer)) => return (stream, canonical(peer)),
            Err(e) => {
                tracing::error!(
                    "Temporary {kind} Accept Error ({e}), sleeping {}ms",
                    ACCEPT_PAUSE.as_millis()
                );
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// `host` or `host:port` with a port for sure.
pub fn with_default_port(text: &str, port: u16) -> String {
    let has_port = text.rsplit_once(':').is_some_and(|(host, port)| {
        port.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']'))
    });
    if has_port { text.to_owned() } else { format!("{text}:{port}") }
}

/// Addresses of this machine that others can reach, in the system's order.
pub fn interface_addresses(v4_only: bool) -> Vec<IpAddr> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let reachable = |ip: &IpAddr| match ip {
        IpAddr::V4(ip) => !ip.is_loopback() && !ip.is_link_local(),
        IpAddr::V6(ip) => !v4_only && !ip.is_loopback() && !ip.is_unicast_link_local(),
    };
    interfaces.iter().map(|interface| interface.ip()).filter(reachable).collect()
}

/// Whether the address is in a network of the form `address/prefix`. False for any other text.
pub fn network_contains(network: &str, address: IpAddr) -> bool {
    let (difference, prefix) = match (jwt::parse_cidr(network), address) {
        (Some((IpAddr::V4(base), prefix)), IpAddr::V4(address)) => {
            ((base.to_bits() ^ address.to_bits()).leading_zeros(), prefix)
        }
        (Some((IpAddr::V6(base), prefix)), IpAddr::V6(address)) => {
            ((base.to_bits() ^ address.to_bits()).leading_zeros(), prefix)
        }
        _ => return false,
    };
    difference >= u32::from(prefix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_added_only_where_there_is_none() {
        for (text, expected) in [
            ("host", "host:1"),
            ("host:7", "host:7"),
            ("10.0.0.1", "10.0.0.1:1"),
            ("[::1]:7", "[::1]:7"),
            ("[::1]", "[::1]:1"),
        ] {
            assert_eq!(with_default_port(text, 1), expected);
        }
    }
}
