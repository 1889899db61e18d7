//! JetStream deliveries on routes.
//!
//! A stored message is routed by its consumer's inbox. The subject it was stored under travels in the reply,
//! as `<ack subject>@<stored subject>`.

/// Prefix of JetStream acknowledgement subjects.
pub const PREFIX: &[u8] = b"$JS.ACK.";

/// Dots in the shortest acknowledgement subject. All names, which may contain `@`, precede the last of them.
const DOTS_MIN: usize = 8;

/// Splits a reply into the acknowledgement subject and the stored subject, if it carries both.
#[inline]
pub fn split(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    if !reply.starts_with(PREFIX) {
        return None;
    }
    let after_names = memchr::memchr_iter(b'.', reply).nth(DOTS_MIN - 1)?;
    let at = after_names + memchr::memchr(b'@', &reply[after_names..])?;
    (at + 1 < reply.len()).then(|| (&reply[..at], &reply[at + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_subjects_may_contain_the_separator() {
        for ack in ["$JS.ACK.S.C.1.2.3.4.5", "$JS.ACK.S@1.@C.1.2.3.4.5", "$JS.ACK.d@.hash.S@.C@.1.2.3.4.5"] {
            assert_eq!(split(ack.as_bytes()), None);
            assert_eq!(split(format!("{ack}@").as_bytes()), None);
            for subject in ["orders.new", "@", "mail.a@b.c@d"] {
                assert_eq!(
                    split(format!("{ack}@{subject}").as_bytes()),
                    Some((ack.as_bytes(), subject.as_bytes()))
                );
            }
        }
        assert_eq!(split(b"a.b.c.d.e.f.g.h.i@j"), None);
    }
}
