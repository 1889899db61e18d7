//! The rule by which accounts share a limit: the more an account holds, the more it must leave free.
//!
//! The largest holder is therefore the first to be refused. One account gets three quarters of the limit, and the last
//! eighth is kept for modest accounts, which hold up to 1/64 each.

const MODEST_PART: u64 = 64;
const RESERVE_PART: u64 = 8;
/// An account may hold this many times what it leaves free.
const HELD_PER_FREE: u64 = 3;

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
}
