//! Rewrites the messages of a key-value bucket or an object store for a copy with another name.

use api::jetstream::stream::StreamConfig;
use bytes::Bytes;
use jetstream::snapshot::Entry;
use serde_json::Value;

use crate::segment::{self, Writer};

/// The first tokens of the subjects. The second one is the bucket's name.
const KEYS: &str = "$KV";
const OBJECTS: &str = "$O";

pub(crate) struct BucketRename {
    kind: &'static str,
    /// A mirror may store the subjects of any bucket, so its first message decides.
    from: Option<Vec<u8>>,
    to: String,
}

impl BucketRename {
    /// `None` unless both streams are named like buckets of the same kind.
    pub(crate) fn new(original: &StreamConfig, copy: &str) -> Option<Self> {
        [("KV_", KEYS), ("OBJ_", OBJECTS)].into_iter().find_map(|(prefix, kind)| {
            let (from, to) = (original.name.strip_prefix(prefix)?, copy.strip_prefix(prefix)?);
            let from = original.mirror.is_none().then(|| from.into());
            (!to.is_empty()).then(|| Self { kind, from, to: to.to_owned() })
        })
    }

    /// The filter for all subjects of the copy.
    pub(crate) fn subjects(&self) -> String {
        format!("{}.{}.>", self.kind, self.to)
    }

    /// The most bytes that a message gains. An object's metadata can hold the name twice more.
    pub(crate) fn growth_max(&self) -> usize {
        let names = if self.kind == OBJECTS { 3 } else { 1 };
        names * self.to.len().saturating_sub(self.from.as_ref().map_or(0, Vec::len))
    }

    /// Rewrites a segment.
    pub(crate) fn apply(&mut self, frames: &[u8]) -> Result<Vec<u8>, String> {
        let mut writer = Writer::default();
        segment::unpack(frames, |entry| writer.put_entry(&self.message(&entry).unwrap_or(entry)))?;
        Ok(writer.finish())
    }

    /// `None` if the message does not belong to the bucket.
    fn message(&mut self, entry: &Entry) -> Option<Entry> {
        let mut parts = entry.name.splitn(3, |byte| *byte == b'.');
        let (kind, bucket, rest) = (parts.next()?, parts.next()?, parts.next()?);
        if kind != self.kind.as_bytes() || self.from.get_or_insert_with(|| bucket.to_vec()) != bucket {
            return None;
        }
        let mut renamed =
            Entry { name: [kind, self.to.as_bytes(), rest].join(&b'.').into(), ..entry.clone() };
        if self.kind == OBJECTS
            && rest.starts_with(b"M.")
            && let Some(metadata) = self.metadata(&entry.payload)
        {
            renamed.payload = metadata;
        }
        Some(renamed)
    }

    /// Clients send a deletion to the store that the metadata names. Links within the store follow the copy too.
    fn metadata(&self, json: &[u8]) -> Option<Bytes> {
        let mut metadata: Value = serde_json::from_slice(json).ok()?;
        let original = std::mem::replace(metadata.get_mut("bucket")?, self.to.as_str().into());
        if let Some(linked) =
            metadata.pointer_mut("/options/link/bucket").filter(|linked| **linked == original)
        {
            *linked = self.to.as_str().into();
        }
        Some(metadata.to_string().into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_metadata_and_links_of_the_store_itself_change() {
        let original = StreamConfig { name: "OBJ_a".into(), ..StreamConfig::default() };
        let mut rename = BucketRename::new(&original, "OBJ_b").unwrap();
        let link = |own: &str, linked: &str| json!({"bucket": own, "options": {"link": {"bucket": linked}}});
        let entry = |subject: &'static str, payload: Value| Entry {
            name: subject.into(),
            payload: payload.to_string().into(),
            ..Entry::default()
        };
        for (before, after) in [
            (entry("$O.a.M.x", link("a", "a")), Some(entry("$O.b.M.x", link("b", "b")))),
            (entry("$O.a.M.x", link("a", "c")), Some(entry("$O.b.M.x", link("b", "c")))),
            (entry("$O.a.M.x", json!(7)), Some(entry("$O.b.M.x", json!(7)))),
            (entry("$O.a.C.x", link("a", "a")), Some(entry("$O.b.C.x", link("a", "a")))),
            (entry("$O.c.M.x", link("c", "a")), None),
        ] {
            assert_eq!(rename.message(&before), after);
        }
    }
}
