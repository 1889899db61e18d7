//! Runs: the subject index on disk.
//!
//! A *run* (`<n>.run`) is an immutable file that indexes a set of closed blocks. It answers in a few pages what would
//! otherwise take the whole index of each block: where a subject's messages are, and where the record of a sequence is.
//!
//! Runs are derived data. No checkpoint names them, and a query reads a block's own index whenever no run answers.
//!
//! - A run names each block by its number and the checksum of its index. It is never used for another one, so a
//!   compaction or a repair cannot make it wrong.
//! - It omits only messages whose deletion was durable. Later deletions are in the blocks' bitmaps.
//! - A run that cannot be read is deleted, and built again.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `merge` | Writes a run from blocks or smaller runs, in steps |
//! | `schedule` | Chooses the merges, which checkpoint jobs carry out |
//! | `tally` | Counts subjects, for `preload` at a start and for `prefix` in a purge |
//! | `read_ahead` | Loads the subjects of a run ahead of `preload` |
//!
//! [`files::run`](super::files::run) has the file, and `query::lookup` answers queries from it.

mod merge;
pub(super) mod prefix;
pub(super) mod preload;
mod read_ahead;
pub(super) mod schedule;
mod tally;
