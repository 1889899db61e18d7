//! Sends log lines to a syslog daemon (RFC 3164 with RFC 3339 timestamps, facility `daemon`).

use std::io::{self, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::time::{Duration, Instant};

use config::options::SyslogAddress;
use socket2::{Domain, Socket, Type};
use tracing::Level;

use crate::base::clock;

const LINE_BYTES_MAX: usize = 8192;
const FACILITY_DAEMON: u8 = 3 << 3;
/// Limit for connecting and writing, and the minimum time between reconnects.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A connection to a syslog daemon.
#[derive(Debug)]
pub(super) struct Syslog {
    address: SyslogAddress,
    socket: Socket,
    reconnect_at: Instant,
    /// Host name for remote daemons. A local daemon adds time and host itself.
    host: Option<String>,
}

impl Syslog {
    pub(super) fn open(address: SyslogAddress) -> io::Result<Self> {
        let socket = connect(&address)?;
        let host = (!matches!(address, SyslogAddress::Unix(_)))
            .then(|| rustix::system::uname().nodename().to_string_lossy().into_owned());
        Ok(Self { address, socket, reconnect_at: clock::now(), host })
    }

    pub(super) fn send(&mut self, time: jiff::Timestamp, level: Level, message: &str) -> io::Result<()> {
        let severity = match level {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 5,
            Level::DEBUG | Level::TRACE => 7,
        };
        let origin = self.host.as_ref().map(|host| format!("{time} {host} ")).unwrap_or_default();
        let message = message[..message.floor_char_boundary(LINE_BYTES_MAX)].replace(['\r', '\n'], " ");
        let line =
            format!("<{}>{origin}myelin[{}]: {message}\n", FACILITY_DAEMON | severity, std::process::id());
        let result = self.socket.write_all(line.as_bytes());
        if result.is_ok() || clock::now() < self.reconnect_at {
            return result;
        }
        let connected = connect(&self.address);
        self.reconnect_at = clock::now() + TIMEOUT;
        self.socket = connected?;
        self.socket.write_all(line.as_bytes())
    }
}

fn connect(address: &SyslogAddress) -> io::Result<Socket> {
    let no_address = || io::Error::other("the host name has no address");
    let socket = match address {
        SyslogAddress::Udp(host) => {
            let peer = host.to_socket_addrs()?.min_by_key(|peer| peer.is_ipv6()).ok_or_else(no_address)?;
            let socket = Socket::new(Domain::for_address(peer), Type::DGRAM, None)?;
            socket.connect(&peer.into())?;
            socket
        }
        SyslogAddress::Tcp(host) => {
            let mut stream = Err(no_address());
            for peer in host.to_socket_addrs()? {
                stream = stream.or_else(|_| TcpStream::connect_timeout(&peer, TIMEOUT));
            }
            stream?.into()
        }
        SyslogAddress::Unix(path) => {
            let socket = UnixDatagram::unbound()?;
            if socket.connect(path).is_ok() { socket.into() } else { UnixStream::connect(path)?.into() }
        }
    };
    socket.set_write_timeout(Some(TIMEOUT))?;
    Ok(socket)
}
