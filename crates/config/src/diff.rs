//! Lists the options that differ between two configurations, each with its reload class.

mod links;
mod login;

use std::fmt::Debug;

use api::duration::short_text;

use crate::Secret;
use crate::declaration::{Declared, Difference};
use crate::key::ReloadClass;
use crate::options::{
    Address, Backup, BatchLimits, Cipher, Cluster, Credentials, DEFAULT_SYSTEM_ACCOUNT, ExtensionHint,
    JetStream, JetStreamLimits, Listen, LogFormat, Logging, Monitoring, Options, Port, Rebalance, RoutePool,
    SyncMode, SyslogAddress, Tls, WriteTimeout,
};
use crate::reload_class::reload_class;
use crate::show::Show;

/// Calls `differ.method(arguments.., &old.field, &new.field)` for each row. The caller compares the fields after
/// `except`. A field that is in neither list does not compile, so a reload cannot overlook a new option.
macro_rules! compare_fields {
    ($differ:ident, $old:ident, $new:ident, $type:ident {
        $($field:ident: $method:ident($($argument:expr),*),)*
    } $(except $($other:ident),*)?) => {
        let crate::options::$type { $($field: _,)* $($($other: _,)*)? } = $old;
        $($differ.$method($($argument,)* &$old.$field, &$new.$field);)*
    };
}
use compare_fields;

/// One changed option.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Its dotted path with canonical names.
    pub path: String,
    /// Its name in nats-server's reload errors.
    pub field: &'static str,
    /// The old value; secrets are not shown.
    pub old: String,
    /// The new value; secrets are not shown.
    pub new: String,
    /// Whether a reload can apply the change.
    pub class: ReloadClass,
    /// The end of nats-server's error, if that error shows no values.
    refused: Option<&'static str>,
}

impl Change {
    /// The error of a reload that cannot apply this change.
    pub fn refusal(&self) -> String {
        if let Some(refused) = self.refused {
            return format!("config reload not supported for {refused}");
        }
        format!("config reload not supported for {}: old={}, new={}", self.field, self.old, self.new)
    }
}

/// Compares two sets of options.
pub fn diff(old: &Options, new: &Options) -> Vec<Change> {
    let mut differ = Differ { changes: Vec::new() };
    // `store_dir` is compared with `jetstream`, and `finalize_upgrade_after` comes from `server_metadata`.
    compare_fields!(differ, old, new, Options {
        listen: listen(),
        monitoring: monitoring(),
        server_name: compare("server_name", "ServerName"),
        server_tags: compare("server_tags", "Tags"),
        server_metadata: compare_block("server_metadata", "Metadata"),
        js_ack_fc_v2: compare("feature_flags", "FeatureFlags"),
        pid_file: compare("pid_file", "PidFile"),
        ports_file_dir: compare("ports_file_dir", "PortsFileDir"),
        connect_error_reports: compare("connect_error_reports", "ConnectErrorReports"),
        reconnect_error_reports: compare("reconnect_error_reports", "ReconnectErrorReports"),
        lame_duck: declared(""),
        logging: logging(),
        limits: declared(""),
        tls: tls(),
        authorization: authorization(),
        accounts: compare_block("accounts", "Accounts"),
        mappings: compare_block("mappings", "Mappings"),
        stamp: compare_block("stamp", "Stamp"),
        no_auth_user: no_auth_user(new),
        system_account: system_account(),
        no_system_account: compare("no_system_account", "NoSystemAccount"),
        trusted_proxies: compare_hidden("proxies", "Proxies"),
        oidc: compare_hidden("oidc", "OIDC"),
        trust: trust(),
        websocket: websocket(),
        mqtt: mqtt(),
        gateway: gateway(),
        leafnodes: leafnodes(),
        default_js_domain: compare_block("default_js_domain", "JsAccDefaultDomain"),
        ocsp: compare_block("ocsp", "OCSPConfig"),
        ocsp_cache: compare_block("ocsp_cache", "OCSPCacheConfig"),
        jetstream: jetstream([old, new]),
        cluster: cluster(),
    } except store_dir, finalize_upgrade_after);
    differ.changes
}

