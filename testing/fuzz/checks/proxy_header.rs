//! Invariants of the PROXY protocol parser.

use protocol::proxy::{Header, PREFIX_BYTES_MAX, parse};

/// A bounded prefix decides, and further bytes never change the result.
pub(crate) fn check(data: &[u8]) {
    let whole = parse(data);
    assert!(whole != Ok(Header::Incomplete) || data.len() < PREFIX_BYTES_MAX);
    for length in 0..data.len().min(PREFIX_BYTES_MAX + 1) {
        let early = parse(&data[..length]);
        assert!(early == whole || early == Ok(Header::Incomplete) && length < PREFIX_BYTES_MAX);
    }
}
