//! Differential checks of the two header parsing modes: each against a naive model of nats-server's rule, and against
//! the other.

use codec::header::{self, trace};

type Pair<'a> = (&'a [u8], &'a [u8]);

pub(crate) fn check(block: &[u8]) {
    let by_line: Vec<Pair<'_>> = header::fields(block).collect();
    let by_trace: Vec<Pair<'_>> = trace::fields(block).map(|field| (field.name, field.value)).collect();
    assert_eq!(by_trace, trace_model(block));
    let pieces = block.split(|byte| b"\r\n:".contains(byte)).take(32);
    for name in pieces.chain(by_line.iter().map(|field| field.0).take(32)) {
        assert_eq!(header::find(block, name), lookup_model(block, name), "{}", name.escape_ascii());
    }

    // Tracing can miss a field, but a field that it finds on one line is there for the other mode too.
    let trimmed = by_line.iter().map(|(name, value)| (*name, trim(value)));
    let complete: Vec<_> = trimmed.filter(|(name, value)| !name.is_empty() && !value.is_empty()).collect();
    let mut remaining = complete.iter();
    for field in by_trace.iter().filter(|(name, _)| position(name, b"\r\n").is_none()) {
        assert!(remaining.any(|other| other == field), "only tracing sees {}", field.0.escape_ascii());
    }
    let line_ends = block.windows(2).filter(|pair| pair == b"\r\n").count();
    if block.starts_with(b"NATS/1.0\r\n") && block.ends_with(b"\r\n\r\n") && line_ends == by_line.len() + 2 {
        assert_eq!(by_trace, complete, "the modes disagree on a well-formed block");
    }
}

/// A header is wherever CRLF, its name and a colon follow each other. Myelin also requires a CRLF after the value.
fn lookup_model<'a>(block: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let start = [b"\r\n", name, b":"].concat();
    let mut rest = &block[position(block, &start)? + start.len()..];
    while let [b' ', after @ ..] = rest {
        rest = after;
    }
    Some(&rest[..position(rest, b"\r\n")?])
}

/// Bytes belong to a name until a colon, and then to a value until a CRLF.
fn trace_model(block: &[u8]) -> Vec<Pair<'_>> {
    let text = block.strip_prefix(b"NATS/1.0\r\n").unwrap_or_default();
    let (mut fields, mut start, mut colon) = (Vec::new(), 0, None);
    for (at, byte) in text.iter().enumerate() {
        match colon {
            None if *byte == b':' => colon = Some(at),
            Some(name_end) if text[..=at].ends_with(b"\r\n") => {
                fields.push((&text[start..name_end], trim(&text[name_end + 1..at - 1])));
                (start, colon) = (at + 1, None);
            }
            _ => {}
        }
    }
    fields.retain(|(name, value)| !name.is_empty() && !value.is_empty());
    fields
}

fn position(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len()).position(|window| window == part)
}

fn trim(text: &[u8]) -> &[u8] {
    let is_content = |byte: &u8| !b" \t".contains(byte);
    match (text.iter().position(is_content), text.iter().rposition(is_content)) {
        (Some(first), Some(last)) => &text[first..=last],
        _ => &[],
    }
}
