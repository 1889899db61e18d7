//! Streams and consumers as state machines, without clocks, sockets or files.
//!
//! The leader validates input and writes every choice, such as sequence and timestamp, into a command.
//! Applying the committed commands therefore gives the same state on every replica. The *driver* is the
//! caller that supplies time, replicates the commands and carries out the effects.

mod clock;
pub mod command;
pub mod consumer;
pub mod dead_letter;
mod durability;
mod duration;
pub mod effect;
pub mod facts;
mod headers;
pub mod headroom;
mod holdings;
pub mod limits;
pub mod outside;
pub mod problems;
mod reader;
pub mod request;
mod requester;
pub mod snapshot;
pub mod source;
pub mod stream;
mod version;
mod waiting;

pub use clock::{api_time, timestamp};
pub use outside::Outside;
pub use reader::Reader;
pub use request::{Request, Response, Token};
pub use stream::{Publish, Stream};
pub use version::{ActiveVersion, ClusterVersion, Feature};
