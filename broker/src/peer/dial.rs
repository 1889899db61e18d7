//! Opens TCP connections to other servers, and paces the attempts.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use budget::Backoff;
use rand::seq::SliceRandom;
use tokio::net::TcpStream;

/// The default time for a TCP connection to open.
pub const TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between attempts, and the first pause with `connect_backoff`.
pub const ATTEMPT_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause with `connect_backoff`.
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The current addresses of a host, in random order. Never empty.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let mut addresses: Vec<_> = tokio::net::lookup_host((host, port)).await?.collect();
    addresses.shuffle(&mut rand::rng());
    if addresses.is_empty() { Err(io::Error::other("the host name has no address")) } else { Ok(addresses) }
}

/// Opens a connection with Nagle's algorithm disabled.
pub async fn connect(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let stream = tokio::time::timeout(timeout, TcpStream::connect(address)).await??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Connects to the first address of a host that answers.
pub async fn connect_host(host: &str, port: u16, timeout: Duration) -> io::Result<TcpStream> {
    let mut outcome = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in resolve(host, port).await? {
        outcome = connect(address, timeout).await;
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

/// The pause after a number of consecutive failures.
pub fn pause(failures: u32, has_backoff: bool) -> Duration {
    if has_backoff { Backoff::new(ATTEMPT_INTERVAL, BACKOFF_MAX).delay(failures) } else { ATTEMPT_INTERVAL }
}

/// A random delay up to `max`, which keeps servers from dialling in lockstep.
pub fn jitter(max: Duration) -> Duration {
    max.mul_f64(rand::random())
}

/// Whether a failure is logged as an error: the first one, and then one in `every`.
pub fn is_reported(failures: u32, every: u32) -> bool {
    failures == 1 || failures.is_multiple_of(every.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_its_limit() {
        let seconds = |failures| pause(failures, true).as_secs();
        assert_eq!([0, 1, 4, 5, u32::MAX].map(seconds), [1, 2, 16, 30, 30]);
        assert_eq!(pause(9, false), ATTEMPT_INTERVAL);
    }
}
