//! The table of every key: names, where it stands, whether this version has it, and what a change asks for.
//!
//! Decoding takes names and aliases from here, `reload_class` the classes, and the option reference all of it.
//! A block of plain options declares its keys with its fields, in [`crate::options`]. The keys here are decoded by hand.

mod gateway;
mod jetstream;
mod leafnodes;
mod login;
mod ocsp;
mod reference;
mod websocket;

pub use reference::reference;

use crate::declaration::Declared;
use crate::key::{Aliases, BLOCK, HOT, RESTART, ReloadClass, absent, key, optional};
pub use crate::key::{Key, Section};
use crate::options::{
    BatchLimits, JetStream, JetStreamAccountLimits, JetStreamLimits, LameDuck, Limits, Logging, Mqtt,
    Rebalance,
};

/// Every key, section by section.
pub fn keys() -> impl Iterator<Item = &'static Key> {
    KEYS.iter().copied().flatten()
}

/// The key of that name or alias, in any case.
pub(crate) fn find(section: Section, name: &str) -> Option<&'static Key> {
    keys().find(|key| key.section == section && key.is(name))
}

/// The key with that dotted path of canonical names. `None` for keys whose class is that of the block around them.
pub(crate) fn by_path(path: &str) -> Option<&'static Key> {
    let (section, name) = match path.split_once('.') {
        None => (Section::Top, path),
        Some(("cluster", name)) => (Section::Cluster, name),
        Some(("jetstream", name)) => (Section::JetStream, name),
        Some(("authorization", name)) => (Section::Authorization, name),
        Some(("websocket", name)) => (Section::WebSocket, name),
        Some(("gateway", name)) => (Section::Gateway, name),
        Some(("leafnodes", name)) => (Section::Leafnodes, name),
        Some(("mqtt", name)) => (Section::Mqtt, name),
        Some(("tls", name)) => (Section::Tls, name),
        Some(_) => return None,
    };
    find(section, name).filter(|key| key.name == name && (key.class.is_some() || !key.is_supported))
}

const KEYS: &[&[Key]] = &[
    TOP,
    Logging::KEYS,
    TOP_PROCESS,
    Limits::KEYS,
    LameDuck::KEYS,
    TOP_LINKS_AND_BLOCKS,
    AUTHORIZATION,
    ACCOUNTS,
    JetStreamAccountLimits::KEYS,
    JetStream::KEYS,
    JetStreamLimits::KEYS,
    BatchLimits::KEYS,
    Rebalance::KEYS,
    jetstream::KEYS,
    TLS,
    CLUSTER,
    gateway::KEYS,
    leafnodes::KEYS,
    websocket::KEYS,
    &[optional(Section::Top, "mqtt", &[], RESTART, ["map", "", "MQTT listener."])],
    Mqtt::KEYS,
    login::KEYS,
    ocsp::KEYS,
];