struct Differ {
    changes: Vec<Change>,
}

impl Differ {
    /// Compares two values that can be shown.
    fn compare<T: PartialEq + Show>(&mut self, path: &str, field: &'static str, old: &T, new: &T) {
        if old != new {
            self.push(path, field, old.show(), new.show());
        }
    }

    /// Compares two blocks. They are shown in their `Debug` form, which hides secrets.
    fn compare_block<T: PartialEq + Debug>(&mut self, path: &str, field: &'static str, old: &T, new: &T) {
        if old != new {
            self.push(path, field, format!("{old:?}"), format!("{new:?}"));
        }
    }

    fn push(&mut self, path: &str, field: &'static str, old: String, new: String) {
        let class = reload_class(path);
        assert!(class.is_some(), "changed option {path} is not in the table of options");
        let class = class.unwrap_or(ReloadClass::Refused);
        self.changes.push(Change { path: path.into(), field, old, new, class, refused: None });
    }

    fn listen(&mut self, old: &Listen, new: &Listen) {
        self.compare("host", "Host", &old.address.host, &new.address.host);
        // A change from or to a random port is ignored, as in nats-server.
        if old.address.port != Port::Random && new.address.port != Port::Random {
            self.compare("port", "Port", &old.address.port, &new.address.port);
        }
        compare_fields!(self, old, new, Listen {
            client_advertise: compare("client_advertise", "ClientAdvertise"),
            allow_non_tls: compare("allow_non_tls", "AllowNonTLS"),
            proxy_protocol: compare("proxy_protocol", "ProxyProtocol"),
            no_header_support: compare("no_header_support", "NoHeaderSupport"),
            no_fast_producer_stall: compare("no_fast_producer_stall", "NoFastProducerStall"),
        } except address);
    }

    fn monitoring(&mut self, old: &Monitoring, new: &Monitoring) {
        self.address(["http", "http"], ["HTTPHost", "HTTPPort"], old.http.as_ref(), new.http.as_ref());
        self.address(["https", "https"], ["HTTPHost", "HTTPSPort"], old.https.as_ref(), new.https.as_ref());
        compare_fields!(self, old, new, Monitoring {
            http_base_path: compare("http_base_path", "HTTPBasePath"),
        } except http, https);
    }

