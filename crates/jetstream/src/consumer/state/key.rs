//! The ordering key or fairness key of a message.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};

use api::jetstream::consumer::OrderingKey;
use codec::header;

/// The hash of a key. A collision only makes two keys wait for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(crate) struct Key(u64);

impl Key {
    /// The key of all jobs, if the consumer has none of this kind.
    pub(crate) const NONE: Self = Self(0);

    /// The fairness key with this [name](name_of).
    pub(crate) fn of_name(name: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(name);
        Self(hasher.finish())
    }
}

/// A job's ordering key and fairness key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Keys {
    pub(crate) lane: Key,
    pub(crate) share: Key,
}

/// The text of a key that is taken from the subject.
pub(crate) fn name_of<'a>(form: &OrderingKey, subject: &'a [u8]) -> Cow<'a, [u8]> {
    let token = |position: &u8| subject.split(|byte| *byte == b'.').nth(usize::from(*position) - 1);
    let OrderingKey::Tokens(positions) = form else { return subject.into() };
    let name = match &positions[..] {
        [position] => token(position).map(Cow::from),
        _ => positions.iter().map(token).collect::<Option<Vec<_>>>().map(|tokens| tokens.join(&b'.').into()),
    };
    name.unwrap_or_else(|| subject.into())
}

pub(crate) fn key_of(ordering: &OrderingKey, subject: &[u8], header_block: &[u8]) -> Key {
    let mut hasher = DefaultHasher::new();
    let token = |position: &u8| subject.split(|byte| *byte == b'.').nth(usize::from(*position) - 1);
    match ordering {
        OrderingKey::Tokens(positions) if positions.iter().all(|position| token(position).is_some()) => {
            positions.iter().filter_map(token).for_each(|token| token.hash(&mut hasher));
        }
        OrderingKey::Header(name) => {
            header::find(header_block, name.as_bytes()).unwrap_or(subject).hash(&mut hasher);
        }
        OrderingKey::Subject | OrderingKey::Tokens(_) => subject.hash(&mut hasher),
    }
    Key(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_without_the_tokens_or_the_header_is_keyed_by_its_subject() {
        let key = |ordering: &str, subject: &str, value: &str| {
            let block =
                if value.is_empty() { String::new() } else { format!("NATS/1.0\r\nId: {value}\r\n\r\n") };
            key_of(&ordering.parse().unwrap(), subject.as_bytes(), block.as_bytes())
        };
        assert_eq!(key("tokens:2", "a.7.new", ""), key("tokens:2", "b.7", ""));
        assert_ne!(key("tokens:1,2", "ab.c", ""), key("tokens:1,2", "a.bc", ""));
        assert_eq!(key("tokens:1,3", "a.7", ""), key("subject", "a.7", ""));
        assert_eq!(key("header:Id", "a", "7"), key("header:Id", "b", "7"));
        assert_ne!(key("header:Id", "a", "7"), key("header:Id", "a", "8"));
        assert_eq!(key("header:id", "a", "7"), key("subject", "a", ""));
    }
}
