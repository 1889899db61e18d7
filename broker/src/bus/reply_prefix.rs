//! The prefix `_GR_.<cluster hash>.<server hash>.` of [routed replies](super::routed_replies).

use routing::leaf_permission::ROUTED_REPLY_PREFIX as START;

const HASH_LEN: usize = 6;

/// The short form of a cluster name or server ID.
pub(super) type Hash = [u8; HASH_LEN];
/// `_GR_.<cluster hash>.<server hash>.`
pub(super) type Prefix = [u8; START.len() + 2 * (HASH_LEN + 1)];

/// Hashes a name as nats-server does.
pub(super) fn hash(name: &str) -> Hash {
    let short = jetstream::source::short_hash(name);
    std::array::from_fn(|index| short.as_bytes()[index])
}

/// Takes the prefix off a subject, if it has one.
#[inline]
pub(super) fn split(subject: &[u8]) -> (Option<&Prefix>, &[u8]) {
    match subject.split_first_chunk() {
        Some((prefix, rest)) if subject.starts_with(START) && !rest.is_empty() => (Some(prefix), rest),
        _ => (None, subject),
    }
}

pub(super) fn cluster_hash(prefix: &Prefix) -> &[u8] {
    &prefix[START.len()..][..HASH_LEN]
}

pub(super) fn server_hash(prefix: &Prefix) -> &[u8] {
    &prefix[START.len() + HASH_LEN + 1..][..HASH_LEN]
}
