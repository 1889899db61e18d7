//! The handles that the WAL writer uses.

use std::sync::Arc;

use arc_swap::ArcSwap;
use jetstream::limits::ServerUsage;

use crate::base::health::Health;
use crate::base::host::Host;
use crate::base::settings::{Config, Settings};
use crate::base::wal_batch::WalStats;
use crate::runtime::mailboxes::Mailboxes;
use crate::runtime::shared::Shared;
use crate::storage::layout::Storage;
use crate::storage::pace::Pace;

pub(super) struct Context {
    pub(super) host: Arc<dyn Host>,
    pub(super) config: Config,
    pub(super) settings: Arc<ArcSwap<Settings>>,
    pub(super) storage: Arc<Storage>,
    pub(super) pace: Arc<Pace>,
    pub(super) health: Arc<Health>,
    pub(super) usage: Arc<ServerUsage>,
    pub(super) stats: Arc<WalStats>,
    pub(super) mailboxes: Arc<Mailboxes>,
}

impl Context {
    pub(super) fn new(shared: &Shared) -> Self {
        Self {
            host: Arc::clone(&shared.host),
            config: shared.config.clone(),
            settings: Arc::clone(&shared.settings),
            storage: Arc::clone(&shared.storage),
            pace: Arc::clone(&shared.pace),
            health: Arc::clone(&shared.health),
            usage: Arc::clone(&shared.usage),
            stats: Arc::clone(&shared.wal),
            mailboxes: Arc::clone(&shared.mailboxes),
        }
    }
}
