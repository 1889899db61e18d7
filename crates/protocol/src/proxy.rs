//! The PROXY protocol of HAProxy, versions 1 and 2: a header in which a load balancer names the client.
//!
//! Only TCP over IPv4 and IPv6 is accepted. Version 2 extensions are skipped.

use std::net::{IpAddr, SocketAddr};

const V1_PREFIX: &[u8] = b"PROXY ";
/// Longest version 1 line, including CR LF.
const V1_BYTES_MAX: usize = 107;
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The signature, two bytes of codes, and the length of the rest.
const V2_FIXED_BYTES: usize = 16;
const V2_LOCAL: u8 = 0x20;
const V2_PROXY: u8 = 0x21;
const V2_UNSPECIFIED_STREAM: u8 = 0x01;
const V2_TCP4: u8 = 0x11;
const V2_TCP6: u8 = 0x21;

/// An input of this length is never incomplete.
pub const PREFIX_BYTES_MAX: usize = V1_BYTES_MAX;

/// What the first bytes of a connection are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Header {
    /// Too short to tell.
    Incomplete,
    /// Not a PROXY header.
    Absent,
    /// A PROXY header.
    Present {
        /// Its length. This may exceed the input, because version 2 extensions are skipped unread.
        size: usize,
        /// The client. `None` for the load balancer's own connections, such as health checks.
        source: Option<SocketAddr>,
    },
}

/// A header begins correctly but is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the error texts describe the variants")]
pub enum ProxyError {
    #[error("version 1 line is longer than {V1_BYTES_MAX} bytes")]
    LineTooLong,
    #[error("version 1 line is not TCP4 or TCP6 with two matching addresses and two ports")]
    Line,
    #[error("unknown version and command {0:#04x}")]
    Command(u8),
    #[error("unsupported address family and transport {0:#04x}; use TCP over IPv4 or IPv6")]
    Family(u8),
    #[error("address block of {0} bytes is too short")]
    AddressLength(usize),
}

/// Parses the start of a connection.
pub fn parse(bytes: &[u8]) -> Result<Header, ProxyError> {
    if bytes.starts_with(V1_PREFIX) {
        parse_v1(bytes)
    } else if bytes.starts_with(V2_SIGNATURE) {
        parse_v2(bytes)
    } else if V1_PREFIX.starts_with(bytes) || V2_SIGNATURE.starts_with(bytes) {
        Ok(Header::Incomplete)
    } else {
        Ok(Header::Absent)
    }
}

fn parse_v1(bytes: &[u8]) -> Result<Header, ProxyError> {
    let Some(end) = memchr::memmem::find(&bytes[..bytes.len().min(V1_BYTES_MAX)], b"\r\n") else {
        return if bytes.len() < V1_BYTES_MAX {
            Ok(Header::Incomplete)
        } else {
            Err(ProxyError::LineTooLong)
        };
    };
    let line = String::from_utf8_lossy(&bytes[V1_PREFIX.len()..end]);
    let source = match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
        ["UNKNOWN", ..] => None,
        [family @ ("TCP4" | "TCP6"), source, destination, source_port, destination_port] => {
            let address = |ip: &str, port: &str| {
                let ip = ip.parse::<IpAddr>().ok().filter(|ip| ip.is_ipv4() == (family == "TCP4"))?;
                Some(SocketAddr::new(ip, port.parse().ok().filter(|_| !port.starts_with('+'))?))
            };
            address(destination, destination_port).ok_or(ProxyError::Line)?;
            Some(address(source, source_port).ok_or(ProxyError::Line)?)
        }
        _ => return Err(ProxyError::Line),
    };
    Ok(Header::Present { size: end + 2, source })
}

fn parse_v2(bytes: &[u8]) -> Result<Header, ProxyError> {
    let Some(([.., command, family, high, low], block)) = bytes.split_first_chunk::<V2_FIXED_BYTES>() else {
        return Ok(Header::Incomplete);
    };
    let length = usize::from(u16::from_be_bytes([*high, *low]));
    let size = V2_FIXED_BYTES + length;
    match (*command, *family) {
        (V2_LOCAL, _) | (V2_PROXY, 0 | V2_UNSPECIFIED_STREAM) => Ok(Header::Present { size, source: None }),
        (V2_PROXY, V2_TCP4) => v2_source::<4>(block, length),
        (V2_PROXY, V2_TCP6) => v2_source::<16>(block, length),
        (V2_PROXY, other) => Err(ProxyError::Family(other)),
        (other, _) => Err(ProxyError::Command(other)),
    }
}

/// Reads a block of `length` bytes that starts with two addresses of `N` bytes and two ports.
fn v2_source<const N: usize>(block: &[u8], length: usize) -> Result<Header, ProxyError>
where
    IpAddr: From<[u8; N]>,
{
    if length < 2 * N + 4 {
        return Err(ProxyError::AddressLength(length));
    }
    let (Some(ip), Some(&[high, low])) = (block.first_chunk::<N>(), block.get(2 * N..2 * N + 2)) else {
        return Ok(Header::Incomplete);
    };
    let source = SocketAddr::new((*ip).into(), u16::from_be_bytes([high, low]));
    Ok(Header::Present { size: V2_FIXED_BYTES + length, source: Some(source) })
}
