//! The servers' configuration: rendering, validation and reload.

pub mod additional;
pub mod auth;
pub mod check;
pub mod entries;
pub mod jetstream;
pub mod limits;
pub mod material;
pub mod mqtt;
pub mod reload;
pub mod render;
pub mod token_keys;
pub mod zones;
