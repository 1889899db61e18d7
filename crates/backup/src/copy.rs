//! Turns a restore point into a copy: a stream of another name that only holds the messages.

use api::duration::Nanos;
use api::jetstream::stream::{Retention, StreamConfig, unsealed};
use jetstream::snapshot::Entry;

use crate::manifest::Manifest;
use crate::segment::{self, Writer};

/// The prefixes of the stream names and subjects of key-value buckets and object stores.
const BUCKET_KINDS: [(&str, &str); 2] = [("KV_", "$KV"), ("OBJ_", "$O")];

/// The subject prefixes of a bucket and its copy. Clients derive them from the bucket's name.
pub(crate) struct BucketRename {
    from: String,
    to: String,
}

impl BucketRename {
    /// `None` unless both streams are named like buckets of the same kind.
    fn new(original: &StreamConfig, copy: &str) -> Option<Self> {
        // A mirror keeps the subjects of its origin, unless it transforms them.
        let origin = original.mirror.as_ref().filter(|mirror| mirror.subject_transforms.is_empty());
        let original = origin.map_or(&original.name, |origin| &origin.name);
        BUCKET_KINDS.iter().find_map(|(kind, token)| {
            let prefix = |stream: &str| {
                stream
                    .strip_prefix(kind)
                    .filter(|name| !name.is_empty())
                    .map(|name| format!("{token}.{name}."))
            };
            Some(Self { from: prefix(original)?, to: prefix(copy)? })
        })
    }

    /// Rewrites the subjects in a segment.
    pub(crate) fn apply(&self, frames: &[u8]) -> Result<Vec<u8>, String> {
        let mut writer = Writer::default();
        segment::unpack(frames, |entry| match entry.name.strip_prefix(self.from.as_bytes()) {
            Some(key) => {
                writer.put_entry(&Entry { name: [self.to.as_bytes(), key].concat().into(), ..entry })
            }
            None => writer.put_entry(&entry),
        })?;
        Ok(writer.finish())
    }
}

/// Removes the consumers, and the settings by which messages would arrive, expire or be sent on.
pub(crate) fn convert(manifest: &mut Manifest, name: &str) -> Option<BucketRename> {
    let rename = BucketRename::new(&manifest.config, name);
    let growth = rename.as_ref().map_or(0, |rename| rename.to.len().saturating_sub(rename.from.len()));
    manifest.state.bytes =
        manifest.state.bytes.saturating_add(manifest.state.messages.saturating_mul(growth as u64));
    raise_limits(manifest);
    manifest.consumers.clear();
    manifest.state.consumer_count = 0;
    // A stream without subjects listens on its name, which could be an application's subject.
    let subject =
        rename.as_ref().map_or_else(|| format!("_MYELIN.COPY.{name}"), |rename| format!("{}>", rename.to));
    manifest.config = StreamConfig {
        name: name.to_owned(),
        subjects: vec![subject],
        retention: Retention::Limits,
        max_age: Nanos::ZERO,
        mirror: None,
        mirror_direct: false,
        sources: Vec::new(),
        subject_transform: None,
        republish: None,
        allow_msg_ttl: false,
        subject_delete_marker_ttl: Nanos::ZERO,
        allow_msg_schedules: false,
        ..unsealed(manifest.config.clone())
    };
    rename
}

/// Makes room for all messages. In the original, those that wait for a dead letter may exceed the limits.
fn raise_limits(Manifest { config, state, consumers, .. }: &mut Manifest) {
    let dead_letters =
        consumers.iter().filter_map(|(_, consumer)| consumer.state.as_ref()?.dead_letters.as_ref());
    let held: usize = dead_letters.map(|letters| letters.pending.len()).sum();
    let per_subject = config.max_msgs_per_subject.unsigned_abs() + held as u64;
    for (limit, needed) in [
        (&mut config.max_msgs, state.messages),
        (&mut config.max_bytes, state.bytes),
        (&mut config.max_msgs_per_subject, per_subject),
    ] {
        if *limit > 0 {
            *limit = i64::try_from(needed).unwrap_or(i64::MAX).max(*limit);
        }
    }
}
