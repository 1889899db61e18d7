//! `/metrics` in the Prometheus text format.
//!
//! Metrics of prometheus-nats-exporter keep its names (`gnatsd_*`), so existing dashboards work. Others start
//! with `myelin_`.

mod backup;
mod headroom;
mod jetstream;
mod key_jobs;
mod links;
mod rate_limits;
mod replication;
pub(super) mod stream_health;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::monitor::{AccountStat, AccstatzOptions, HealthzOptions, KindCounts, SubszOptions};
use serde::Serialize;
use serde_json::Value;

use super::{PageError, accounts, health, signed, subsz, varz};
pub(crate) use jetstream::Detail;

use crate::base::{COMPATIBLE_VERSION, Life, VERSION};
use crate::base::{logging, platform};
use crate::report::Reporter;

/// Type of the text.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Texts of `/varz` that the exporter shows as the label `value` of a series that is always 1.
const TEXTS: [&str; 3] = ["server_id", "server_name", "version"];

const PREFIX_BYTES_MAX: usize = 32;

/// Renders all metrics. A non-empty `prefix` replaces `gnatsd` and `jetstream`, like the exporter's `-prefix`.
pub(crate) fn page(reporter: &Reporter, detail: Detail, prefix: &str) -> Result<String, PageError> {
    let is_name = prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && !prefix.starts_with(|c: char| c.is_ascii_digit());
    if !is_name || prefix.len() > PREFIX_BYTES_MAX {
        return Err(PageError::MetricsPrefix(prefix.to_owned()));
    }
    let mut text = Exposition::new(&reporter.bus.identity.id);
    prefix.clone_into(&mut text.prefix);
    let varz = varz::varz(reporter);
    text.document("varz", &varz);
    for (name, help, time) in [
        ("gnatsd_varz_start", "Start time in Unix milliseconds", varz.start),
        (
            "gnatsd_varz_config_load_time",
            "Time of the last configuration load in Unix milliseconds",
            varz.config_load_time,
        ),
    ] {
        text.gauge(name, help, (time.unix_nanos() / 1_000_000) as f64);
    }
    connz_sums(&mut text, reporter, varz.connections + varz.leafnodes);
    text.gauge("gnatsd_routez_num_routes", "num_routes", varz.routes as f64);
    if let Ok(subsz) = subsz::subsz(reporter, &SubszOptions::default()) {
        text.document("subsz", &subsz);
    }
    let health = health::healthz(reporter, &HealthzOptions::default());
    let healthy = health.status_code == 200;
    text.family("gnatsd_healthz_status_value", "gauge", "1 if /healthz succeeds; the label holds its status");
    text.sample("gnatsd_healthz_status_value", &[("value", &health.status)], f64::from(u8::from(healthy)));
    text.gauge(
        "gnatsd_healthz_status",
        "0 if /healthz succeeds, otherwise 1",
        if healthy { 0.0 } else { 1.0 },
    );
    let options = AccstatzOptions { include_unused: true, ..AccstatzOptions::default() };
    account_counters(&mut text, &accounts::accstatz(reporter, &options).account_statz);
    own(&mut text, reporter);
    text.counter(
        "myelin_log_dropped_lines_total",
        "Log lines that repeated too often or could not be written",
        logging::dropped_lines() as f64,
    );
    kinds(
        &mut text,
        "myelin_slow_consumers_total",
        "Connections closed for being too slow",
        varz.slow_consumer_stats,
    );
    kinds(
        &mut text,
        "myelin_stale_connections_total",
        "Connections closed for not answering PING",
        varz.stale_connection_stats,
    );
    peers(&mut text, reporter);
    links::show(&mut text, &reporter.bus);
    rate_limits::show(&mut text, reporter);
    jetstream::show(&mut text, reporter, detail);
    Ok(text.finish())
}

/// Sums over the `count` connections of clients and leafnodes.
fn connz_sums(text: &mut Exposition, reporter: &Reporter, count: i64) {
    let (clients, leaves) = (reporter.bus.clients.all(), reporter.bus.leafnodes.all());
    let of_clients = clients.iter().map(|own| (&own.out, &own.received, own.subscriptions.lock().len()));
    let of_leaves =
        leaves.iter().map(|leaf| (&leaf.link.out, &leaf.link.received, leaf.link.interest.lock().len()));
    let mut sums = [0u64; 6];
    for (out, received, subscriptions) in of_clients.chain(of_leaves) {
        let sent = out.sent();
        let values = [
            out.pending() as u64,
            subscriptions as u64,
            received.bytes.load(Relaxed),
            sent.bytes,
            received.messages.load(Relaxed),
            sent.messages,
        ];
        for (sum, value) in sums.iter_mut().zip(values) {
            *sum = sum.saturating_add(value);
        }
    }
    for name in ["num_connections", "total"] {
        text.gauge(&format!("gnatsd_connz_{name}"), name, count as f64);
    }
    text.gauge("gnatsd_connz_offset", "offset", 0.0);
    text.gauge("gnatsd_connz_limit", "limit", api::monitor::LIMIT_DEFAULT as f64);
    let names = ["pending_bytes", "subscriptions", "in_bytes", "out_bytes", "in_msgs", "out_msgs"];
    for (name, sum) in names.iter().zip(sums) {
        text.gauge(&format!("gnatsd_connz_{name}"), name, sum as f64);
    }
}

