//! Black-box suite: one binary, a module per area, the raw protocol on the wire.
//!
//! The server under test is ours, or the reference with `MYELIN_TEST_TARGET=reference MYELIN_REFERENCE=<path>`. Every
//! test passes against both; where ours is meant to differ, the test asks `target().is_myelin()` and the table below
//! lists it.
//!
//! | Where | Reference | Ours |
//! |---|---|---|
//! | `auth::permissions`, allow `bar.*`, `SUB bar.>` | accepted, delivers `bar.a.b` | refused: no subset |
//! | `auth::permissions`, `allow: []` | no rule | nothing is allowed |
//! | `reload::failures`, a log file that cannot be opened | the server ends | the reload is refused |
//! | `cli::flags`, unknown flag | exit code 0 | exit code 2 |
//! | `cli`, missing option or unknown word | exit code 1 | exit code 2 |
//! | `cli`, name in messages | `nats-server` | `myelin` |
//! | text after PING beyond `max_control_line` (not tested) | skipped | ends the connection as any long line does |
//! | `tls::suites`, TLS 1.2 with ECDHE and block chaining | accepted | refused: not offered |
//! | `auth::imports_mappings`, no mappings after a reload | the old ones of `$G` stay | none |
//! | `auth::imports_streams`, `UNSUB` with a maximum | not counted | counted |
//! | `auth::imports_services`, `Nats-Request-Info` in another spelling | stays beside the real one | taken out |
//! | `jetstream::imports`, `max_msg_size` of a batch through an import | counts what the import adds | does not |
//! | `jetstream::recovery`, id of a removed message after a restart | forgotten | a duplicate |
//! | `jetstream::lifecycle`, reset of `last_per_subject` | loses what was pending | delivers it again |
//! | `replication::faults` | fails some scenarios, see `docs/durability.md` | must pass all |
//! | `monitor::metrics` | no such path | Prometheus text |
//! | `system::demand` | no such request | counts of what is published, whether anybody listens or not |
//! | `cli::config`, options that need Windows | accepted | refused by name |

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod account_paths;
mod auth;
mod backup;
mod cli;
mod cluster;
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
mod supercluster;
mod system;
mod tls;
mod topology;
mod websocket;

use testkit::{Builder, Server, Target};

/// The server that this run is about.
fn target() -> Target {
    Target { topology: jetstream::on_r3::topology(), ..Target::from_env(env!("CARGO_BIN_EXE_myelin")) }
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
