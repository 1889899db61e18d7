//! The `Myelin-Publisher` header, in which a server names the publisher of a message.
//!
//! Client libraries disagree about the case of names, about line ends and about folded lines. So [`clean`] keeps only
//! lines that all of them read alike. It never joins or splits a line, so it cannot create a header.

use std::fmt::Write;

use codec::header;

/// The name of the header.
pub const NAME: &str = "Myelin-Publisher";
/// A longer name is left out of a stamp. Cutting it could make it another user's.
pub const TEXT_BYTES_MAX: usize = 512;

const VERSION: &[u8] = b"NATS/1.0";
const CRLF: &[u8] = b"\r\n";
const LETTERS: &str = "MYELINPUBLISHER";
/// The replay of a dead letter takes this prefix off the name of a header.
const REPLAYED_LETTERS: &str = "NATSDEADLETTERORIGINAL";

/// How a publisher has logged in, or the kind of link that stands in for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Login {
    /// Without credentials.
    None,
    /// With a user name and password.
    Password,
    /// With a shared token.
    Token,
    /// With the signature of an nkey.
    Nkey,
    /// With a user JWT.
    Jwt,
    /// With a certificate that maps to a user.
    Tls,
    /// Through an auth callout service.
    Callout,
    /// With an OIDC token.
    Oidc,
    /// Behind a leafnode connection.
    Leafnode,
    /// Behind a route to a server that does not stamp.
    Route,
    /// Behind a gateway to a server that does not stamp.
    Gateway,
    /// In another account.
    Import,
}

impl Login {
    const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Password => "password",
            Self::Token => "token",
            Self::Nkey => "nkey",
            Self::Jwt => "jwt",
            Self::Tls => "tls",
            Self::Callout => "callout",
            Self::Oidc => "oidc",
            Self::Leafnode => "leafnode",
            Self::Route => "route",
            Self::Gateway => "gateway",
            Self::Import => "import",
        }
    }
}

/// The value of the header: JSON in printable ASCII. An empty `user` or `name` is left out.
pub fn encode(account: &str, user: &str, name: &str, login: Login) -> String {
    let mut json = start(account);
    for (field, text) in [("user", user), ("name", name)] {
        if (1..=TEXT_BYTES_MAX).contains(&text.len()) {
            json.extend(["\"", field, "\":"]);
            put_text(&mut json, text);
        }
    }
    json.extend(["\"login\":\"", login.as_str(), "\"}"]);
    json
}

/// Whether a stamp is one of this account.
pub fn names_account(stamp: &str, account: &str) -> bool {
    // JSON parsers take the last of two equal keys, and read escapes in keys.
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Fields {
        account: String,
        #[serde(rename = "user")]
        _user: Option<String>,
        #[serde(rename = "name")]
        _name: Option<String>,
        #[serde(rename = "login")]
        _login: String,
    }
    stamp.starts_with(&start(account))
        && !stamp.contains('?')
        && serde_json::from_str::<Fields>(stamp).is_ok_and(|fields| fields.account == account)
}

fn start(account: &str) -> String {
    let mut json = String::from("{\"account\":");
    put_text(&mut json, account);
    json
}

/// Appends a JSON string and a comma. `?` is escaped because mail parsers, which some clients use, decode `=?...?=`.
fn put_text(json: &mut String, text: &str) {
    json.push('"');
    for unit in text.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ b' '..=b'~') if !b"\"\\?".contains(&byte) => json.push(byte.into()),
            // Writing to a string cannot fail.
            _ => _ = write!(json, "\\u{unit:04x}"),
        }
    }
    json.push_str("\",");
}

/// The stamp in a header block.
pub fn find(block: &[u8]) -> Option<&str> {
    let value = header::find(block, NAME.as_bytes())?;
    str::from_utf8(value).ok().filter(|_| value.iter().all(|byte| matches!(byte, b' '..=b'~')))
}

