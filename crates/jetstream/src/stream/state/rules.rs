//! Values derived from a stream's configuration, in the form that each publish needs.

use std::time::Duration;

use api::jetstream::staging;
use api::jetstream::stream::{Compression, Republish, Storage, StreamConfig};
use bytes::Bytes;
use subject::Transform;

/// Bytes that a file store counts per message in addition to its contents.
const FILE_OVERHEAD: u64 = 30;
/// Additional bytes for a message with headers.
const FILE_HEADERS_OVERHEAD: u64 = 4;
/// Bytes that a memory store counts per message in addition to its contents.
const MEMORY_OVERHEAD: u64 = 16;

/// They are rebuilt from the configuration, and never stored.
#[derive(Debug)]
pub(crate) struct Rules {
    /// Rewrites the subjects of incoming messages.
    transform: Option<Transform>,
    /// Maps a stored subject to the subject of its republished copy.
    pub(crate) republish: Option<Transform>,
    pub(crate) republish_headers_only: bool,
    /// Most bytes of headers and body.
    pub(crate) message_size_max: usize,
    /// Shorter TTLs are raised to this.
    pub(crate) ttl_min: Option<Duration>,
    /// The TTL of delete markers.
    pub(crate) marker_ttl: Option<Duration>,
    pub(crate) max_age: Option<Duration>,
    /// Only imports change the stream.
    pub(crate) is_staged: bool,
    storage: Storage,
}

impl Rules {
    pub(crate) fn new(config: &StreamConfig) -> Self {
        let transform = config.subject_transform.as_ref();
        let transform = transform
            .and_then(|pair| Transform::new(pair.source.as_bytes(), pair.destination.as_bytes()).ok());
        let positive = |duration: Duration| Some(duration).filter(|duration| !duration.is_zero());
        let marker_ttl = positive(config.subject_delete_marker_ttl.duration());
        let is_staged = staging::is_staged(config);
        Self {
            is_staged,
            transform,
            republish: config.republish.as_ref().filter(|_| !is_staged).and_then(republish),
            republish_headers_only: config.republish.as_ref().is_some_and(|republish| republish.headers_only),
            message_size_max: usize::try_from(config.max_msg_size)
                .ok()
                .filter(|max| *max > 0)
                .unwrap_or(usize::MAX),
            ttl_min: marker_ttl.filter(|_| config.max_msgs_per_subject != 1),
            marker_ttl,
            max_age: positive(config.max_age.duration()),
            storage: config.storage,
        }
    }

    /// The subject under which a message is stored, if the transform changes it.
    #[inline]
    pub(crate) fn transformed(&self, published: &[u8]) -> Option<Bytes> {
        self.transform.as_ref()?.apply(published).map(Bytes::from)
    }

    /// The size of a message as the store and the API count it.
    #[inline]
    pub(crate) fn stored_size(&self, subject: &[u8], headers: &[u8], payload: &[u8]) -> u64 {
        let bytes = (subject.len() + headers.len() + payload.len()) as u64;
        match self.storage {
            Storage::Memory => MEMORY_OVERHEAD + bytes,
            Storage::File if headers.is_empty() => FILE_OVERHEAD + bytes,
            Storage::File => FILE_OVERHEAD + FILE_HEADERS_OVERHEAD + bytes,
        }
    }
}

fn republish(republish: &Republish) -> Option<Transform> {
    let source = if republish.source.is_empty() { ">" } else { &republish.source };
    Transform::new(source.as_bytes(), republish.destination.as_bytes()).ok()
}

/// The store's compression for this configuration.
pub(crate) fn compression(config: &StreamConfig) -> store::stream::Compression {
    match config.compression {
        Compression::None => store::stream::Compression::None,
        Compression::S2 => store::stream::Compression::S2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_sizes_match_the_api() {
        let mut rules = Rules::new(&StreamConfig::default());
        assert_eq!(rules.stored_size(b"a.1", b"", b"x"), 34);
        assert_eq!(rules.stored_size(b"a.1", b"hh", b"x"), 40);
        rules.storage = Storage::Memory;
        assert_eq!(rules.stored_size(b"a.1", b"hh", b"x"), 22);
    }
}
