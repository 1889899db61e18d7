//! The state that the shards of a server share with each other, and with no other machine.

use std::sync::Arc;

use parking_lot::Mutex;

use super::addressee::Closed;
use crate::base::cold_reads::ColdReads;
use crate::base::memory::WorkingMemory;
use crate::runtime::kept_copies::KeptCopies;
use crate::runtime::reservations::Reservations;
use crate::storage::final_logs::FinalLogs;

pub(crate) struct Resources {
    pub(crate) reservations: Reservations,
    pub(crate) memory: WorkingMemory,
    /// By `Priority`.
    pub(crate) cold_reads: [Mutex<ColdReads>; 2],
    pub(crate) closed: Closed,
    /// The shards add to this list. The meta machine drops what a person has removed.
    pub(crate) kept_copies: Arc<KeptCopies>,
    pub(crate) final_logs: FinalLogs,
}

impl Resources {
    pub(crate) fn new(kept_copies: Arc<KeptCopies>, final_logs: FinalLogs) -> Self {
        Self {
            reservations: Reservations::default(),
            memory: WorkingMemory::default(),
            cold_reads: Default::default(),
            closed: Closed::default(),
            kept_copies,
            final_logs,
        }
    }
}
