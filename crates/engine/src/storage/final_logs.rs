//! Where the logs of this server's replicated memory streams ended at its last clean stop.
//!
//! A restart takes their messages, and each replica returns under a new id. It can still say that it acknowledged
//! nothing beyond this position, which may prove another copy complete while a third server is down.
//!
//! A record stays true for good, because its id is never used again. So a crash needs no cleanup, and a missing or
//! unreadable file only makes a stream wait for all its servers.

use std::collections::BTreeMap;

use multiraft::GroupId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use store::state_file::Kind;

use crate::catalogue::Asset;
use crate::planning::quorum::FinalLog;
use crate::storage::layout::Storage;

const FILE: Kind<'static> = Kind { magic: *b"MYELNFIN", version: 1, name: "final-logs" };

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Record {
    group: GroupId,
    /// The stream's creation time. Another cluster uses the same group numbers and replica ids.
    created: i64,
    log: FinalLog,
}

impl Record {
    pub(crate) fn new(asset: &Asset, log: FinalLog) -> Self {
        Self { group: asset.group, created: asset.created, log }
    }
}

pub(crate) struct FinalLogs {
    earlier: BTreeMap<GroupId, Record>,
    /// The records of the shards that have stopped.
    next: Mutex<Vec<Record>>,
}

impl FinalLogs {
    pub(crate) fn load(storage: &Storage) -> Self {
        let bytes = storage.read_state(&FILE).inspect_err(|error| tracing::warn!("JetStream: {error}"));
        let records: Vec<Record> =
            bytes.ok().flatten().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        Self { earlier: records.into_iter().map(|own| (own.group, own)).collect(), next: Mutex::default() }
    }

    /// The stream's record from an earlier run.
    pub(crate) fn get(&self, asset: &Asset) -> Option<FinalLog> {
        self.earlier.get(&asset.group).filter(|own| own.created == asset.created).map(|own| own.log)
    }

    /// Adds one shard's records to the file of this run. Waits for the disk.
    pub(crate) fn save(&self, storage: &Storage, records: Vec<Record>) {
        let mut next = self.next.lock();
        next.extend(records);
        let Ok(bytes) = serde_json::to_vec(&*next) else { unreachable!("plain data has a JSON form") };
        if let Err(error) = storage.write_state(&FILE, &bytes) {
            tracing::warn!(
                "JetStream: {error}; after the next start, memory streams wait for all their servers"
            );
        }
    }
}
