//! Limits on the backups and restores that run at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use budget::{Counter, Permit};

use crate::directory::AccountEntry;

/// The server's limit is this multiple of an account's, so that one account cannot block the others.
const ACCOUNT_SHARES: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Transfer {
    Backup,
    Restore,
}

/// Held while a transfer runs.
pub(super) type Slot = Permit;

/// Running transfers, per account and (`None`) for the server.
#[derive(Default)]
pub(super) struct Transfers(BTreeMap<(Transfer, Option<Arc<str>>), Counter>);

impl Transfers {
    /// An account's first transfer is admitted however little memory is free.
    pub(super) fn begin(&mut self, transfer: Transfer, account: &AccountEntry) -> Option<Slot> {
        let (per_account, buffer_bytes) = match transfer {
            Transfer::Backup => (64, 2 << 20),
            Transfer::Restore => (32, 4 << 20),
        };
        let counters = [None, Some(Arc::clone(&account.name))]
            .map(|scope| self.0.entry((transfer, scope)).or_default().clone());
        let slot = Permit::new(counters.each_ref(), 1);
        let [all, own] = slot.totals();
        // The running ones may not have filled their buffers yet.
        let has_memory = own == 1 || account.limits.load().has_spare_memory(all * buffer_bytes);
        (has_memory && own <= per_account && all <= ACCOUNT_SHARES * per_account).then_some(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_account_cannot_take_all_slots() {
        let mut transfers = Transfers::default();
        let slots = ["A", "B", "C", "D", "E"].map(|name| {
            let account = AccountEntry::new(name, false);
            (0..40).filter_map(|_| transfers.begin(Transfer::Restore, &account)).collect::<Vec<_>>()
        });
        assert_eq!(slots.each_ref().map(Vec::len), [32, 32, 32, 32, 0]);
    }
}
