//! Returns a stream's configuration to a catalogue that has lost its last updates, by damage, a rescue or a fork.
//!
//! The stream's copy wins, because the limits of the older one could remove messages. Left alone, the catalogue would
//! reuse versions, and the stream would ignore those updates.

use std::sync::Arc;

use api::jetstream::stream::StreamConfig;

use super::local::Local;
use crate::machines::shard::context::Context;
use crate::runtime::input::{Change, MetaInput, StreamChange};

/// In a cluster: the configuration that the leader has to report, and the version that it is to get.
pub(super) fn lost_config(local: &Local) -> Option<(Arc<StreamConfig>, u64)> {
    let asset = local.entry.asset.load();
    let lost =
        asset.lost_updates(local.stream.config_version()).filter(|lost| *lost > 0 && local.is_serving())?;
    Some((Arc::clone(local.stream.config()), asset.config_version + lost))
}

pub(super) fn restore_lost_updates(local: &Local, cx: &Context) {
    let version = local.stream.config_version();
    // In a cluster the local catalogue may only be behind, and its peers repair damage.
    if cx.shared.config.clustered || version <= local.entry.asset.load().config_version {
        return;
    }
    let config = Arc::clone(local.stream.config());
    let (account, name) = (Arc::clone(&local.account), config.name.clone());
    let change = StreamChange::RestoreConfig { group: local.group, config, version };
    let stream = local.to_string();
    cx.shared.meta.push(MetaInput::Change(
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