fn account_counters(text: &mut Exposition, accounts: &[AccountStat]) {
    type Series = (&'static str, fn(&AccountStat) -> i64);
    let series: [Series; 9] = [
        ("current_connections", |stat| stat.conns),
        ("total_connections", |stat| stat.total_conns),
        ("subscriptions", |stat| i64::from(stat.num_subscriptions)),
        ("leaf_nodes", |stat| stat.leafnodes),
        ("sent_messages", |stat| stat.sent.msgs),
        ("sent_bytes", |stat| stat.sent.bytes),
        ("received_messages", |stat| stat.received.msgs),
        ("received_bytes", |stat| stat.received.bytes),
        ("slow_consumers", |stat| stat.slow_consumers),
    ];
    for (name, value) in series {
        let family = format!("gnatsd_accstatz_{name}");
        text.family(&family, "gauge", name);
        for stat in accounts {
            let labels =
                [("account", &*stat.account), ("account_id", &*stat.account), ("account_name", &*stat.name)];
            text.sample(&family, &labels, value(stat) as f64);
        }
    }
}

/// Myelin's own server metrics.
fn own(text: &mut Exposition, reporter: &Reporter) {
    text.family("myelin_build_info", "gauge", "Version of the server and the version it is compatible with");
    let versions = [("version", VERSION), ("compatible_version", COMPATIBLE_VERSION)];
    text.sample("myelin_build_info", &versions, 1.0);
    let seconds = |nanos: i64| nanos as f64 / 1e9;
    text.gauge(
        "myelin_start_time_seconds",
        "When the server started, in seconds since 1970",
        seconds(reporter.bus.identity.started_unix),
    );
    text.gauge(
        "myelin_config_load_time_seconds",
        "When the configuration was last loaded, in seconds since 1970",
        seconds(reporter.config_loaded().0),
    );
    text.gauge(
        "myelin_config_reload_failed",
        "1 if the latest reload was refused, so the server runs its earlier configuration",
        f64::from(u8::from(reporter.has_reload_failed.load(Relaxed))),
    );
    let leaving = reporter.bus.life() >= Life::LameDuck;
    text.gauge("myelin_lame_duck", "1 in lame duck mode and during shutdown", f64::from(u8::from(leaving)));
    text.gauge(
        "myelin_cluster_peers",
        "Servers this one is connected to",
        reporter.bus.links.peer_count() as f64,
    );
    let chunks = &reporter.bus.buffers.outbound;
    text.gauge(
        "myelin_client_buffer_bytes",
        "Pooled memory holding data not yet written to clients",
        chunks.used() as f64,
    );
    text.gauge("myelin_client_buffer_limit_bytes", "Effective max_pending_total", chunks.budget() as f64);
    let closed = reporter.bus.closed.total() as f64;
    text.counter("myelin_closed_connections_total", "Client connections that have ended", closed);
    memory(text, reporter);
}

/// The process's memory. Buffers and caches have no account.
fn memory(text: &mut Exposition, reporter: &Reporter) {
    const NAME: &str = "myelin_memory_bytes";
    text.family(NAME, "gauge", "Memory by purpose and account");
    let mut other = platform::anonymous_memory().unwrap_or(0);
    let mut sample = |purpose: &str, account: &str, bytes: u64| {
        other = other.saturating_sub(bytes);
        text.sample(NAME, &[("purpose", purpose), ("account", account)], bytes as f64);
    };
    let buffers = &reporter.bus.buffers;
    sample("outbound_buffers", "", buffers.outbound.used() as u64);
    sample("read_buffers", "", buffers.inbound_bytes() as u64);
    sample("mqtt", "", buffers.mqtt.get());
    sample("logins", "", crate::transport::login_budget::USED.get());
    if let Some(engine) = reporter.engine() {
        sample("caches", "", engine.cache().bytes() as u64);
        sample("queued_publishes", "", engine.backlog().iter().map(|(_, bytes)| *bytes as u64).sum());
        for account in engine.directory().accounts() {
            for (purpose, name) in budget::Purpose::ALL {
                sample(name, &account.name, account.usage.memory.get(purpose));
            }
        }
    }
    text.sample(NAME, &[("purpose", "other"), ("account", "")], other as f64);
}

fn kinds(text: &mut Exposition, name: &str, help: &str, counts: KindCounts) {
    text.family(name, "counter", help);
    for (kind, count) in [
        ("client", counts.clients),
        ("route", counts.routes),
        ("gateway", counts.gateways),
        ("leafnode", counts.leafs),
    ] {
        text.sample(name, &[("kind", kind)], count as f64);
    }
}

/// Sums over the connections to one peer.
#[derive(Debug, Default)]
struct Peer {
    name: String,
    connections: i64,
    in_msgs: i64,
    in_bytes: i64,
    out_msgs: i64,
    out_bytes: i64,
    pending: i64,
    rtt_max: Duration,
}

fn peers(text: &mut Exposition, reporter: &Reporter) {
    let mut peers: BTreeMap<String, Peer> = BTreeMap::new();
    for route in reporter.bus.links.all() {
        let sent = route.sent();
        let peer = peers.entry(route.agreement.peer_id.clone()).or_default();
        peer.name.clone_from(&route.agreement.peer_name);
        peer.connections += 1;
        peer.in_msgs = peer.in_msgs.saturating_add(signed(route.received.messages.load(Relaxed)));
        peer.in_bytes = peer.in_bytes.saturating_add(signed(route.received.bytes.load(Relaxed)));
        peer.out_msgs = peer.out_msgs.saturating_add(signed(sent.messages));
        peer.out_bytes = peer.out_bytes.saturating_add(signed(sent.bytes));
        peer.pending = peer.pending.saturating_add(signed(route.out.pending() as u64));
        peer.rtt_max = peer.rtt_max.max(route.rtt().unwrap_or_default());
    }
    type Series = (&'static str, &'static str, fn(&Peer) -> f64);
    let series: [Series; 7] = [
        ("connections", "Connections to the peer", |peer| peer.connections as f64),
        ("in_messages", "Messages from the peer over its current connections", |peer| peer.in_msgs as f64),
        ("in_bytes", "Bytes from the peer over its current connections", |peer| peer.in_bytes as f64),
        ("out_messages", "Messages to the peer over its current connections", |peer| peer.out_msgs as f64),
        ("out_bytes", "Bytes to the peer over its current connections", |peer| peer.out_bytes as f64),
        ("pending_bytes", "Bytes waiting to be written to the peer", |peer| peer.pending as f64),
        ("rtt_seconds", "Longest round trip of the peer's connections", |peer| peer.rtt_max.as_secs_f64()),
    ];
    for (name, help, value) in series {
        let family = format!("myelin_route_{name}");
        text.family(&family, "gauge", help);
        for (id, peer) in &peers {
            text.sample(&family, &[("remote_id", id), ("remote_name", &peer.name)], value(peer));
        }
    }
}

/// A Prometheus text writer. Every sample names the server.
#[derive(Debug)]
struct Exposition {
    server_id: String,
    prefix: String,
    out: String,
}

impl Exposition {
    fn new(server_id: &str) -> Self {
        Self { server_id: server_id.to_owned(), prefix: String::new(), out: String::with_capacity(16 * 1024) }
    }

    fn prefixed<'a>(&self, name: &'a str) -> Cow<'a, str> {
        match name.split_once('_') {
            Some(("gnatsd" | "jetstream", rest)) if !self.prefix.is_empty() => {
                format!("{}_{rest}", self.prefix).into()
            }
            _ => name.into(),
        }
    }

    /// Begins the samples of one name.
    fn family(&mut self, name: &str, kind: &str, help: &str) {
        let name = self.prefixed(name);
        // Writing into a string cannot fail, here and below.
        let _ = writeln!(self.out, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: f64) {
        let name = self.prefixed(name);
        let _ = write!(self.out, "{name}{{server_id=\"{}\"", escape(&self.server_id));
        for (label, text) in labels {
            let _ = write!(self.out, ",{label}=\"{}\"", escape(text));
        }
        let _ = writeln!(self.out, "}} {value}");
    }

    /// A family with one sample.
    fn gauge(&mut self, name: &str, help: &str, value: f64) {
        self.family(name, "gauge", help);
        self.sample(name, &[], value);
    }

    /// A family with one sample, of something that only grows.
    fn counter(&mut self, name: &str, help: &str, value: f64) {
        self.family(name, "counter", help);
        self.sample(name, &[], value);
    }

    /// A histogram from the upper bounds of its buckets and what is in each; the last bucket has no bound.
    fn histogram(&mut self, name: &str, help: &str, (bounds, counts): (&[f64], &[u64]), sum: f64) {
        self.family(name, "histogram", help);
        let bucket = format!("{name}_bucket");
        let bounds = bounds.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
        let mut total = 0;
        for (bound, count) in bounds.zip(counts) {
            total += count;
            self.sample(&bucket, &[("le", &bound)], total as f64);
        }
        self.sample(&format!("{name}_sum"), &[], sum);
        self.sample(&format!("{name}_count"), &[], total as f64);
    }

    /// Exports the top-level and JetStream numbers of a document, as the exporter does.
    fn document(&mut self, endpoint: &str, document: &impl Serialize) {
        let Ok(Value::Object(members)) = serde_json::to_value(document) else { return };
        self.members(endpoint, &members);
    }

    fn members(&mut self, endpoint: &str, members: &serde_json::Map<String, Value>) {
        for (key, value) in members {
            let name = format!("gnatsd_{endpoint}_{key}");
            match value {
                Value::Object(inner)
                    if matches!(
                        key.as_str(),
                        "jetstream" | "slow_consumer_stats" | "stale_connection_stats"
                    ) || endpoint.starts_with("varz_jetstream") =>
                {
                    self.members(&format!("{endpoint}_{key}"), inner);
                }
                Value::Number(number) => self.gauge(&name, key, number.as_f64().unwrap_or_default()),
                Value::String(text) if endpoint == "varz" && TEXTS.contains(&key.as_str()) => {
                    self.family(&name, "gauge", key);
                    self.sample(&name, &[("value", text)], 1.0);
                }
                _ => {}
            }
        }
    }

    fn finish(self) -> String {
        self.out
    }
}

