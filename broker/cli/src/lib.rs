//! The subcommands `myelin backup` and `myelin migrate`.
//!
//! They are a package of their own so that a release build can optimise them for size.

pub mod backup_command;
mod command;
mod loader;
pub mod migrate;

pub use loader::Loader;
