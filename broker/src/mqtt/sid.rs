//! The IDs of a session's subscriptions. A filter has one for its subject and, if it ends in `/#`, one for the parent.

use std::collections::BTreeMap;

use protocol::mqtt::topic;

/// The end of the SID for the parent of a filter that ends in `/#`.
const PARENT_SUFFIX: &str = " fwc";

/// The SID and the subject of each subscription that a filter needs.
pub(super) fn sids(subject: &str) -> impl Iterator<Item = (String, &str)> {
    let parent = topic::parent(subject).map(|parent| (format!("{parent}{PARENT_SUFFIX}"), parent));
    parent.into_iter().chain([(subject.to_owned(), subject)])
}

/// The subject of the subscription with this SID.
pub(super) fn subject_of(sid: &str) -> &str {
    sid.strip_suffix(PARENT_SUFFIX).unwrap_or(sid)
}

/// Looks a subscription up in a map by the subjects of filters.
pub(super) fn by_sid<T: Copy>(filters: &BTreeMap<String, T>, sid: &str) -> Option<T> {
    match sid.strip_suffix(PARENT_SUFFIX) {
        _ if filters.is_empty() => None,
        Some(parent) => filters.get(&format!("{parent}.>")).copied(),
        None => filters.get(sid).copied(),
    }
}
