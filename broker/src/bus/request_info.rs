//! The `Nats-Request-Info` header, which identifies the requester to an imported service.
//!
//! A header or MQTT user property of that name set by the client or leafnode is removed, in any letter case.

use std::borrow::Cow;

use api::event::ClientInfo;
use protocol::mqtt::headers::remove_user_property;

use super::Message;

/// Name of the header.
pub(super) const NAME: &[u8] = b"Nats-Request-Info";
/// First line of a header block.
const VERSION: &[u8] = b"NATS/1.0\r\n";

/// The payload with the header, and the new length of its header block.
pub(super) fn set(message: &Message<'_>, info: &ClientInfo) -> (Vec<u8>, usize) {
    let (block, body) = message.payload.split_at(message.header_len);
    // Texts of a client and numbers are always JSON.
    let json = serde_json::to_string(info).unwrap_or_default();
    let kept = without(block);
    let mut payload = Vec::with_capacity(kept.len() + NAME.len() + json.len() + 6 + body.len());
    payload.extend_from_slice(&kept);
    payload.extend_from_slice(NAME);
    payload.extend_from_slice(b": ");
    payload.extend_from_slice(json.as_bytes());
    payload.extend_from_slice(b"\r\n\r\n");
    remove_user_property(&mut payload, NAME);
    let header_len = payload.len();
    payload.extend_from_slice(body);
    (payload, header_len)
}

/// The lines of a block, without its end and without any header of this name.
fn without(block: &[u8]) -> Cow<'_, [u8]> {
    let block = block.strip_suffix(b"\r\n").unwrap_or(block);
    if block.is_empty() {
        return Cow::Borrowed(VERSION);
    }
    let is_kept = |line: &&[u8]| {
        let Some((name, rest)) = line.split_at_checked(NAME.len()) else { return true };
        !(name.eq_ignore_ascii_case(NAME) && rest.trim_ascii_start().starts_with(b":"))
    };
    let lines = || block.split_inclusive(|byte| *byte == b'\n');
    if lines().all(|line| is_kept(&line)) {
        return Cow::Borrowed(block);
    }
    Cow::Owned(lines().filter(is_kept).flatten().copied().collect())
}

/// Parses the header, if the message has it.
pub(super) fn get(message: &Message<'_>) -> Option<ClientInfo> {
    let mut lines = message.payload[..message.header_len].rsplit(|byte| *byte == b'\n');
    serde_json::from_slice(lines.find_map(|line| line.strip_prefix(NAME)?.strip_prefix(b":"))?).ok()
}

/// Whether the header's name occurs anywhere in the header block, even a malformed one.
pub(super) fn is_present(message: &Message<'_>) -> bool {
    message.payload[..message.header_len].windows(NAME.len()).any(|window| window == NAME)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set_on(block: &str, body: &str) -> (String, usize) {
        let payload = format!("{block}{body}");
        let message =
            Message { subject: b"s", reply: None, header_len: block.len(), payload: payload.as_bytes() };
        let info = ClientInfo { account: "A".into(), ..ClientInfo::default() };
        let (payload, header_len) = set(&message, &info);
        (String::from_utf8(payload).unwrap(), header_len)
    }

    #[test]
    fn the_header_comes_last_and_the_body_stays() {
        let own = "Nats-Request-Info: {\"acc\":\"A\"}\r\n\r\n";
        assert_eq!(set_on("", "body"), (format!("NATS/1.0\r\n{own}body"), 10 + own.len()));
        let block = "NATS/1.0 100 x\r\nA: b\r\n\r\n";
        let expected = format!("NATS/1.0 100 x\r\nA: b\r\n{own}body");
        assert_eq!(set_on(block, "body"), (expected, block.len() - 2 + own.len()));
    }

    #[test]
    fn forged_headers_are_taken_out_in_every_spelling() {
        let block = "NATS/1.0\r\nnats-request-info: x\r\nA: b\r\nNats-Request-Info:y\r\nNATS-REQUEST-INFO : z\r\n\
                     X-Nats-Request-Info: kept\r\nNats-Request-Info-X: kept\r\n\r\n";
        let (payload, _) = set_on(block, "");
        let expected = "NATS/1.0\r\nA: b\r\nX-Nats-Request-Info: kept\r\nNats-Request-Info-X: kept\r\n\
                        Nats-Request-Info: {\"acc\":\"A\"}\r\n\r\n";
        assert_eq!(payload, expected);
    }
}
