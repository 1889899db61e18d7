//! State transfer: brings a replica to the state that another had at one log index, and repairs damage.
//!
//! The receiver describes its messages with [`basis`]. The sender pins its state and exports a header,
//! the live sequence ranges, the messages after the basis, and the checkpoint items. The receiver installs
//! these chunks in place. Messages are immutable and deleted ones never return, so an interrupted install
//! leaves a valid basis for any later snapshot.

mod export;
mod install;
mod repair;
mod wire;

use std::collections::VecDeque;

use bytes::{Buf, BufMut};
use store::stream::{Error as StoreError, Items};

pub(super) use export::is_complete;
pub use export::{Export, export_failed, pin_messages};
pub use install::{Installed, Installer, basis};
pub use repair::{ScrubCursor, read_repair, repair, report_damage, write_off_damage};
pub use wire::Malformed;

#[cfg(doc)]
use super::Stream;
use super::item::{Change, Item};
use super::state::OpenError;

const ITEM_VERSION: u8 = 1;
/// A replica remembers the sequences of this many erasures.
const ERASED_MAX: usize = 4096;

/// Why a snapshot cannot be pinned or continued.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The basis is invalid.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// This replica does not hold the committed state.
    #[error("this replica has failed, lost data or is installing a snapshot")]
    NotIntact,
    /// A read failed, or the snapshot was cancelled.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Why a chunk was not installed.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// The chunk is invalid. Start the transfer again.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The chunk does not continue the current transfer or basis. Nothing changed.
    #[error("the snapshot chunk does not follow the data received so far")]
    OutOfOrder,
    /// The replica is already past the snapshot. Nothing changed.
    #[error("the snapshot at index {index} is older than the applied index {applied}")]
    Outdated {
        /// Index of the snapshot.
        index: u64,
        /// Index of this replica.
        applied: u64,
    },
    /// The snapshot can only be installed after wiping this replica.
    #[error("the snapshot does not fit this replica: {0}")]
    Diverged(String),
    /// The local store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The transfer state of one stream.
#[derive(Debug, Default)]
pub(super) struct Transfer {
    /// The number of messages erased in the life of the stream.
    erasures: u64,
    is_installing: bool,
    /// The fields above changed since the last checkpoint.
    is_dirty: bool,
    /// The sequences of the latest erasures since the stream was opened. A receiver that has missed more than these
    /// erases every message that the snapshot removes.
    erased: VecDeque<u64>,
    needs_rebuild: bool,
    receiving: Option<Box<install::Receiving>>,
}

impl Transfer {
    pub(super) fn restore(items: &Items) -> Result<Self, OpenError> {
        let Some(mut item) = Item::Transfer.find(items).cloned() else { return Ok(Self::default()) };
        if item.len() != 10 || item.get_u8() != ITEM_VERSION {
            return Err(OpenError::Item {
                name: Item::Transfer.name().into(),
                reason: "unknown version".to_owned(),
            });
        }
        Ok(Self { is_installing: item.get_u8() != 0, erasures: item.get_u64_le(), ..Self::default() })
    }

    /// Turns an unreadable message that was met while opening into `View::needs_rebuild`.
    pub(super) fn tolerate_damage(&mut self, result: Result<(), OpenError>) -> Result<(), OpenError> {
        if let Err(OpenError::Store(StoreError::AwaitsRepair(_))) = result {
            self.needs_rebuild = true;
            return Ok(());
        }
        result
    }

    pub(super) fn count_erasure(&mut self, sequence: u64) {
        if self.erased.len() == ERASED_MAX {
            self.erased.pop_front();
        }
        self.erased.push_back(sequence);
        self.erasures += 1;
        self.is_dirty = true;
    }

    /// The checkpoint item, if it changed.
    pub(super) fn take_change(&mut self) -> Option<Change> {
        std::mem::take(&mut self.is_dirty).then(|| {
            let mut item = vec![ITEM_VERSION, u8::from(self.is_installing)];
            item.put_u64_le(self.erasures);
            (Item::Transfer, Some(item.into()))
        })
    }
}