    /// Reports the host and the port of an address as separate changes.
    fn address(
        &mut self,
        [host_path, port_path]: [&str; 2],
        [host_field, port_field]: [&'static str; 2],
        old: Option<&Address>,
        new: Option<&Address>,
    ) {
        let host = |address: Option<&Address>| address.map(|address| address.host.clone());
        let port = |address: Option<&Address>| address.map(|address| address.port);
        self.compare(host_path, host_field, &host(old), &host(new));
        // A change from or to a random port is ignored, because only the running server knows its number.
        if !port(old).zip(port(new)).is_some_and(|(old, new)| old == Port::Random || new == Port::Random) {
            self.compare(port_path, port_field, &port(old), &port(new));
        }
    }

    /// Compares every field of a declared block, whose keys have this prefix in their paths.
    fn declared<T: Declared>(&mut self, prefix: &str, old: &T, new: &T) {
        for Difference { name, reported, old, new } in old.differences(new) {
            self.push(&format!("{prefix}{name}"), reported, old.show(), new.show());
        }
    }

    /// The change of this path, if there is one.
    fn find(&mut self, path: &str) -> Option<&mut Change> {
        self.changes.iter_mut().find(|change| change.path == path)
    }

    fn logging(&mut self, old: &Logging, new: &Logging) {
        self.declared("", old, new);
        if old.file != new.file {
            // A new file is opened with the new limits.
            for change in &mut self.changes {
                if matches!(change.path.as_str(), "log_size_limit" | "log_max_num") {
                    change.class = ReloadClass::Hot;
                }
            }
        }
    }

    fn tls(&mut self, old: &Option<Tls>, new: &Option<Tls>) {
        let (old, new) = (old.as_ref(), new.as_ref());
        let map = |tls: Option<&Tls>| tls.is_some_and(|tls| tls.map);
        let rate = |tls: Option<&Tls>| tls.and_then(|tls| tls.connection_rate_limit);
        self.compare("tls.verify_and_map", "TLSMap", &map(old), &map(new));
        self.compare("tls.connection_rate_limit", "TLSRateLimit", &rate(old), &rate(new));
        let rest =
            |tls: Option<&Tls>| tls.map(|tls| Tls { map: false, connection_rate_limit: None, ..tls.clone() });
        self.compare_block("tls", "TLSConfig", &rest(old), &rest(new));
    }

    /// The option may be removed together with the user that it names.
    fn no_auth_user(&mut self, options: &Options, old: &Option<String>, new: &Option<String>) {
        self.compare("no_auth_user", "NoAuthUser", old, new);
        if let (Some(name), None) = (old, new)
            && !options.users().any(|(_, user)| user.username == *name)
        {
            self.amend(|change| change.class = ReloadClass::Hot);
        }
    }

    fn system_account(&mut self, old: &Option<String>, new: &Option<String>) {
        let [from, to] = [old, new].map(|name| name.as_deref().unwrap_or(DEFAULT_SYSTEM_ACCOUNT));
        if from != to {
            self.push("system_account", "SystemAccount", old.show(), new.show());
        }
    }

    fn jetstream(&mut self, [from, to]: [&Options; 2], old: &JetStream, new: &JetStream) {
        self.declared("jetstream.", old, new);
        self.store_dir(from, to);
        let enabled = [old.enabled, new.enabled];
        self.storage_limit("jetstream.max_memory_store", enabled, old.max_memory_store, new.max_memory_store);
        self.storage_limit("jetstream.max_file_store", enabled, old.max_file_store, new.max_file_store);
        // nats-server reports the opposite of this option.
        if let Some(change) = self.find("jetstream.strict") {
            (change.old, change.new) = ((!old.strict).show(), (!new.strict).show());
        }
        if let Some(change) = self.find("jetstream.cluster_id") {
            let id = |options: &JetStream| options.cluster_id.map(|id| format!("{id:016x}")).show();
            (change.old, change.new) = (id(old), id(new));
        }
    }

    /// `store_dir` may change while JetStream is disabled, and may be removed by the reload that disables it.
    fn store_dir(&mut self, old: &Options, new: &Options) {
        if old.store_dir == new.store_dir {
            return;
        }
        self.push("store_dir", "StoreDir", old.store_dir.show(), new.store_dir.show());
        let Some(change) = self.changes.last_mut() else { return };
        if !old.jetstream.enabled || (new.store_dir.is_none() && !new.jetstream.enabled) {
            change.class = ReloadClass::Hot;
        } else {
            let is_gone = new.store_dir.is_none();
            change.refused =
                Some(if is_gone { "jetstream storage dir" } else { "jetstream storage directory" });
        }
    }

    /// While JetStream is enabled, a limit may only grow, or be removed by the reload that disables JetStream.
    fn storage_limit(
        &mut self,
        path: &str,
        [was_enabled, is_enabled]: [bool; 2],
        old: Option<u64>,
        new: Option<u64>,
    ) {
        let Some(change) = self.find(path) else { return };
        let refused = match (old, new) {
            _ if !was_enabled => None,
            (Some(old), Some(new)) if new > old => None,
            (Some(_), None) if !is_enabled => None,
            (Some(_), None) => Some("jetstream max memory and max store"),
            (None, _) => Some("jetstream dynamic max memory and store"),
            _ => Some("decreasing jetstream max memory and store"),
        };
        change.refused = refused;
        change.class = if refused.is_some() { ReloadClass::Restart } else { ReloadClass::Hot };
    }

    fn cluster(&mut self, old: &Option<Cluster>, new: &Option<Cluster>) {
        let none = Cluster::default();
        let [old, new] = [old, new].map(|block| block.as_ref().unwrap_or(&none));
        let paths = ["cluster.host", "cluster.port"];
        self.address(paths, ["cluster host", "cluster port"], old.listen.as_ref(), new.listen.as_ref());
        compare_fields!(self, old, new, Cluster {
            name: compare("cluster.name", "Cluster"),
            authorization: compare_block("cluster.authorization", "Cluster"),
            permissions: compare_block("cluster.permissions", "Cluster"),
            tls: compare_block("cluster.tls", "Cluster"),
            advertise: compare("cluster.advertise", "Cluster"),
            no_advertise: compare("cluster.no_advertise", "Cluster"),
            connect_retries: compare("cluster.connect_retries", "Cluster"),
            connect_backoff: compare("cluster.connect_backoff", "Cluster"),
            pool: compare("cluster.pool_size", "Cluster"),
            pinned_accounts: compare("cluster.accounts", "Cluster"),
            ping_interval: compare("cluster.ping_interval", "Cluster"),
            ping_max: compare("cluster.ping_max", "Cluster"),
            write_deadline: compare("cluster.write_deadline", "Cluster"),
            write_timeout: compare("cluster.write_timeout", "Cluster"),
        } except listen, routes, compression, rtt_thresholds);
        let routes = |cluster: &Cluster| cluster.routes.iter().map(ToString::to_string).collect::<Vec<_>>();
        if old.routes != new.routes {
            self.push("cluster.routes", "Routes", routes(old).show(), routes(new).show());
        }
        let [from, to] = [old, new].map(|cluster| (cluster.compression, &cluster.rtt_thresholds));
        self.compare_block("cluster.compression", "Cluster", &from, &to);
    }
}

/// Blocks are shown in their `Debug` form, in which secrets print nothing.
macro_rules! show_as_debugged {
    ($($type:ty),*) => {
        $(impl Show for $type {
            fn show(&self) -> String {
                format!("{self:?}")
            }
        })*
    };
}

show_as_debugged!(Address, BatchLimits, Credentials, JetStreamLimits);
show_as_debugged!(Option<Backup>, Option<ExtensionHint>, Option<Rebalance>, Option<Secret>, Option<Tls>);

impl Show for Option<SyslogAddress> {
    fn show(&self) -> String {
        self.as_ref().map(ToString::to_string).show()
    }
}

impl Show for Option<Port> {
    fn show(&self) -> String {
        self.as_ref().map_or_else(|| "0".into(), Show::show)
    }
}

impl Show for Port {
    fn show(&self) -> String {
        self.to_string()
    }
}

impl Show for WriteTimeout {
    fn show(&self) -> String {
        match self {
            Self::Default => "default",
            Self::Close => "close",
            Self::Retry => "retry",
        }
        .into()
    }
}

impl Show for LogFormat {
    fn show(&self) -> String {
        match self {
            Self::Text => "text",
            Self::Json => "json",
        }
        .into()
    }
}

impl Show for SyncMode {
    fn show(&self) -> String {
        match self {
            Self::Always => "always".into(),
            Self::Interval(interval) => short_text(*interval),
        }
    }
}

impl Show for Cipher {
    fn show(&self) -> String {
        match self {
            Self::ChaCha => "ChaCha20-Poly1305",
            Self::Aes => "AES-GCM",
        }
        .into()
    }
}

impl Show for RoutePool {
    fn show(&self) -> String {
        match self {
            Self::Disabled => "-1".into(),
            Self::Size(size) => size.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::Overrides;
    use crate::lang::{Source, parse};
    use crate::load_tree;

    struct Nothing;

    impl Source for Nothing {
        fn read(&self, path: &str) -> Result<String, String> {
            Err(path.into())
        }

        fn env(&self, _: &str) -> Option<String> {
            None
        }
    }

    fn options(text: &str) -> Options {
        let tree = parse(text, &Nothing).unwrap();
        load_tree(&tree, None, &Overrides::default())
            .unwrap_or_else(|errors| panic!("{text}: {errors:?}"))
            .options
    }

    fn changes(old: &str, new: &str) -> Vec<Change> {
        diff(&options(old), &options(new))
    }

    /// The expected texts are nats-server's errors for the same files.
    #[test]
    fn refusals_have_the_texts_of_the_reference() {
        for (old, new, expected) in [
            ("port: 14222", "port: 14223", "Port: old=14222, new=14223"),
            ("host: 127.0.0.1", "host: 127.0.0.2", "Host: old=127.0.0.1, new=127.0.0.2"),
            ("server_name: a", "server_name: b", "ServerName: old=a, new=b"),
            ("max_subscriptions: 5", "max_subscriptions: 6", "MaxSubs: old=5, new=6"),
            ("max_sub_tokens: 5", "max_sub_tokens: 6", "MaxSubTokens: old=5, new=6"),
            ("max_closed_clients: 5", "max_closed_clients: 6", "MaxClosedClients: old=5, new=6"),
            ("write_timeout: close", "write_timeout: retry", "WriteTimeout: old=close, new=retry"),
            ("lame_duck_duration: 40s", "lame_duck_duration: 50s", "LameDuckDuration: old=40s, new=50s"),
            (
                "lame_duck_grace_period: 4s",
                "lame_duck_grace_period: 5s",
                "LameDuckGracePeriod: old=4s, new=5s",
            ),
            ("no_header_support: true", "no_header_support: false", "NoHeaderSupport: old=true, new=false"),
            ("allow_non_tls: true", "allow_non_tls: false", "AllowNonTLS: old=true, new=false"),
            ("http: \"127.0.0.1:18333\"", "http: \"127.0.0.1:18334\"", "HTTPPort: old=18333, new=18334"),
            (
                "http: \"127.0.0.1:18333\"",
                "http: \"127.0.0.2:18333\"",
                "HTTPHost: old=127.0.0.1, new=127.0.0.2",
            ),
            ("http_base_path: /a", "http_base_path: /b", "HTTPBasePath: old=/a, new=/b"),
            ("log_size_limit: 1000", "log_size_limit: 2000", "LogSizeLimit: old=1000, new=2000"),
            ("log_max_num: 2", "log_max_num: 3", "LogMaxFiles: old=2, new=3"),
            ("accounts {A {}}\nsystem_account: A", "accounts {A {}}", "SystemAccount: old=A, new="),
            ("accounts {A {}}", "accounts {A {}}\nsystem_account: A", "SystemAccount: old=, new=A"),
            ("port: 1", "port: 1, no_system_account: true", "NoSystemAccount: old=false, new=true"),
            (
                "authorization {users: [{user: a}]}\nno_auth_user: a",
                "authorization {users: [{user: a}]}",
                "NoAuthUser: old=a, new=",
            ),
            (
                "cluster {name: a, listen: \"127.0.0.1:16333\"}",
                "cluster {name: a, listen: \"127.0.0.1:16334\"}",
                "cluster port: old=16333, new=16334",
            ),
            (
                "cluster {name: a, listen: \"127.0.0.1:16333\"}",
                "cluster {name: a, listen: \"127.0.0.2:16333\"}",
                "cluster host: old=127.0.0.1, new=127.0.0.2",
            ),
            ("port: 1", "port: 1, cluster {listen: \"h:1\"}", "cluster host: old=, new=h"),
            ("jetstream {store_dir: a}", "jetstream {store_dir: b}", "jetstream storage directory"),
            ("jetstream {store_dir: a}", "jetstream {}", "jetstream storage dir"),
            ("jetstream {max_mem: 5}", "jetstream {max_mem: 4}", "decreasing jetstream max memory and store"),
            ("jetstream {}", "jetstream {max_file: 4}", "jetstream dynamic max memory and store"),
            ("jetstream {max_mem: 5}", "jetstream {}", "jetstream max memory and max store"),
            ("jetstream {domain: a}", "jetstream {domain: b}", "JetStreamDomain: old=a, new=b"),
            // nats-server can reload this option.
            ("port: 1", "port: 1, jetstream: true", "JetStream: old=false, new=true"),
            ("jetstream {store_dir: a}", "jetstream: false", "JetStream: old=true, new=false"),
        ] {
            let changes = changes(old, new);
            let refused: Vec<String> = changes
                .iter()
                .filter(|change| change.class != ReloadClass::Hot)
                .map(Change::refusal)
                .collect();
            assert_eq!(
                refused.first(),
                Some(&format!("config reload not supported for {expected}")),
                "{new}"
            );
        }
    }

    #[test]
    fn hot_changes_are_hot() {
        for (old, new, path) in [
            ("port: 1", "port: 1, max_payload: 5", "max_payload"),
            ("port: 1", "port: 1, authorization { token: x }", "authorization"),
            ("port: 1", "port: 1, accounts { A {} }", "accounts"),
            ("port: 1", "port: 1, tls { cert_file: a, key_file: b }", "tls"),
            ("cluster { port: 1, name: a }", "cluster { port: 1, name: b }", "cluster.name"),
            ("cluster { port: 1 }", "cluster { port: 1, routes: [\"nats://a:1\"] }", "cluster.routes"),
            ("cluster { port: 1 }", "cluster { port: 1, pool_size: 5 }", "cluster.pool_size"),
            ("port: 1", "port: 1, log_format: json", "log_format"),
            ("jetstream {max_mem: 5}", "jetstream {max_mem: 6}", "jetstream.max_memory_store"),
            ("jetstream {}", "jetstream {limits {max_ack_pending: 6}}", "jetstream.limits"),
            ("store_dir: a", "store_dir: b", "store_dir"),
        ] {
            let changes = changes(old, new);
            assert_eq!(changes.len(), 1, "{new}: {changes:?}");
            assert_eq!((changes[0].path.as_str(), changes[0].class), (path, ReloadClass::Hot), "{new}");
        }
    }

    #[test]
    fn some_classes_depend_on_the_rest() {
        assert_eq!(changes("port: 1", "port: -1"), []);
        assert_eq!(changes("port: -1", "port: 2"), []);
        assert_eq!(changes("system_account: '$SYS'", "port: 4222"), []);
        let gone = changes("authorization {users: [{user: a}]}\nno_auth_user: a", "authorization {token: x}");
        assert!(gone.iter().all(|change| change.class == ReloadClass::Hot), "{gone:?}");
        let moved = changes("log_size_limit: 1, log_file: a", "log_size_limit: 2, log_file: b");
        assert!(moved.iter().all(|change| change.class == ReloadClass::Hot), "{moved:?}");
        let mapped = changes(
            "tls { cert_file: a, key_file: b }",
            "tls { cert_file: a, key_file: b, verify_and_map: true, connection_rate_limit: 5 }",
        );
        let classes: Vec<_> = mapped.iter().map(|change| (change.path.as_str(), change.class)).collect();
        assert_eq!(
            classes,
            [
                ("tls.verify_and_map", ReloadClass::Restart),
                ("tls.connection_rate_limit", ReloadClass::Restart),
                ("tls", ReloadClass::Hot)
            ]
        );
    }

    #[test]
    fn what_is_in_use_may_go_together_with_jetstream() {
        let gone = changes("jetstream {store_dir: a, max_mem: 5, max_file: 6}", "jetstream: false");
        assert_eq!(gone.len(), 4, "{gone:?}");
        let refused: Vec<_> = gone.iter().filter(|change| change.class != ReloadClass::Hot).collect();
        assert_eq!(refused.len(), 1, "{gone:?}");
        assert_eq!(refused[0].path, "jetstream.enabled");
    }

    #[test]
    fn changes_show_no_secret() {
        let changes = changes(
            "authorization { user: u, password: hunter2 }, cluster { port: 1, routes: [\"nats://u:hunter2@a:1\"] }",
            "authorization { user: u, password: hunter3 }, cluster { port: 1, routes: [\"nats://u:hunter3@a:1\"], \
             authorization { user: u, password: hunter2 } }",
        );
        assert_eq!(changes.len(), 3, "{changes:?}");
        assert!(!format!("{changes:?}").contains("hunter"), "{changes:?}");
    }
}
