//! Black-box suite: one binary, a module per area, the raw protocol on the wire.
//!
//! The server under test is ours, or the reference with `MYELIN_TEST_TARGET=reference MYELIN_REFERENCE=<path>`. Every
//! test passes against both; where ours is meant to differ, the test asks `target().is_myelin()`,
//! and `docs/differences.md` lists the difference.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod account_paths;
mod auth;
mod backup;
mod cli;
mod cluster;
mod command_growth;
mod compare;
mod core_protocol;
mod domains;
mod gateway;
mod http_proxy;
mod jetstream;
mod keda;
mod latency;
mod leafnode;
mod login;
mod memory;
mod message_trace;
mod migrate;
mod monitor;
mod mqtt;
mod ocsp;
mod oidc;
mod rate_limit;
mod reload;
mod replication;
mod resolver;
mod stamps;
mod supercluster;
mod system;
mod tls;
mod topology;
mod websocket;

use testkit::{Builder, Server, Target};

/// The server that this run is about.
fn target() -> Target {
    Target { topology: jetstream::on_r3::topology(), ..Target::from_env() }
}

/// A server with this configuration.
async fn server(config: &str) -> Server {
    Server::start(&target(), config).await
}

/// A server with this configuration and a monitoring port.
async fn monitored(config: &str) -> Server {
    Builder::new(&target()).config(config).monitoring().start().await
}

/// The reference server, for tests that need both. Without it, the test is reported as skipped.
fn reference() -> Option<Target> {
    let reference = Target::reference();
    if reference.is_none() {
        testkit::skip("MYELIN_REFERENCE does not name nats-server; see testing/tools/build.sh");
    }
    reference
}
