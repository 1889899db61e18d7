//! Returns a stream's configuration to a catalogue that has lost its last updates, by damage, a rescue or a fork.
//!
//! The stream's copy wins, because the limits of the older one could remove messages. Left alone, the catalogue would
//! reuse versions, and the stream would ignore those updates.
//!
//! The replicas and the placement stay those of the catalogue.

use std::sync::Arc;

use api::duration::Nanos;
use api::jetstream::stream::{Retention, StreamConfig};

use crate::machines::shard::context::Context;
use crate::machines::shard::replica::local::Local;
use crate::runtime::input::{Change, MetaInput, StreamChange};

/// In a cluster: the configuration that the leader has to report, and the version that it is to get.
pub(crate) fn lost_config(local: &Local) -> Option<(Arc<StreamConfig>, u64)> {
    let asset = local.entry.asset.load();
    let lost = asset.lost_updates(local.stream.view().config_version()).filter(|_| local.is_serving())?;
    // A stream that restarts empty gets its version only with its first entry, and has nothing to protect.
    if local.stream.view().config_version() == 0 && local.stream.state().messages == 0 {
        return None;
    }
    let own = local.stream.config();
    // Both sides may have had updates, and then their numbers do not show which limits are newer.
    let config = if lost > 0 { widen(own, &asset.config) } else { widen(&asset.config, own) };
    (lost > 0 || config != *asset.config).then(|| (config.into(), asset.config_version + lost.max(1)))
}

/// `config`, with the limits and the retention of `other` where those keep more messages.
fn widen(config: &StreamConfig, other: &StreamConfig) -> StreamConfig {
    let wider = |own: i64, other: i64| if own <= 0 || (1..=own).contains(&other) { own } else { other };
    StreamConfig {
        max_msgs: wider(config.max_msgs, other.max_msgs),
        max_bytes: wider(config.max_bytes, other.max_bytes),
        max_msgs_per_subject: wider(config.max_msgs_per_subject, other.max_msgs_per_subject),
        max_age: Nanos(wider(config.max_age.0, other.max_age.0)),
        retention: if other.retention == Retention::Limits { other.retention } else { config.retention },
        ..config.clone()
    }
}

pub(crate) fn restore_lost_updates(local: &Local, cx: &Context) {
    let version = local.stream.view().config_version();
    // In a cluster the local catalogue may only be behind, and its peers repair damage.
    if cx.shared.config.clustered || version <= local.entry.asset.load().config_version {
        return;
    }
    let config = Arc::clone(local.stream.config());
    let (account, name) = (Arc::clone(&local.account), config.name.clone());
    let change = StreamChange::RestoreConfig { group: local.group, config, version };
    let stream = local.to_string();
    cx.shared.mailboxes.meta.push(MetaInput::Change(
            Box::new(Change::Stream { account, name, change }),
            Box::new(move |_, result| match result {
                Ok(None) => {}
                Ok(Some(_)) => tracing::warn!("{stream}: the catalogue had lost updates, which are restored"),
                Err(error) => tracing::error!(
                    "{stream}: the catalogue has lost updates, and the next ones may be ignored until a restart: {error}"
                ),
            }),
        ));
}
