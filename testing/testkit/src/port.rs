//! Ports that a test keeps for a server, also while that server is down.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

/// A port that the kernel assigns to no other socket for as long as this value lives.
///
/// It is a socket that is bound but does not listen. A server that names the port and sets `SO_REUSEADDR`, as Rust
/// and Go programs do, can listen on it. Without one, connections are refused.
#[derive(Debug)]
pub struct ReservedPort {
    _socket: TcpSocket,
    number: u16,
}

impl ReservedPort {
    /// Reserves an unused port on all IPv4 addresses.
    pub fn any() -> Self {
        let reserve = || -> io::Result<Self> {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
            Ok(Self { number: socket.local_addr()?.port(), _socket: socket })
        };
        match reserve() {
            Ok(port) => port,
            Err(error) => panic!("reserve a port: {error}"),
        }
    }

    /// The port number.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// The port on the loopback address.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.number).into()
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_a_listener_that_names_the_port_gets_it() {
        let port = ReservedPort::any();
        assert_eq!(TcpStream::connect(port.address()).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        drop(TcpListener::bind(port.address()).unwrap());
        // The kernel chooses among about 7,000 ports, so a released one would come up.
        for _ in 0..50_000 {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            assert_ne!(listener.local_addr().unwrap(), port.address());
        }
    }
}
