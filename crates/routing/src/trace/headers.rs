//! Reads and rewrites header fields for tracing.
//!
//! Fields are split exactly as nats-server splits them: a name ends at the next colon and a value at the next
//! CRLF. Only the first server checks the sender's permission for a trace destination, so a peer must never find a
//! destination that this server missed.

use memchr::{memchr, memmem};

/// The only first line after which fields are read. A block with a status has none.
const VERSION_LINE: &[u8] = b"NATS/1.0\r\n";
const CRLF: &[u8] = b"\r\n";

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
pub fn fields(block: &[u8]) -> impl Iterator<Item = Field<'_>> {
    all_fields(block).filter(|field| !field.name.is_empty() && !field.value.is_empty())
}

fn all_fields(block: &[u8]) -> impl Iterator<Item = Field<'_>> {
    let mut rest = block.strip_prefix(VERSION_LINE).unwrap_or_default();
    std::iter::from_fn(move || {
        let colon = memchr(b':', rest)?;
        let end = colon + memmem::find(&rest[colon..], CRLF)?;
        let (raw, after) = rest.split_at(end + CRLF.len());
        rest = after;
        Some(Field { name: &raw[..colon], value: trim_blanks(&raw[colon + 1..end]), raw })
    })
}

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
