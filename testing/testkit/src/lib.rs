//! Black-box harness: starts servers, speaks the raw protocol, and makes faults.
//!
//! Everything here is for tests, so a broken expectation is a panic whose text shows what was expected and what came.
//! Nothing waits for a time: each wait is for a condition, and has a bound after which it is a failure.
//!
//! The same test runs against our server or against the reference one; [`Target`] says which binary to start.

mod broker;
pub mod certs;
mod client;
mod cluster;
mod expiry;
mod frame;
pub mod history;
pub mod http;
pub mod jetstream;
pub mod jetstream_cluster;
pub mod jwt;
pub mod load;
mod network;
mod port;
mod proxy;
pub mod s3;
mod schema;
mod seed;
mod server;
pub mod shaped_links;
mod skip;
mod target;
mod timeout;
pub mod tools;
pub mod transcript;
pub mod volume;
mod wait;
pub mod websocket;
mod wire;
pub mod workload;

pub use broker::broker;
pub use client::{Client, Io, inbox};
pub use cluster::{Cluster, Member};
pub use expiry::before_expiry;
pub use frame::{Frame, Message};
pub use network::{Network, Proxies, Site};
pub use port::ReservedPort;
pub use proxy::Proxy;
pub use rustix::process::Signal;
pub use seed::{commit_seed, unique};
pub use server::{Builder, Finished, Server};
pub use skip::skip;
pub use target::{Kind, Target, Topology};
pub use timeout::Timeout;
pub use wait::{PATIENCE, eventually, eventually_ok, within};
pub use wire::Wire;
