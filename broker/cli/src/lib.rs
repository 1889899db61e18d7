//! The subcommands `myelin backup`, `myelin dead-letters`, `myelin jobs`, `myelin migrate`, `myelin problems`,
//! `myelin request` and `myelin set-aside`.
//!
//! They are a package of their own so that a release build can optimise them for size.

pub mod backup_command;
mod command;
pub mod dead_letters;
pub mod jobs;
mod loader;
pub mod migrate;
pub mod problems;
pub mod request;
pub mod set_aside;
pub mod time_zone;

pub use loader::Loader;
