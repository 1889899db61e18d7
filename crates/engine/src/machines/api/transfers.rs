//! Limits on the backups and restores that run at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use budget::{Counter, Permit};

/// The server's limit is this multiple of an account's, so that one account cannot block the others.
const ACCOUNT_SHARES: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Transfer {
    Backup,
    Restore,
}

/// Held while a transfer runs.
pub(super) type Slot = [Permit<1>; 2];

/// Running transfers, per account and (`None`) for the server.
#[derive(Default)]
pub(super) struct Transfers(BTreeMap<(Transfer, Option<Arc<str>>), Counter>);

impl Transfers {
    pub(super) fn begin(&mut self, transfer: Transfer, account: &Arc<str>) -> Option<Slot> {
        let per_account = match transfer {
            Transfer::Backup => 64,
            Transfer::Restore => 32,
        };
        let mut take = |scope, max| self.0.entry((transfer, scope)).or_default().try_take(1, max);
        Some([take(Some(Arc::clone(account)), per_account)?, take(None, ACCOUNT_SHARES * per_account)?])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_account_cannot_take_all_slots() {
        let mut transfers = Transfers::default();
        let slots = ["A", "B", "C", "D", "E"].map(|name| {
            (0..40).filter_map(|_| transfers.begin(Transfer::Restore, &name.into())).collect::<Vec<_>>()
        });
        assert_eq!(slots.each_ref().map(Vec::len), [32, 32, 32, 32, 0]);
    }
}