const fn top(
    name: &'static str,
    aliases: Aliases,
    class: Option<ReloadClass>,
    described: [&'static str; 3],
) -> Key {
    key(Section::Top, name, aliases, class, described)
}

#[rustfmt::skip]
const TOP: &[Key] = &[
    top("listen", &[], RESTART, ["host:port or port", "0.0.0.0:4222", "Address for clients; `host` and `port` in one."]),
    top("host", &["net"], RESTART, ["string", "0.0.0.0", "Host for clients."]),
    top("port", &[], RESTART, ["integer", "4222", "Client port. -1 picks a free port; a reload ignores changes to or from -1."]),
    top("client_advertise", &[], HOT, ["host or host:port", "", "Address advertised to clients and peers instead of the listen address."]),
    top("server_name", &[], RESTART, ["string", "server id", "Name of the server; no spaces."]),
    top("server_tags", &[], HOT, ["string or list", "", "Tags for stream placement, also shown in monitoring."]),
    top("server_metadata", &[], HOT, ["map of strings", "", "Metadata shown in monitoring. The entry `myelin.dev/finalize-upgrade-after` is the time after which an upgrade is finalized: a duration, by default `24h`, or `never`. `myelin.dev/ephemeral-storage: \"true\"` declares that a lost store never returns, so that the cluster does not wait for it."]),
];

#[rustfmt::skip]
const TOP_PROCESS: &[Key] = &[
    top("feature_flags", &[], RESTART, ["map of booleans", "", "`js_ack_fc_v2` adds the domain and account hash to ack and flow control subjects. Other flags are ignored with a warning."]),
    top("prof_port", &[], HOT, ["integer", "0", "Go profiler port of nats-server. Ignored with a warning."]),
    top("prof_block_rate", &[], HOT, ["integer", "0", "Go profiler setting of nats-server. Ignored with a warning."]),
    top("disable_sublist_cache", &["no_sublist_cache"], HOT, ["boolean", "false", "Cache setting of nats-server. Ignored with a warning."]),
    top("pid_file", &["pidfile"], HOT, ["path", "", "File that receives the process id."]),
    top("store_dir", &["storedir"], RESTART, ["directory", "", "Parent of the `jetstream` data directory. Can also be set in the `jetstream` block."]),
    top("ports_file_dir", &[], HOT, ["directory", "", "Directory for a JSON file with the ports in use."]),
    top("no_fast_producer_stall", &[], HOT, ["boolean", "false", "Drop messages for a slow consumer instead of slowing the producer."]),
];

#[rustfmt::skip]
const TOP_LINKS_AND_BLOCKS: &[Key] = &[
    top("connect_error_reports", &[], HOT, ["integer", "3600", "Log every nth failed attempt to connect a route, gateway or leafnode."]),
    top("reconnect_error_reports", &[], HOT, ["integer", "1", "Log every nth failed attempt to reconnect a route, gateway or leafnode."]),
    top("no_header_support", &[], RESTART, ["boolean", "false", "Disable message headers."]),
    top("allow_non_tls", &[], RESTART, ["boolean", "false", "Accept plain clients beside TLS."]),
    optional(Section::Top, "proxy_protocol", &[], RESTART, ["boolean", "false", "Take the client's address from a PROXY protocol header, version 1 or 2. Let only the load balancer reach the port."]),
    top("tls", &[], HOT, ["map", "", "TLS for clients."]),
    top("http", &[], RESTART, ["host:port or port", "", "Monitoring address. The host defaults to `host`."]),
    top("https", &[], RESTART, ["host:port or port", "", "HTTPS monitoring address. Uses the `tls` block."]),
    top("http_port", &["monitor_port"], RESTART, ["integer", "0", "Monitoring port."]),
    top("https_port", &[], RESTART, ["integer", "0", "Monitoring port with TLS."]),
    top("http_base_path", &[], RESTART, ["path", "/", "Path prefix of the monitoring endpoints."]),
    top("authorization", &[], HOT, ["map", "", "Client authentication."]),
    top("accounts", &[], HOT, ["map or list of names", "", "Accounts."]),
    top("mappings", &["maps"], HOT, ["map", "", "Mappings of subjects in account `$G`."]),
    optional(Section::Top, "stamp", &[], HOT, ["subject, list or map", "", "Subjects of account `$G` whose messages name their publisher."]),
    top("no_auth_user", &[], RESTART, ["string", "", "User of clients without credentials. A reload may drop it together with the user."]),
    top("system_account", &["system"], RESTART, ["string", "$SYS", "System account."]),
    top("no_system_account", &["no_system", "no_sys_acc"], RESTART, ["boolean", "false", "No system account."]),
    top("jetstream", &[], HOT, ["boolean, `enabled` or map", "off", "Enables and configures JetStream. Turning it on or off needs a restart."]),
    top("cluster", &[], RESTART, ["map", "", "Routes to other servers of this cluster."]),
];

#[rustfmt::skip]
const AUTHORIZATION: &[Key] = &[
    key(Section::Authorization, "user", &["username"], BLOCK, ["string", "", "User name shared by all clients."]),
    key(Section::Authorization, "password", &["pass"], BLOCK, ["string", "", "Its password, plain or bcrypt."]),
    key(Section::Authorization, "token", &[], BLOCK, ["string", "", "Shared token, plain or bcrypt."]),
    key(Section::Authorization, "timeout", &[], BLOCK, ["seconds or duration", "2s, or 1s more than the TLS timeout", "Authentication timeout."]),
    key(Section::Authorization, "users", &[], BLOCK, ["list", "", "Users."]),
    key(Section::Authorization, "default_permissions", &["default_permission", "permissions"], BLOCK, ["map", "", "Permissions of users without their own."]),
    key(Section::User, "user", &["username"], BLOCK, ["string", "", "Name."]),
    key(Section::User, "password", &["pass"], BLOCK, ["string", "", "Password, plain or bcrypt."]),
    key(Section::User, "permissions", &["permission", "authorization"], BLOCK, ["map", "", "Permissions."]),
    key(Section::User, "allowed_connection_types", &["connection_types", "clients"], BLOCK, ["list", "all", "Kinds of connection it may use."]),
    key(Section::Permissions, "publish", &["pub", "import"], BLOCK, ["subject, list or map", "", "Publish permissions."]),
    key(Section::Permissions, "subscribe", &["sub", "export"], BLOCK, ["subject, list or map", "", "Subscribe permissions."]),
    key(Section::Permissions, "allow_responses", &["publish_allow_responses"], BLOCK, ["boolean or map", "false", "May publish to the reply subject of a message it received."]),
    key(Section::SubjectPermission, "allow", &[], BLOCK, ["subject or list", "everything", "Allowed subjects."]),
    key(Section::SubjectPermission, "deny", &[], BLOCK, ["subject or list", "", "Denied subjects."]),
    key(Section::Responses, "max", &["max_msgs", "max_messages", "max_responses"], BLOCK, ["integer", "1", "Maximum replies per request; -1 is unlimited."]),
    key(Section::Responses, "expires", &["expiration", "ttl"], BLOCK, ["duration", "2m", "How long a reply is allowed."]),
];

#[rustfmt::skip]
const ACCOUNTS: &[Key] = &[
    key(Section::Account, "users", &[], BLOCK, ["list", "", "Users of the account."]),
    key(Section::Account, "default_permissions", &["default_permission"], BLOCK, ["map", "", "Permissions of users without their own."]),
    key(Section::Account, "limits", &[], BLOCK, ["map", "", "Limits of the account."]),
    optional(Section::Account, "nkey", &[], BLOCK, ["public account key", "", "Key shown in monitoring."]),
    key(Section::Account, "jetstream", &[], BLOCK, ["boolean, `enabled` or map", "off", "Enables JetStream for the account and sets its limits."]),
    optional(Section::Account, "msg_trace", &["trace_dest"], BLOCK, ["subject or map", "", "Traces messages that have a sampled `traceparent` header."]),
    key(Section::MessageTrace, "dest", &[], BLOCK, ["subject", "", "Subject that receives the traces."]),
    key(Section::MessageTrace, "sampling", &[], BLOCK, ["percent", "100", "Share of those messages to trace."]),
    optional(Section::Account, "stamp", &[], BLOCK, ["subject, list or map", "", "Subjects whose messages name their [verified publisher](verified-publisher.md)."]),
    key(Section::Stamp, "subjects", &[], BLOCK, ["subject or list", "", "Subjects to stamp, after mappings."]),
    key(Section::Stamp, "trusted_leafnodes", &[], BLOCK, ["string or list", "", "Users of leafnodes whose stamps are kept. A name may end in `*`."]),
    key(Section::Stamp, "trusted_routes", &[], BLOCK, ["string or list", "", "Names of servers that do not stamp, whose messages stay as they are."]),
    key(Section::Stamp, "trusted_gateways", &[], BLOCK, ["string or list", "", "The same for the names of clusters."]),
    key(Section::Account, "exports", &[], BLOCK, ["list", "", "Streams and services offered to other accounts."]),
    key(Section::Account, "imports", &[], BLOCK, ["list", "", "Streams and services of other accounts."]),
    key(Section::Account, "mappings", &["maps"], BLOCK, ["map", "", "Mappings of subjects: a destination, or a list of destinations with weights."]),
    key(Section::Export, "stream", &[], BLOCK, ["subject", "", "Subject to export as a stream."]),
    key(Section::Export, "service", &[], BLOCK, ["subject", "", "Subject to export as a service."]),
    key(Section::Export, "accounts", &[], BLOCK, ["list", "all", "Accounts that may import it."]),
    key(Section::Export, "account_token_position", &[], BLOCK, ["integer", "", "Token, from 1, that must be the name of the importing account."]),
    key(Section::Export, "response_type", &["response"], BLOCK, ["`singleton`, `stream` or `chunked`", "singleton", "How a service answers."]),
    key(Section::Export, "response_threshold", &["threshold", "response_max_time", "response_time"], BLOCK, ["duration", "2m", "Response timeout of a service."]),
    optional(Section::Export, "latency", &[], BLOCK, ["subject or map", "", "Publishes the latency of a service's requests."]),
    optional(Section::Export, "allow_trace", &[], BLOCK, ["boolean", "false", "Traces of a service's requests continue in this account."]),
    key(Section::Latency, "subject", &[], BLOCK, ["subject", "", "Subject that receives the measurements."]),
    key(Section::Latency, "sampling", &[], BLOCK, ["percent or `headers`", "100", "Requests to measure."]),
    key(Section::Import, "stream", &[], BLOCK, ["map of `account` and `subject`", "", "Stream export to import."]),
    key(Section::Import, "service", &[], BLOCK, ["map of `account` and `subject`", "", "Service export to import."]),
    key(Section::Import, "prefix", &[], BLOCK, ["subject", "", "Prefix for the imported stream's subjects."]),
    key(Section::Import, "to", &[], BLOCK, ["subject", "the subject", "Subject in this account, with `$1` or `{{wildcard(1)}}` for wildcards."]),
    key(Section::Import, "share", &[], BLOCK, ["boolean", "false", "Share client details with the service, and let stamps pass."]),
    optional(Section::Import, "allow_trace", &[], BLOCK, ["boolean", "false", "Traces of a stream's messages continue in this account."]),
    key(Section::ImportSource, "account", &[], BLOCK, ["string", "", "The account that exports it."]),
    key(Section::ImportSource, "subject", &[], BLOCK, ["subject", "", "Subject in the exporting account."]),
    key(Section::Destination, "destination", &["dest"], BLOCK, ["subject", "", "Destination subject; may use mapping functions."]),
    key(Section::Destination, "weight", &[], BLOCK, ["percent", "", "Share of the messages."]),
    key(Section::Destination, "cluster", &[], BLOCK, ["string", "", "Cluster that the mapping applies to."]),
    key(Section::AccountLimits, "max_connections", &["max_conn"], BLOCK, ["integer", "-1", "Maximum connections; -1 is unlimited."]),
    key(Section::AccountLimits, "max_subscriptions", &["max_subs"], BLOCK, ["integer", "-1", "Maximum subscriptions per connection."]),
    key(Section::AccountLimits, "max_payload", &["max_pay"], BLOCK, ["integer", "-1", "Largest message."]),
    key(Section::AccountLimits, "max_leafnodes", &["max_leafs"], BLOCK, ["integer", "-1", "Leafnode connections."]),
    optional(Section::AccountLimits, "rate_limit", &[], BLOCK, ["map", "", "Publish rate of the account's connections on one server. A Myelin extension."]),
    key(Section::RateLimit, "messages", &[], BLOCK, ["integer", "unlimited", "Messages per second. Faster publishers are slowed down."]),
    key(Section::RateLimit, "bytes", &[], BLOCK, ["size", "unlimited", "Bytes of headers and payloads per second."]),
];

#[rustfmt::skip]
const TLS: &[Key] = &[
    key(Section::Tls, "cert_file", &[], BLOCK, ["path", "", "Certificate chain, PEM."]),
    key(Section::Tls, "key_file", &[], BLOCK, ["path", "", "Private key, PEM."]),
    key(Section::Tls, "ca_file", &[], BLOCK, ["path", "", "Trusted CA certificates, PEM."]),
    key(Section::Tls, "certs", &["certificates"], BLOCK, ["list", "", "Several certificates instead of one."]),
    key(Section::Tls, "verify", &[], BLOCK, ["boolean or `optional`", "false", "Require a client certificate. With `optional`, verify one only if the client presents it. Routes and gateways always require one."]),
    key(Section::Tls, "verify_and_map", &[], RESTART, ["boolean", "false", "Require a client certificate and map it to a user."]),
    key(Section::Tls, "verify_cert_and_check_known_urls", &[], BLOCK, ["boolean", "false", "Routes and gateways only: the certificate must name the host of a configured URL."]),
    key(Section::Tls, "insecure", &[], BLOCK, ["boolean", "false", "Skip certificate verification on outgoing routes, gateways and leafnodes."]),
    key(Section::Tls, "timeout", &[], BLOCK, ["seconds or duration", "2s", "Handshake timeout."]),
    key(Section::Tls, "connection_rate_limit", &[], RESTART, ["integer", "0", "Maximum handshakes per second; 0 is unlimited."]),
    key(Section::Tls, "cipher_suites", &[], BLOCK, ["list", "", "Cipher suites in order of preference."]),
    key(Section::Tls, "curve_preferences", &[], BLOCK, ["list", "", "Curves in order of preference."]),
    key(Section::Tls, "min_version", &[], BLOCK, ["`\"1.2\"` or `\"1.3\"`", "1.2", "Lowest protocol version."]),
    key(Section::Tls, "pinned_certs", &[], BLOCK, ["list of hex", "", "SHA-256 of the public keys that are accepted."]),
    key(Section::Tls, "handshake_first", &["first", "immediate"], BLOCK, ["boolean, `auto` or duration", "false", "Handshake before INFO."]),
    optional(Section::Tls, "allow_insecure_cipher_suites", &[], BLOCK, ["boolean", "false", "Ignored with a warning: insecure suites are not available."]),
    absent(Section::Tls, "cert_store", &[]),
    absent(Section::Tls, "cert_match_by", &[]),
    absent(Section::Tls, "cert_match", &[]),
    absent(Section::Tls, "cert_match_skip_invalid", &[]),
    absent(Section::Tls, "ca_certs_match", &[]),
    key(Section::Certificate, "cert_file", &[], BLOCK, ["path", "", "Certificate chain, PEM."]),
    key(Section::Certificate, "key_file", &[], BLOCK, ["path", "", "Private key, PEM."]),
];

#[rustfmt::skip]
const CLUSTER: &[Key] = &[
    key(Section::Cluster, "name", &[], HOT, ["string", "random", "Name of the cluster; no spaces."]),
    key(Section::Cluster, "listen", &[], RESTART, ["host:port or port", "", "Address for routes; `host` and `port` in one."]),
    key(Section::Cluster, "host", &["net"], RESTART, ["string", "0.0.0.0", "Host for routes."]),
    key(Section::Cluster, "port", &[], RESTART, ["integer", "0", "Route port; 0 disables clustering."]),
    key(Section::Cluster, "authorization", &[], HOT, ["map", "", "User, password and timeout of routes."]),
    key(Section::Cluster, "permissions", &[], HOT, ["map", "", "Subjects received from peers (import) and sent to them (export)."]),
    key(Section::Cluster, "routes", &[], HOT, ["list of URLs", "", "Routes to dial."]),
    key(Section::Cluster, "tls", &[], HOT, ["map", "", "TLS for incoming and outgoing routes."]),
    key(Section::Cluster, "advertise", &["cluster_advertise"], HOT, ["host or host:port", "", "Address advertised to peers."]),
    key(Section::Cluster, "no_advertise", &[], HOT, ["boolean", "false", "Do not tell clients the addresses of peers."]),
    key(Section::Cluster, "connect_retries", &[], HOT, ["integer", "0", "Attempts to reach a peer found by gossip."]),
    key(Section::Cluster, "connect_backoff", &[], HOT, ["boolean", "false", "Wait longer between attempts."]),
    key(Section::Cluster, "pool_size", &[], HOT, ["integer", "3", "Connections to each peer; -1 disables pooling."]),
    key(Section::Cluster, "accounts", &[], HOT, ["list", "", "Accounts with a connection of their own."]),
    key(Section::Cluster, "compression", &[], HOT, ["boolean, mode or map", "accept", "Compression of routes: `off`, `accept`, `s2_fast` (`true`), `s2_better`, `s2_best`, `s2_uncompressed` or `s2_auto`."]),
    key(Section::Cluster, "ping_interval", &[], HOT, ["duration up to 30s", "as clients, up to 30s", "Time between PINGs."]),
    key(Section::Cluster, "ping_max", &[], HOT, ["integer", "as clients", "Unanswered PINGs before a route is stale."]),
    key(Section::Cluster, "write_deadline", &[], HOT, ["duration", "as clients", "Timeout for one socket write."]),
    key(Section::Cluster, "write_timeout", &[], HOT, ["`default`, `close` or `retry`", "retry", "Action when `write_deadline` is exceeded."]),
    key(Section::ClusterAuthorization, "user", &["username"], BLOCK, ["string", "", "User name."]),
    key(Section::ClusterAuthorization, "password", &["pass"], BLOCK, ["string", "", "Its password, plain or bcrypt."]),
    key(Section::ClusterAuthorization, "timeout", &[], BLOCK, ["seconds or duration", "2s, or 1s more than the TLS timeout", "Authentication timeout."]),
    key(Section::ClusterAuthorization, "permissions", &["default_permissions", "default_permission"], BLOCK, ["map", "", "Deprecated form of `cluster.permissions`."]),
    // These have error texts of their own.
    optional(Section::ClusterAuthorization, "proxy_required", &[], BLOCK, ["", "", "Refused."]),
    key(Section::ClusterAuthorization, "token", &[], BLOCK, ["", "", "Refused."]),
    key(Section::ClusterAuthorization, "users", &[], BLOCK, ["", "", "Refused."]),
    optional(Section::ClusterAuthorization, "auth_callout", &["auth_hook"], BLOCK, ["", "", "Refused."]),
    key(Section::Compression, "mode", &[], BLOCK, ["string", "as `compression`", "The mode."]),
    optional(Section::Compression, "rtt_thresholds", &["thresholds", "rtts", "rtt"], BLOCK, ["list of durations", "10ms, 50ms, 100ms", "For `s2_auto`: highest round-trip times for no, fast, better and best compression."]),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_stands_twice_in_a_section() {
        let mut seen = std::collections::HashSet::new();
        for key in keys() {
            for name in std::iter::once(&key.name).chain(key.aliases) {
                assert!(seen.insert((key.section, *name)), "{name} twice in {:?}", key.section);
            }
        }
    }

    #[test]
    fn supported_keys_are_described() {
        for key in keys().filter(|key| key.is_supported) {
            assert!(key.summary.ends_with('.'), "{} has no summary", key.name);
        }
    }
}
