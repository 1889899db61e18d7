//! The message broker: sockets, threads, clocks and files around the sans-IO crates.
//!
//! Modules are layered, and each imports only from lower layers. From the bottom: `base`; `transport`; `bus`;
//! `auth`; `client`, `route` and `jetstream`; `report`; `http` and `system`; `server`. `xtask tidy` checks
//! this.

pub mod auth;
pub mod base;
pub mod bus;
pub mod cli_loader;
pub mod client;
pub mod gateway;
pub mod http;
pub mod jetstream;
pub mod leafnode;
pub mod mqtt;
pub mod object_storage;
pub mod peer;
pub mod report;
pub mod route;
pub mod server;
pub mod system;
pub mod transport;
