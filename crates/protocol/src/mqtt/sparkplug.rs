//! The duties of a Sparkplug B aware server: birth certificates and death timestamps.

use codec::Put;

/// The subject prefix of stored birth messages, `$sparkplug/certificates/`.
pub const CERTIFICATES: &[u8] = b"$sparkplug.certificates.";
/// The subject prefix of the namespace `spBv1.0/`.
const NAMESPACE: &[u8] = b"spBv1//0.";
/// The protobuf key of `timestamp`: field 1, a varint.
const TIMESTAMP_KEY: u64 = 1 << 3;

/// A message that the server treats specially.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// NBIRTH or DBIRTH.
    Birth,
    /// The copy of a birth message under [`CERTIFICATES`].
    Certificate,
    /// NDEATH or DDEATH.
    Death,
}

/// Classifies a message by its subject.
#[inline]
pub fn kind(subject: &[u8]) -> Option<Kind> {
    match subject.strip_prefix(CERTIFICATES) {
        Some(original) => {
            (in_namespace(original.strip_prefix(NAMESPACE)?)? == Kind::Birth).then_some(Kind::Certificate)
        }
        None => in_namespace(subject.strip_prefix(NAMESPACE)?),
    }
}

/// `rest` is the group, the message type, the edge node and perhaps a device.
fn in_namespace(rest: &[u8]) -> Option<Kind> {
    let mut tokens = rest.split(|byte| *byte == b'.').skip(1);
    let kind = match tokens.next()? {
        b"NBIRTH" | b"DBIRTH" => Kind::Birth,
        b"NDEATH" | b"DDEATH" => Kind::Death,
        _ => return None,
    };
    matches!(tokens.count(), 1 | 2).then_some(kind)
}

/// The payload with its timestamp replaced or added. `None` if it is not protobuf.
pub fn with_timestamp(payload: &[u8], unix_millis: u64) -> Option<Vec<u8>> {
    let mut rest = payload;
    let before = loop {
        let offset = payload.len() - rest.len();
        if rest.is_empty() || skip_field(&mut rest)? == TIMESTAMP_KEY {
            break &payload[..offset];
        }
    };
    let mut out = before.to_vec();
    out.put_varint(TIMESTAMP_KEY);
    out.put_varint(unix_millis);
    out.extend_from_slice(rest);
    Some(out)
}

/// Advances over one field and returns its key.
fn skip_field(rest: &mut &[u8]) -> Option<u64> {
    let key = read_varint(rest).filter(|key| key >> 3 != 0)?;
    let size = match key & 7 {
        0 => read_varint(rest).map(|_| 0)?,
        1 => 8,
        2 => usize::try_from(read_varint(rest)?).ok()?,
        5 => 4,
        _ => return None,
    };
    *rest = rest.get(size..)?;
    Some(key)
}

fn read_varint(rest: &mut &[u8]) -> Option<u64> {
    let last = rest.iter().take(10).position(|byte| byte & 0x80 == 0)?;
    let (digits, after) = rest.split_at(last + 1);
    *rest = after;
    Some(digits.iter().rev().fold(0, |value, digit| value << 7 | u64::from(digit & 0x7f)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_births_and_deaths_of_nodes_and_devices_are_special() {
        for (subject, expected) in [
            ("spBv1//0.g.NBIRTH.n", Some(Kind::Birth)),
            ("spBv1//0.g.DDEATH.n.d", Some(Kind::Death)),
            ("$sparkplug.certificates.spBv1//0.g.DBIRTH.n.d", Some(Kind::Certificate)),
            ("$sparkplug.certificates.spBv1//0.g.NDEATH.n", None),
            ("spBv1//0.g.NDATA.n", None),
            ("spBv1//0.g.NBIRTH", None),
            ("spBv1//0.g.NBIRTH.n.d.x", None),
        ] {
            assert_eq!(kind(subject.as_bytes()), expected, "{subject}");
        }
    }

    #[test]
    fn the_timestamp_is_replaced_or_added() {
        let replaced = with_timestamp(b"\x12\x02\x08\x01\x08\xff\x01\x18\x05", 300).unwrap();
        assert_eq!(replaced, b"\x12\x02\x08\x01\x08\xac\x02\x18\x05");
        assert_eq!(with_timestamp(b"\x18\x05", 1).unwrap(), b"\x18\x05\x08\x01");
        assert_eq!(with_timestamp(b"\x12\x09ab", 1), None);
    }
}
