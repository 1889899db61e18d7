//! The parsing mode of message tracing, which splits fields exactly as nats-server's tracing does.
//!
//! A name ends at the next colon, even on a later line, and a value at the next CRLF. Only a block without a status
//! has fields. Only the first server checks the sender's permission for a trace destination, so a peer must never find
//! a destination that this server missed.

use super::{CRLF, VERSION_LINE, split_line};

/// A header field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Field<'a> {
    /// The name, in its original case.
    pub name: &'a [u8],
    /// The value, without surrounding white space.
    pub value: &'a [u8],
    /// The whole field with its line ending.
    raw: &'a [u8],
}

/// The fields of a header block that have both a name and a value.
#[inline]
pub fn fields(block: &[u8]) -> impl Iterator<Item = Field<'_>> {
    all_fields(block).filter(|field| !field.name.is_empty() && !field.value.is_empty())
}

#[inline]
fn all_fields(block: &[u8]) -> impl Iterator<Item = Field<'_>> {
    let mut rest = block.strip_prefix(VERSION_LINE).unwrap_or_default();
    std::iter::from_fn(move || {
        let colon = memchr::memchr(b':', rest)?;
        let (line, after) = split_line(&rest[colon..])?;
        let raw = &rest[..colon + line.len()];
        let end = raw.len() - CRLF.len();
        rest = after;
        Some(Field { name: &raw[..colon], value: trim_blanks(&raw[colon + 1..end]), raw })
    })
}

#[inline]
fn trim_blanks(mut text: &[u8]) -> &[u8] {
    while let [b' ' | b'\t', rest @ ..] | [rest @ .., b' ' | b'\t'] = text {
        text = rest;
    }
    text
}

/// Copies a message, replacing all fields called `name` by one at the end of its header block. Returns the new
/// payload and header length.
pub fn set(payload: &[u8], header_len: usize, name: &[u8], value: &[u8]) -> (Vec<u8>, usize) {
    let (block, body) = payload.split_at(header_len);
    let mut copy = Vec::with_capacity(payload.len() + VERSION_LINE.len() + name.len() + value.len() + 6);
    copy.extend_from_slice(VERSION_LINE);
    for field in all_fields(block).filter(|field| field.name != name) {
        copy.extend_from_slice(field.raw);
    }
    for part in [name, b": ", value, CRLF, CRLF] {
        copy.extend_from_slice(part);
    }
    let header_len = copy.len();
    copy.extend_from_slice(body);
    (copy, header_len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_replaces_every_field_of_that_name() {
        let (block, body) =
            (&b"NATS/1.0\r\nA: 1\r\nEmpty:\r\nA:2\r\nAB:  3\r\n\r\n"[..], &b"A: body\r\n"[..]);
        let (copy, copy_len) = set(&[block, body].concat(), block.len(), b"A", b"new");
        assert_eq!(copy.split_at(copy_len), (&b"NATS/1.0\r\nEmpty:\r\nAB:  3\r\nA: new\r\n\r\n"[..], body));
    }
}
