//! The configuration language and every option.
//!
//! Text becomes a [`lang::Value`] tree with positions ([`lang::parse`]), the tree becomes typed [`Options`]
//! ([`load`]). This crate touches no file and no environment: both come through [`lang::Source`].

pub mod account_hash;
mod declaration;
mod decode;
mod diagnostic;
mod diff;
mod duration;
mod field;
pub mod flags;
mod key;
pub mod lang;
mod load;
pub mod options;
mod reload_class;
pub mod schema;
mod secret;
mod show;
mod validate;

pub use diagnostic::{Diagnostic, Position};
pub use diff::{Change, diff};
pub use duration::parse_long_duration;
pub use key::ReloadClass;
pub use load::{Loaded, load, load_tree};
pub use options::Options;
pub use reload_class::reload_class;
pub use secret::Secret;
pub use validate::validate;
