//! Process-wide basics: clock, identity, lifecycle state, counters and logging.

pub mod clock;
pub mod convert;
pub mod descriptors;
pub mod entropy;
pub mod gate;
mod identity;
mod life;
pub mod logging;
pub mod memory_limit;
pub(crate) mod platform;
mod stats;
pub mod text_file;

pub(crate) use cli::time_zone;
pub use identity::{COMPATIBLE_VERSION, Identity, VERSION};
pub use life::{Life, Lifecycle};
pub use stats::{Stats, Tally, Volume};
