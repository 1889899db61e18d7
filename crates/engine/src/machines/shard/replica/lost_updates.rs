//! Returns a stream's configuration to a standalone catalogue that has lost its last updates.
//!
//! The stream's copy wins, because the limits of the older one could remove messages. Left alone, the catalogue would
//! reuse versions, and the stream would ignore those updates.

use std::sync::Arc;

use super::local::Local;
use crate::machines::shard::context::Context;
use crate::runtime::input::{Change, MetaInput, StreamChange};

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
