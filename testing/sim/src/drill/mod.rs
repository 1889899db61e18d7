//! Drills: one kind of trouble on an otherwise healthy cluster, with bounds on time and traffic.
//!
//! Under overlapping faults almost any delay is legitimate, so these bounds need runs of their own. A seed chooses
//! the sizes, the speeds and the affected servers.
//!
//! - `burst`, `catch-up`, `scale-up`, `mirrors`: with 8 MiB to copy over 2 to 8 Mbit/s, there is no election,
//!   and at least 90% of the traffic is useful, apart from a fixed rate for heartbeats and probes.
//! - `lost-minority`, `slow-disk`, `full-disk`: 20 s after a minority is impaired, acks take at most 200 ms.
//! - `successive-losses`, `memory-restart`, `lost-origin`: the remaining servers create streams, serve a
//!   memory stream, and answer direct gets from a mirror.
//! - `busy-neighbour`, `long-request`, `syncing-neighbour`: one stream delays another by at most 1 s, and a
//!   memory stream does not wait for syncs.
//! - `planned-change`: a stepdown, a stop or a move refuses no read and no publish.
//! - `wrong-clock`: no message expires early, or is stamped more than 2 s ahead.
//! - `rollback`, `missing-volume`: replicas end up equal, and a store that missed one start is taken back.
//! - `missing-volumes`, `forked-volumes`: no acknowledged message that a disk holds is erased.
//! - `unread-messages`: only a mirror or source that has received a message removes it from its origin.
//! - `tight-servers`: a replica goes only where it fits, and the change can be undone.
//! - `replaced-pods`: a cluster without volumes heals by itself, with its durables.

mod clocks;
mod handovers;
mod isolation;
mod ledger;
mod majority;
mod probes;
mod readers;
mod replacements;
mod room;
mod stores;
mod transfers;
mod volumes;

use crate::plant::Plant;
use crate::random::Random;
use crate::rule::{Checked, Violation, catch_panic};

/// A kind of trouble, and the rules that must hold during it.
#[derive(Debug, Clone, Copy)]
pub struct Drill {
    /// Its name on the command line.
    pub name: &'static str,
    play: fn(&mut Random, Option<Plant>) -> Checked,
}

impl Drill {
    /// All drills.
    pub const ALL: &[Self] = &[
        Self { name: "burst", play: transfers::burst },
        Self { name: "catch-up", play: transfers::catch_up },
        Self { name: "scale-up", play: transfers::scale_up },
        Self { name: "mirrors", play: transfers::mirrors },
        Self { name: "lost-minority", play: majority::lost_minority },
        Self { name: "slow-disk", play: majority::slow_disk },
        Self { name: "full-disk", play: majority::full_disk },
        Self { name: "successive-losses", play: majority::successive_losses },
        Self { name: "memory-restart", play: majority::memory_restart },
        Self { name: "lost-origin", play: majority::lost_origin },
        Self { name: "busy-neighbour", play: isolation::busy_neighbour },
        Self { name: "long-request", play: isolation::long_request },
        Self { name: "syncing-neighbour", play: isolation::syncing_neighbour },
        Self { name: "planned-change", play: handovers::planned_change },
        Self { name: "wrong-clock", play: clocks::wrong_clock },
        Self { name: "rollback", play: stores::rollback },
        Self { name: "missing-volume", play: stores::missing_volume },
        Self { name: "missing-volumes", play: volumes::missing_volumes },
        Self { name: "forked-volumes", play: volumes::forked_volumes },
        Self { name: "unread-messages", play: readers::unread_messages },
        Self { name: "tight-servers", play: room::tight_servers },
        Self { name: "replaced-pods", play: replacements::replaced_pods },
    ];

    /// The drill with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|drill| drill.name == name)
    }

    /// Runs the drill, and returns the first violation.
    #[must_use]
    pub fn run(self, seed: u64) -> Option<Violation> {
        self.run_with(seed, None)
    }

    /// Like [`Self::run`], with a bug that is planted once the cluster has formed.
    #[must_use]
    pub fn run_with(self, seed: u64, plant: Option<Plant>) -> Option<Violation> {
        catch_panic(|| (self.play)(&mut Random::new(seed), plant)).err()
    }
}
