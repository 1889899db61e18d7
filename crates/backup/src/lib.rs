//! Continuous backup of streams to object storage. `docs/reference/backup.md` lists the objects.
//!
//! The logic is made of `async` functions over a [`Bucket`]. They need no runtime and read no clock, so the engine,
//! the command line and the simulator all run the same code.
//!
//! A *segment* holds the messages of a sequence range. A *restore point* is a stream's state at one log index, and
//! names its segments. Messages never change and deleted ones never return, so a segment also serves later points.
//! No object is ever overwritten with other content. Any leader can therefore continue another's work, and a
//! deposed one writes only correct objects, without locks or conditional writes.
//!
//! # Encodings
//!
//! - In a name, each byte other than a letter, a digit, `-` or `_` is written as `!` and two hex digits.
//! - Every object has `MYELNBKP` and version 1, then a byte 0 and an XXH3-64 checksum, or a byte 1 and a key
//!   envelope. Both cover the object's key below the URL.
//! - A segment is S2 frames of `NATSARC1` entries.
//! - A point is S2 frames of JSON, a newline, and the live sequences as varint pairs of gap and length.
//!   A base has the same form. A point that names one lists the segments, sequences and schedules that only one of the two
//!   has, and the consumers that are new, changed or deleted.
//! - A list is S2 frames of JSON, and a claim is empty.

mod archive;
mod base;
mod bucket;
mod capture;
mod claim;
mod cluster;
mod copy;
mod earlier;
mod envelope;
mod error;
mod expiry;
mod history;
mod loss;
mod loss_detection;
mod manifest;
pub mod memory;
mod names;
mod plan;
mod predecessors;
mod rename;
mod repository;
mod retention;
mod segment;
mod selection;
mod sequences;

pub use archive::Archive;
pub use bucket::{Bucket, BucketError, Page, Pending};
pub use capture::{Capture, Previous};
pub use claim::Claim;
pub use cluster::{Cluster, clusters};
pub use envelope::Keys;
pub use error::Error;
pub use history::{History, Outcome, Upload};
pub use manifest::{Epoch, Manifest};
pub use names::{ClusterId, Hold, ListName, PointName, StreamDir, StreamId};
pub use predecessors::Predecessors;
pub use repository::{Listing, Repository, Retry, Stats};
pub use retention::{Policy, prune, sweep};
pub use selection::{Mirror, Point, Selection, source_cluster};
