//! Reserves room for the snapshots that this server is installing, so that together they stay within its limits.
//!
//! The meta leader places replicas by sizes that may be outdated, and does not add up concurrent moves. This check is
//! the exact one. It asks for less headroom, because a server must be able to hold what its equals hold.

use std::fmt;

use api::jetstream::stream::{Compression, Storage};
use budget::{Counter, Permit};
use jetstream::limits::Limits;

use crate::base::room::Footprint;
use crate::catalogue::Asset;

/// Followers cannot refuse entries, so the peers of a server may be above the same limit, by up to one part in this many.
const OVERSHOOT_PART: u64 = 16;

/// What the running installs have yet to take.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    file_bytes: Counter,
    memory_bytes: Counter,
    memory: Counter,
}

/// The part of one install. Dropping it releases the room.
pub(crate) struct Reservation {
    bytes: Permit<1>,
    memory: Permit<1>,
}

/// Why a snapshot does not fit, with the bytes that it needs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Shortage {
    Limit(Storage, u64),
    Volume(u64),
    Memory(u64),
}

impl Reservations {
    /// Reserves room for `needed`. `volume_free` is the space that streams may take on the volume.
    pub(crate) fn reserve(
        &self,
        limits: &Limits,
        asset: &Asset,
        needed: Footprint,
        volume_free: u64,
    ) -> Result<Reservation, Shortage> {
        let (config, storage, assignment) = (&asset.config, asset.config.storage, &asset.assignment);
        let counter = if storage == Storage::File { &self.file_bytes } else { &self.memory_bytes };
        let reservation = Reservation {
            bytes: Permit::new([counter], needed.bytes),
            memory: Permit::new([&self.memory], needed.memory),
        };
        let (max, bytes) = (limits.server.bytes_max(storage), counter.get());
        // Above its limit a server refuses the messages of all streams. That is worth a replica's recovery, but not a move.
        let is_moving = assignment.origin.is_some() || assignment.replicas.len() > assignment.target.len();
        let overshoot = if is_moving { 0 } else { max / OVERSHOOT_PART };
        let allowed = max.saturating_add(overshoot).saturating_sub(limits.server_usage.used.get(storage));
        // The size of compressed files is not known.
        let fills_volume =
            storage == Storage::File && config.compression == Compression::None && bytes > volume_free;
        if needed.bytes > 0 && bytes > allowed {
            Err(Shortage::Limit(storage, needed.bytes))
        } else if needed.bytes > 0 && fills_volume {
            Err(Shortage::Volume(needed.bytes))
        } else if needed.memory > 0 && !limits.has_spare_memory(self.memory.get()) {
            Err(Shortage::Memory(needed.memory))
        } else {
            Ok(reservation)
        }
    }
}

impl Reservation {
    /// Releases the part that has been installed.
    pub(crate) fn shrink_to(&self, needed: Footprint) {
        self.bytes.set(needed.bytes.min(self.bytes.get()));
        self.memory.set(needed.memory.min(self.memory.get()));
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Limit(Storage::File, bytes) => write!(out, "{bytes} more bytes; raise max_file_store"),
            Self::Limit(Storage::Memory, bytes) => write!(out, "{bytes} more bytes; raise max_memory_store"),
            Self::Volume(bytes) => write!(out, "{bytes} more bytes; enlarge the volume"),
            Self::Memory(bytes) => write!(out, "{bytes} more bytes of memory; raise the memory limit"),
        }
    }
}
