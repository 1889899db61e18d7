//! Decides which streams store a message that a client has published.

use std::borrow::Cow;

use protocol::mqtt::Qos;
use protocol::mqtt::sparkplug::{self, Kind};

use super::message::{Owned, Publication, Stamp};
use super::pipeline::{Entry, Purpose};

/// Adds the writes of a message to `entry`. Returns whether its live copy must wait for them: storing first means that
/// a new subscriber gets a retained message from the stream if not directly.
pub(super) fn add_writes(publication: Publication<'_>, stamp: &Stamp<'_>, entry: &mut Entry) -> bool {
    if publication.qos != Qos::AtMostOnce {
        entry.write(Purpose::Store, publication.stored(stamp));
    }
    let Some(subject) = &retained_subject(publication) else { return false };
    let purpose = if publication.payload.is_empty() { Purpose::ClearRetained } else { Purpose::Store };
    entry.write(purpose, Publication { subject, retain: true, ..publication }.retained(stamp));
    let is_certificate = !publication.retain;
    if is_certificate && !publication.payload.is_empty() {
        entry.deliveries.push(Owned::new(&[subject], b"", publication.payload));
    }
    true
}

/// The subject under which a message is retained: its own, or that of a Sparkplug birth certificate.
pub(super) fn retained_subject(publication: Publication<'_>) -> Option<Cow<'_, [u8]>> {
    let is_birth = sparkplug::kind(publication.subject) == Some(Kind::Birth);
    // Sparkplug forbids RETAIN on a birth message, so such a message is neither retained nor certified.
    match (is_birth, publication.retain) {
        (false, true) => Some(publication.subject.into()),
        (true, false) => Some([sparkplug::CERTIFICATES, publication.subject].concat().into()),
        (false, false) | (true, true) => None,
    }
}