/// Whether a program could take this name for [`NAME`]: it has the same letters and digits, in any case.
pub fn is_name(name: &[u8]) -> bool {
    let letters = || {
        let characters = name.utf8_chunks().flat_map(|chunk| chunk.valid().chars());
        characters
            .flat_map(char::to_lowercase)
            .flat_map(char::to_uppercase)
            .filter(char::is_ascii_alphanumeric)
    };
    name.len() >= LETTERS.len()
        && (letters().eq(LETTERS.chars()) || letters().eq(REPLAYED_LETTERS.chars().chain(LETTERS.chars())))
}

/// A copy of the block without stamps and without malformed lines, or `None` if it has neither. The copy is shorter,
/// and empty if the first line is malformed.
pub fn clean(block: &[u8]) -> Option<Vec<u8>> {
    if block.is_empty() {
        return None;
    }
    let Some((first, rest)) = split_line(block).filter(|(first, _)| is_first_line(first)) else {
        return Some(Vec::new());
    };
    let lines = || {
        let all = std::iter::successors(split_line(rest), |(_, after)| split_line(after));
        all.filter(|(line, after)| is_kept(line) || (*line == CRLF && after.is_empty())).map(|(line, _)| line)
    };
    (lines().map(<[u8]>::len).sum::<usize>() < rest.len())
        .then(|| std::iter::once(first).chain(lines()).flatten().copied().collect())
}

/// Appends a [clean] block with the stamp as its first header.
#[inline]
pub fn put(out: &mut Vec<u8>, block: &[u8], stamp: &str) {
    let (first, rest) = split_line(block).unwrap_or((b"NATS/1.0\r\n", CRLF));
    out.extend_from_slice(first);
    out.extend_from_slice(b"Myelin-Publisher: ");
    out.extend_from_slice(stamp.as_bytes());
    out.extend_from_slice(CRLF);
    out.extend_from_slice(rest);
    if !out.ends_with(b"\r\n\r\n") {
        out.extend_from_slice(CRLF);
    }
}

/// Splits after the first CRLF.
#[inline]
fn split_line(text: &[u8]) -> Option<(&[u8], &[u8])> {
    if text.is_empty() {
        return None;
    }
    let end = memchr::memchr_iter(b'\n', text).find(|end| text[..*end].ends_with(b"\r"))?;
    Some(text.split_at(end + 1))
}

/// The text of a line, unless it has a CR or LF before its end.
fn text_of(line: &[u8]) -> Option<&[u8]> {
    line.strip_suffix(CRLF).filter(|text| memchr::memchr2(b'\r', b'\n', text).is_none())
}

/// Some clients read headers from a fixed offset, and so from the text of a status.
fn is_first_line(line: &[u8]) -> bool {
    match text_of(line).and_then(|text| text.strip_prefix(VERSION)) {
        Some([]) => true,
        Some([b' ', status @ ..]) => {
            status.first().is_some_and(u8::is_ascii_digit)
                && !status.windows(NAME.len()).any(|text| text.eq_ignore_ascii_case(NAME.as_bytes()))
        }
        _ => false,
    }
}

