//! The rule by which accounts share a limit: the more an account holds, the more it must leave free.
//!
//! The largest holder is therefore the first to be refused. One account gets three quarters of the limit, and the last
//! eighth is kept for modest accounts, which hold up to 1/64 each. Within an account, the largest stream is the first
//! to be refused, because the others have an [`allowance`].

const MODEST_PART: u64 = 64;
const RESERVE_PART: u64 = 8;
/// An account may hold this many times what it leaves free.
const HELD_PER_FREE: u64 = 3;
/// Half of the least reserve, so that the other half remains for modest accounts.
const ALLOWANCE_PART: u64 = 2 * RESERVE_PART;

/// How much of a limit is taken, including what must stay free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fill {
    /// The amount that counts against the limit.
    pub used: u64,
    /// The limit.
    pub max: u64,
}

impl Fill {
    /// Whether the limit is kept.
    #[inline]
    pub fn fits(self) -> bool {
        self.used <= self.max
    }

    /// Rounded down, and at most 100.
    pub fn percent(self) -> u64 {
        (u128::from(self.used) * 100)
            .checked_div(self.max.into())
            .map_or(100, |percent| percent.min(100) as u64)
    }
}

/// The part of `limit` that an account which holds this much must leave free.
pub fn reserve(limit: u64, held: u64) -> u64 {
    if held <= limit / MODEST_PART { 0 } else { reserve_min(limit).max(held / HELD_PER_FREE) }
}

/// The part of `limit` that only modest accounts may use.
pub(crate) fn reserve_min(limit: u64) -> u64 {
    limit / RESERVE_PART
}

/// Whether an account may hold `held` while all accounts together use `used`.
pub fn fits(limit: u64, used: u64, held: u64) -> bool {
    used.saturating_add(reserve(limit, held)) <= limit
}

/// How far a stream may take its account beyond the point at which that is refused. It is nothing for a stream that holds
/// all of the account's bytes, and 1/16 of `limit` for one that holds none, however many such streams there are.
#[inline]
pub fn allowance(limit: u64, account: u64, stream: u64) -> u64 {
    if stream >= account {
        return 0;
    }
    (u128::from(limit / ALLOWANCE_PART) * u128::from(account - stream) / u128::from(account)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_accounts_leave_room_for_eight_modest_ones() {
        let mut used = 0;
        let held = [(); 11].map(|()| {
            let held = (1..).take_while(|held| fits(640, used + held, *held)).count() as u64;
            used += held;
            held
        });
        assert_eq!(held, [480, 80, 10, 10, 10, 10, 10, 10, 10, 10, 0]);
    }

    #[test]
    fn the_allowance_falls_as_a_stream_holds_more_of_its_account() {
        assert_eq!([0, 100, 300, 400, 500].map(|stream| allowance(640, 400, stream)), [40, 30, 10, 0, 0]);
    }
}