fn escape(label: &str) -> String {
    label.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use api::monitor::Varz;

    use super::*;

    #[test]
    fn numbers_of_a_document_become_gauges_and_some_texts_labels() {
        let mut text = Exposition::new("N1");
        let varz = Varz {
            server_name: "a\"b\\c\nd".into(),
            connections: 3,
            cpu: 1.5,
            host: "h".into(),
            ..Varz::default()
        };
        text.document("varz", &varz);
        let text = text.finish();
        for line in [
            "# TYPE gnatsd_varz_connections gauge",
            "gnatsd_varz_connections{server_id=\"N1\"} 3",
            "gnatsd_varz_cpu{server_id=\"N1\"} 1.5",
            "gnatsd_varz_server_name{server_id=\"N1\",value=\"a\\\"b\\\\c\\nd\"} 1",
        ] {
            assert!(text.lines().any(|found| found == line), "no {line} in {text}");
        }
        assert!(!text.contains("gnatsd_varz_host") && !text.contains("gnatsd_varz_uptime"), "{text}");
    }

    #[test]
    fn jetstream_in_a_document_is_shown_too() {
        let mut text = Exposition::new("N1");
        let stats = api::monitor::JetStreamStats { storage: 5, ..Default::default() };
        let jetstream = api::monitor::JetStreamVarz { stats: Some(stats), ..Default::default() };
        text.document("varz", &Varz { jetstream, ..Varz::default() });
        let text = text.finish();
        assert!(text.contains("gnatsd_varz_jetstream_stats_storage{server_id=\"N1\"} 5\n"), "{text}");
        assert!(text.contains("gnatsd_varz_jetstream_stats_api_total{server_id=\"N1\"} 0\n"), "{text}");
        assert!(!text.contains("disk_io"), "{text}");
    }

    #[test]
    fn a_bucket_counts_what_the_smaller_ones_have_too() {
        let mut text = Exposition::new("N1");
        text.histogram("h", "help", (&[0.001, 1.0], &[2, 3, 4]), 5.5);
        let text = text.finish();
        for line in [
            "# TYPE h histogram",
            "h_bucket{server_id=\"N1\",le=\"0.001\"} 2",
            "h_bucket{server_id=\"N1\",le=\"1\"} 5",
            "h_bucket{server_id=\"N1\",le=\"+Inf\"} 9",
            "h_sum{server_id=\"N1\"} 5.5",
            "h_count{server_id=\"N1\"} 9",
        ] {
            assert!(text.lines().any(|found| found == line), "no {line} in {text}");
        }
    }

    #[test]
    fn samples_of_one_account_name_it() {
        let mut text = Exposition::new("N1");
        account_counters(
            &mut text,
            &[AccountStat { account: "A".into(), name: "A".into(), conns: 2, ..Default::default() }],
        );
        let expected = "gnatsd_accstatz_current_connections{server_id=\"N1\",account=\"A\",account_id=\"A\",account_name=\"A\"} 2\n";
        assert!(text.finish().contains(expected));
    }
}
