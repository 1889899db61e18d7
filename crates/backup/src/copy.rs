//! Turns a restore point into a copy: a stream of another name that only holds the messages.
//!
//! A copy is not sealed. The copy of a bucket stores and listens on the subjects of its new name, and links
//! between its objects point into the copy.

use api::duration::Nanos;
use api::jetstream::metadata::LINEAGE;
use api::jetstream::stream::{Retention, StreamConfig, unsealed};

use crate::manifest::Manifest;
use crate::rename::BucketRename;

/// Removes the consumers, and the settings by which messages would arrive, expire or be sent on.
pub(crate) fn convert(manifest: &mut Manifest, name: &str) -> Option<BucketRename> {
    let rename = BucketRename::new(&manifest.config, name);
    let growth = rename.as_ref().map_or(0, BucketRename::growth_max);
    manifest.state.bytes =
        manifest.state.bytes.saturating_add(manifest.state.messages.saturating_mul(growth as u64));
    raise_limits(manifest);
    manifest.consumers.clear();
    manifest.extras = Default::default();
    manifest.config.metadata.remove(LINEAGE);
    manifest.state.consumer_count = 0;
    // A stream without subjects listens on its name, which could be an application's subject.
    let subject = rename.as_ref().map_or_else(|| format!("_MYELIN.COPY.{name}"), BucketRename::subjects);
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
    if rename.is_some() {
        // Clients replace objects and purge keys with rollups.
        (manifest.config.allow_rollup_hdrs, manifest.config.deny_purge) = (true, false);
    }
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
