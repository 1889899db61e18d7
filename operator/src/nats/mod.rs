//! A small NATS client, and the requests that the operator sends with it.

pub mod address;
pub mod backup;
pub mod client;
pub mod document;
mod error;
pub mod link;
pub mod links;
pub mod login;
mod multiplexer;
pub mod session;
pub mod system;
pub mod trust;
