//! Sends log lines to a syslog daemon (RFC 3164 with RFC 3339 timestamps, facility `daemon`).
//!
//! A thread does the writing, so an unreachable daemon cannot stall the server. Lines are dropped while its
//! queue is full or the daemon is down.

use std::io::{self, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::Duration;

use config::options::SyslogAddress;
use socket2::{Domain, Socket, Type};
use tracing::Level;

use crate::base::{clock, convert};

const QUEUE_LINES_MAX: usize = 1024;
const LINE_BYTES_MAX: usize = 8192;
const FACILITY_DAEMON: u8 = 3 << 3;
/// Limit for connecting, writing and flushing, and the minimum time between reconnects.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A connection to a syslog daemon.
#[derive(Debug)]
pub(super) struct Syslog {
    lines: SyncSender<String>,
    /// Disconnects when the thread ends.
    done: Receiver<()>,
    /// Host name for remote daemons. A local daemon adds time and host itself.
    host: Option<String>,
}

impl Syslog {
    pub(super) fn open(address: SyslogAddress) -> io::Result<Self> {
        let socket = connect(&address)?;
        let host = (!matches!(address, SyslogAddress::Unix(_)))
            .then(|| rustix::system::uname().nodename().to_string_lossy().into_owned());
        let (lines, queue) = mpsc::sync_channel(QUEUE_LINES_MAX);
        let (running, done) = mpsc::channel();
        std::thread::Builder::new().name("syslog".into()).spawn(move || {
            forward(&address, socket, &queue);
            drop(running);
        })?;
        Ok(Self { lines, done, host })
    }

    pub(super) fn send(&self, level: Level, message: &str) {
        let severity = match level {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 5,
            Level::DEBUG | Level::TRACE => 7,
        };
        let origin = self.host.as_ref().map(|host| format!("{} {host} ", convert::now())).unwrap_or_default();
        let message = message[..message.floor_char_boundary(LINE_BYTES_MAX)].replace(['\r', '\n'], " ");
        let _ = self.lines.try_send(format!(
            "<{}>{origin}myelin[{}]: {message}\n",
            FACILITY_DAEMON | severity,
            std::process::id()
        ));
    }

    /// Waits briefly for queued lines to be written.
    pub(super) fn close(self) {
        drop(self.lines);
        let _ = self.done.recv_timeout(TIMEOUT);
    }
}

fn forward(address: &SyslogAddress, mut socket: Socket, queue: &Receiver<String>) {
    let mut retry_at = clock::now();
    for line in queue {
        if socket.write_all(line.as_bytes()).is_ok() || clock::now() < retry_at {
            continue;
        }
        if let Ok(new) = connect(address) {
            socket = new;
            let _ = socket.write_all(line.as_bytes());
        }
        retry_at = clock::now() + TIMEOUT;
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