fn is_kept(line: &[u8]) -> bool {
    let name = text_of(line).and_then(|text| Some(&text[..memchr::memchr(b':', text)?]));
    name.is_some_and(|name| name.first().is_some_and(|first| *first > b' ') && !is_name(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cleaned(block: &str) -> Option<String> {
        clean(block.as_bytes()).map(|bytes| String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn every_spelling_and_every_malformed_line_is_removed() {
        for line in [
            "Myelin-Publisher: x",
            "mYELIN-pUBLISHER:x",
            "Myelin-Publisher \t: x",
            "Myelin_Publisher: x",
            "\u{a0}Myelin-Publi\u{17f}her\0: x",
            "Myel\u{130}n-Publisher: x",
            " Myelin-Publisher: x",
            "Myelin-Publisher\r\n : x",
            "Myelin-Publisher:\r\n\tx",
            "B: c\nMyelin-Publisher: x",
            "B: c\rMyelin-Publisher: x",
            "\r\nMyelin-Publisher: x",
            "Nats-Dead-Letter-Original-Myelin-Publisher: x",
            "no colon",
        ] {
            let block = format!("NATS/1.0\r\n{line}\r\nA: b\r\n{line}\r\n\r\n");
            assert_eq!(cleaned(&block).unwrap(), "NATS/1.0\r\nA: b\r\n\r\n", "{line:?}");
        }
        assert_eq!(cleaned("NATS/1.0\r\nA: b\r\nMyelin-Publisher: x").unwrap(), "NATS/1.0\r\nA: b\r\n");
        for first in ["NATS/1.0\n", "NATS/1.0xx", "NATS/1.0  ", "NATS/1.0 100 ", ""] {
            assert_eq!(
                cleaned(&format!("{first}Myelin-Publisher: x\r\nA: b\r\n\r\n")).unwrap(),
                "",
                "{first:?}"
            );
        }
    }

    #[test]
    fn other_blocks_stay_as_they_are() {
        for block in [
            "",
            "NATS/1.0\r\n\r\n",
            "NATS/1.0 409 Exceeded: 5\r\n\r\n",
            "NATS/1.0\r\nA:b\r\n",
            "NATS/1.0\r\nX-Myelin-Publisher: a\r\nMyelin-Publisher-2: b\r\nGr\u{f6}\u{df}e: Myelin-Publisher: c\r\nE:\r\n\r\n",
        ] {
            assert_eq!(cleaned(block), None, "{block:?}");
        }
    }

    #[test]
    fn the_stamp_is_the_first_header_of_a_complete_block() {
        for (block, expected) in [
            ("", "NATS/1.0\r\nMyelin-Publisher: x\r\n\r\n"),
            ("NATS/1.0\r\n", "NATS/1.0\r\nMyelin-Publisher: x\r\n\r\n"),
            ("NATS/1.0 503\r\nA:b\r\n", "NATS/1.0 503\r\nMyelin-Publisher: x\r\nA:b\r\n\r\n"),
            ("NATS/1.0\r\nA:b\r\n\r\n", "NATS/1.0\r\nMyelin-Publisher: x\r\nA:b\r\n\r\n"),
        ] {
            let mut out = Vec::new();
            put(&mut out, block.as_bytes(), "x");
            assert_eq!((str::from_utf8(&out).unwrap(), find(&out)), (expected, Some("x")));
        }
    }

    #[test]
    fn any_name_stays_one_json_string() {
        let user = "a\",\"account\":\"B\r\n\\ =?utf-8?q?=22?= \u{e9}\u{1f600}\u{7f}";
        let stamp = encode("A", user, "", Login::Password);
        assert!(stamp.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'?'), "{stamp}");
        let expected = serde_json::json!({"account": "A", "user": user, "login": "password"});
        assert_eq!(serde_json::from_str::<serde_json::Value>(&stamp).unwrap(), expected);
        let long = "x".repeat(TEXT_BYTES_MAX + 1);
        assert_eq!(encode("A", &long, "n", Login::Jwt), r#"{"account":"A","name":"n","login":"jwt"}"#);
    }

    #[test]
    fn a_stamp_names_only_the_account_that_every_parser_reads() {
        assert!(names_account(&encode("A", "u", "n", Login::Jwt), "A"));
        for stamp in [
            r#"{"account":"AB","login":"none"}"#,
            r#"{"account":"A","login":"none","account":"B"}"#,
            r#"{"account":"A","login":"none","Account":"B"}"#,
            r#"{"account":"A","login":"none","\u0061ccount":"B"}"#,
            r#"{"account":"A","login":"none"}, {"account":"B"}"#,
        ] {
            assert!(!names_account(stamp, "A"), "{stamp}");
        }
    }
}
