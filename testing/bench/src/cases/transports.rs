//! Delivery over WebSocket, over TLS and between two servers, and idle WebSocket and leafnode connections.

use std::cell::Cell;
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use rustls::{ClientConfig, RootCertStore};

use super::deliver::{self, Audience, Traffic};
use super::{SUBJECT, Settings, connections};
use crate::client::{Client, Counter, dial};
use crate::frames::{Expected, Load};
use crate::measure::{Measure, Processes, Target, memory_at_end};
use crate::ports::free_addresses;
use crate::server::Launcher;
use crate::stream::Stream;

const SIZE: usize = 128;
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// A case that needs its own listener or a second server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    WebSocket,
    WebSocketConnections,
    Tls,
    Route,
    Leafnode,
    LeafnodeConnections,
    Gateway,
}

impl Transport {
    pub(super) fn run(self, launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
        match self {
            Self::Tls => tls(launcher, settings),
            Self::Route => across(launcher, settings, |near, far| {
                let routes = format!("routes: [\"nats://{near}\"]");
                [(near, ""), (far, &routes)].map(|(listen, rest)| {
                    format!("cluster {{ name: bench, listen: \"{listen}\", {rest} }}\n")
                })
            }),
            Self::Leafnode => across(launcher, settings, |hub, _| {
                [format!("listen: \"{hub}\""), format!("remotes: [{{ url: \"nats://{hub}\" }}]")]
                    .map(|entry| format!("leafnodes {{ {entry} }}\n"))
            }),
            Self::Gateway => across(launcher, settings, |near, far| {
                let gateways = format!("gateways: [{{ name: near, url: \"nats://{near}\" }}]");
                [("near", near), ("far", far)].map(|(name, listen)| {
                    format!("gateway {{ name: {name}, listen: \"{listen}\", {gateways} }}\n")
                })
            }),
            Self::LeafnodeConnections => idle_leafnodes(launcher, settings),
            Self::WebSocket | Self::WebSocketConnections => {
                let [clients, address] = free_addresses(2)?[..] else { unreachable!("two addresses") };
                let config = format!("websocket {{ listen: \"{address}\", no_tls: true }}\n");
                let server = launcher.start_at(clients, &config)?;
                let connect = || Client::over(Stream::websocket(dial(address)?)?);
                let measures = match self {
                    Self::WebSocket => {
                        deliver::run(server.target(), settings, SIZE, Audience::All(1), connect)
                    }
                    _ => connections::run(server.target(), settings, connect),
                };
                measures.with_context(|| format!("server log: {}", server.log_tail()))
            }
        }
    }
}

fn tls(launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let address = free_addresses(1)?[0];
    let identity = rcgen::generate_simple_self_signed([address.ip().to_string()])?;
    let directory = tempfile::tempdir()?;
    let (cert, key) = (directory.path().join("cert.pem"), directory.path().join("key.pem"));
    fs::write(&cert, identity.cert.pem())?;
    fs::write(&key, identity.signing_key.serialize_pem())?;
    // The readiness check connects without TLS.
    let config = format!("allow_non_tls: true\ntls {{ cert_file: {cert:?}, key_file: {key:?} }}\n");
    let server = launcher.start_at(address, &config)?;

    let mut roots = RootCertStore::empty();
    roots.add(identity.cert.der().clone())?;
    // One cipher suite, so that both servers do the same work.
    #[expect(deprecated, reason = "ring has no post-quantum algorithms: docs/decisions/0002-tls.md")]
    let mut provider = rustls::crypto::ring::default_provider();
    provider.cipher_suites = vec![rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256];
    let builder = ClientConfig::builder_with_provider(Arc::new(provider));
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS13])?;
    let client = Arc::new(builder.with_root_certificates(roots).with_no_client_auth());
    let connect = || Client::over(Stream::tls(dial(address)?, Arc::clone(&client))?);
    deliver::run(server.target(), settings, SIZE, Audience::All(1), connect)
        .with_context(|| format!("server log: {}", server.log_tail()))
}

fn idle_leafnodes(launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let [clients, address] = free_addresses(2)?[..] else { unreachable!("two addresses") };
    let server = launcher.start_at(clients, &format!("leafnodes {{ listen: \"{address}\" }}\n"))?;
    let count = Cell::new(0);
    let connect = || Client::leafnode(address, &format!("leaf{}", count.replace(count.get() + 1)));
    connections::run(server.target(), settings, connect)
        .with_context(|| format!("server log: {}", server.log_tail()))
}

/// The publisher and the subscriber are on different servers. CPU and memory are those of both. `link` makes
/// their configurations from an address for each.
fn across(
    launcher: Launcher<'_>,
    settings: &Settings,
    link: impl Fn(SocketAddr, SocketAddr) -> [String; 2],
) -> Result<Vec<Measure>> {
    let [near, far, near_link, far_link] = free_addresses(4)?[..] else { unreachable!("four addresses") };
    let [near_config, far_config] = link(near_link, far_link);
    let servers = [launcher.start_at(near, &near_config)?, launcher.start_at(far, &far_config)?];
    let process = Some(Processes::of(servers.iter().map(|server| server.process_id())));
    let target = Target { address: near, process, replicas: 1 };
    let (mut publisher, mut subscriber) = (Client::connect(near)?, Client::connect(far)?);
    await_interest(&mut publisher, &mut subscriber, "connected")?;
    subscriber.send(format!("SUB {SUBJECT} 1\r\n").as_bytes())?;
    await_interest(&mut publisher, &mut subscriber, "subscribed")?;
    let subscribers = vec![Counter::new(subscriber, Expected::one(SUBJECT, "1", SIZE))?];
    let mut traffic =
        Traffic { publisher, subscribers, load: Load::repeated(SUBJECT, SIZE), is_queue: false };
    let mut measures = traffic.measure(target, settings)?;
    measures.extend(memory_at_end(target)?);
    Ok(measures)
}

/// Waits until a new subscription has reached the publisher's server, and with it all earlier ones.
fn await_interest(publisher: &mut Client, subscriber: &mut Client, probe: &str) -> Result<()> {
    subscriber.send(format!("SUB {probe} {probe}\r\nUNSUB {probe} 1\r\n").as_bytes())?;
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed)
                && publisher.send(format!("PUB {probe} 0\r\n\r\n").as_bytes()).is_ok()
            {
                thread::sleep(PROBE_INTERVAL);
            }
        });
        let received = subscriber.message().context("no message reached the other server");
        is_done.store(true, Relaxed);
        received.map(drop)
    })
}
