//! Decides which streams store a message that a client has published.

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
    let is_birth = sparkplug::kind(publication.subject) == Some(Kind::Birth);
    let certificate = is_birth.then(|| [sparkplug::CERTIFICATES, publication.subject].concat());
    // Sparkplug forbids RETAIN on a birth message, so such a message is neither retained nor certified.
    let retained = match (&certificate, publication.retain) {
        (None, true) => publication,
        (Some(subject), false) => Publication { subject, retain: true, ..publication },
        (None, false) | (Some(_), true) => return false,
    };
    let purpose = if retained.payload.is_empty() { Purpose::ClearRetained } else { Purpose::Store };
    entry.write(purpose, retained.retained(stamp));
    if is_birth && !retained.payload.is_empty() {
        entry.deliveries.push(Owned::new(&[retained.subject], b"", retained.payload));
    }
    true
}
