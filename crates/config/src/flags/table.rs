//! Every flag: its names, what it sets, and its line of the usage text.

use std::fmt::Write;

use super::HEALTH_URL_DEFAULT;
use super::overrides::Overrides;
use crate::Secret;
use crate::options::SyslogAddress;

/// One flag.
pub(super) struct Flag {
    /// Names without dashes.
    names: &'static [&'static str],
    /// Name of its value in the usage text; empty for a switch.
    value: &'static str,
    pub(super) setting: Setting,
    help: &'static str,
}

/// What a flag sets.
pub(super) enum Setting {
    Switch(fn(&mut Overrides, bool)),
    Text(fn(&mut Overrides, String)),
    Number(fn(&mut Overrides, i64)),
    Checked(fn(&mut Overrides, &str) -> Result<(), String>),
    ConfigFile,
    Test,
    TestReload,
    Signal,
    Version,
    Help,
    HelpTls,
}

impl Flag {
    pub(super) fn takes_value(&self) -> bool {
        !self.value.is_empty()
    }
}

/// The flag of that name. A hyphen can stand for an underscore, as in the subcommands' `--store-dir`.
pub(super) fn find(name: &str) -> Option<&'static Flag> {
    let name = &*name.replace('-', "_");
    SECTIONS.iter().flat_map(|(_, flags)| *flags).find(|flag| flag.names.contains(&name))
}

const fn flag(
    names: &'static [&'static str],
    value: &'static str,
    setting: Setting,
    help: &'static str,
) -> Flag {
    Flag { names, value, setting, help }
}

const SECTIONS: &[(&str, &[Flag])] = &[
    ("Server", SERVER),
    ("Logging", LOGGING),
    ("Authorization", AUTHORIZATION),
    ("TLS", TLS),
    ("Cluster", CLUSTER),
    ("Other", OTHER),
];

#[rustfmt::skip]
const SERVER: &[Flag] = &[
    flag(&["a", "addr", "net"], "host", Setting::Text(|o, v| o.host = Some(v)), "address for clients (default 0.0.0.0)"),
    flag(&["p", "port"], "port", Setting::Checked(|o, v| o.set_port(v)), "port for clients (default 4222)"),
    flag(&["n", "name", "server_name"], "name", Setting::Text(|o, v| o.server_name = Some(v)), "name of the server"),
    flag(&["P", "pid"], "file", Setting::Text(|o, v| o.pid_file = Some(v)), "write the process ID to this file"),
    flag(&["m", "http_port"], "port", Setting::Checked(|o, v| o.set_http_port(v)), "HTTP monitoring port"),
    flag(&["ms", "https_port"], "port", Setting::Checked(|o, v| o.set_https_port(v)), "HTTPS monitoring port"),
    flag(&["c", "config"], "file", Setting::ConfigFile, "configuration file"),
    flag(&["t"], "", Setting::Test, "check the configuration file and exit"),
    flag(&["test_reload"], "file", Setting::TestReload, "with -t, also check whether a reload can change to this file;\nexits with 3 if that needs a restart"),
    flag(&["sl", "signal"], "command[=pid]", Setting::Signal, "send stop, quit, term, reopen, reload or ldm to a running server;\nthe pid may end in * or be a file that holds one"),
    flag(&["client_advertise"], "address", Setting::Text(|o, v| o.client_advertise = Some(v)), "client address to advertise"),
    flag(&["ports_file_dir"], "directory", Setting::Text(|o, v| o.ports_file_dir = Some(v)), "directory for a file with the ports in use"),
    flag(&["sd", "store_dir"], "directory", Setting::Text(|o, v| o.store_dir = Some(v)), "JetStream storage directory"),
    flag(&["js", "jetstream"], "", Setting::Switch(|o, v| o.jetstream = Some(v)), "enable JetStream"),
    flag(&["console"], "", Setting::Switch(|o, v| o.console = v), "serve the web console on the WebSocket listener,\nor else on 127.0.0.1:8080"),
];

#[rustfmt::skip]
const LOGGING: &[Flag] = &[
    flag(&["l", "log"], "file", Setting::Text(|o, v| o.log_file = Some(v)), "log file instead of standard error"),
    flag(&["log_size_limit"], "bytes", Setting::Checked(|o, v| o.set_log_size_limit(v)), "size at which the log file is rotated"),
    flag(&["s", "syslog"], "", Setting::Switch(|o, v| o.syslog = Some(v)), "log to the local syslog daemon"),
    flag(&["r", "remote_syslog"], "url", Setting::Checked(|o, v| SyslogAddress::parse(v).map(|url| o.remote_syslog = Some(url))), "log to a syslog server, such as udp://localhost:514"),
    flag(&["T", "logtime"], "", Setting::Switch(|o, v| o.logtime = Some(v)), "add timestamps to log lines (default true)"),
    flag(&["logtime_utc"], "", Setting::Switch(|o, v| o.logtime_utc = Some(v)), "use UTC for timestamps"),
    flag(&["D", "debug"], "", Setting::Switch(|o, v| o.debug = Some(v)), "enable debug logging"),
    flag(&["V", "trace"], "", Setting::Switch(|o, v| o.trace = Some(v)), "trace the protocol"),
    flag(&["VV"], "", Setting::Switch(|o, v| o.set_verbose(v)), "trace the protocol, including the system account"),
    flag(&["DV"], "", Setting::Switch(|o, v| { o.debug = Some(v); o.trace = Some(v); }), "debug and trace"),
    flag(&["DVV"], "", Setting::Switch(|o, v| { o.debug = Some(v); o.set_verbose(v); }), "debug and trace, the system account too"),
    flag(&["max_traced_msg_len"], "bytes", Setting::Number(|o, v| o.max_traced_msg_len = Some(v)), "maximum payload bytes in a trace (0 is unlimited)"),
];

#[rustfmt::skip]
const AUTHORIZATION: &[Flag] = &[
    flag(&["user"], "name", Setting::Text(|o, v| o.username = Some(v)), "user required of clients"),
    flag(&["pass"], "password", Setting::Text(|o, v| o.password = Some(Secret::new(v))), "password required of clients"),
    flag(&["auth"], "token", Setting::Text(|o, v| o.token = Some(Secret::new(v))), "token required of clients"),
];

#[rustfmt::skip]
const TLS: &[Flag] = &[
    flag(&["tls"], "", Setting::Switch(|o, v| o.tls = Some(v)), "require TLS for clients"),
    flag(&["tlscert"], "file", Setting::Text(|o, v| o.tls_cert_file = Some(v)), "server certificate chain (PEM)"),
    flag(&["tlskey"], "file", Setting::Text(|o, v| o.tls_key_file = Some(v)), "server private key (PEM)"),
    flag(&["tlsverify"], "", Setting::Checked(|o, v| o.set_tls_verify(v)), "require TLS and a client certificate;\nwith =optional, verify one only if it is presented"),
    flag(&["tlscacert"], "file", Setting::Text(|o, v| o.tls_ca_file = Some(v)), "CA certificates for verifying clients (PEM)"),
];

#[rustfmt::skip]
const CLUSTER: &[Flag] = &[
    flag(&["routes"], "urls", Setting::Checked(|o, v| o.set_routes(v)), "routes to dial, separated by commas"),
    flag(&["cluster", "cluster_listen"], "url", Setting::Checked(|o, v| o.set_cluster(v)), "route listen URL, with optional user:password"),
    flag(&["cluster_name"], "name", Setting::Text(|o, v| o.cluster_name = Some(v)), "name of the cluster"),
    flag(&["no_advertise"], "", Setting::Switch(|o, v| o.no_advertise = Some(v)), "do not advertise cluster URLs to clients"),
    flag(&["cluster_advertise"], "address", Setting::Text(|o, v| o.cluster_advertise = Some(v)), "route address to advertise"),
    flag(&["connect_retries"], "count", Setting::Number(|o, v| o.connect_retries = Some(v)), "attempts to reach a server found by gossip"),
];

#[rustfmt::skip]
const OTHER: &[Flag] = &[
    flag(&["profile"], "port", Setting::Number(|o, v| o.profile = v != 0), "ignored; accepted for compatibility with nats-server"),
    flag(&["h", "help"], "", Setting::Help, "show this text"),
    flag(&["v", "version"], "", Setting::Version, "show the version"),
    flag(&["help_tls"], "", Setting::HelpTls, "show help about TLS"),
];

/// Width of the column with names.
const NAMES_WIDTH: usize = 44;

/// The usage text of a program of that name.
pub fn usage(program: &str) -> String {
    let mut text = format!(
        "Usage: {program} [flags]\n       {program} healthcheck [url]\n       {program} backup --help\n       \
         {program} dead-letters --help\n       {program} jobs --help\n       {program} migrate --help\n       \
         {program} problems --help\n       {program} request --help\n       {program} set-aside --help\n\n\
         healthcheck exits with 0 if the URL answers 200 (default {HEALTH_URL_DEFAULT}).\n\
         backup creates, restores, lists, verifies and exports backups in object storage.\n\
         dead-letters lists, replays and discards the dead letters in a stream.\n\
         jobs lists a consumer's fairness keys and jobs, cancels jobs, and changes key rules.\n\
         migrate copies JetStream data from a running nats-server cluster.\n\
         problems lists what is wrong with streams and consumers, worst first.\n\
         request sends a JetStream request in the system account, without a system user.\n\
         set-aside lists, exports and removes the copies of streams that a server has set aside.\n\
         Flags take one dash or two, and their value after a space or '='.\n"
    );
    for (title, flags) in SECTIONS {
        // Writing to a string cannot fail.
        let _ = write!(text, "\n{title}:\n");
        for flag in *flags {
            let mut names: Vec<String> = Vec::new();
            for name in flag.names {
                // Words take two dashes here, letters one; both are read either way.
                names.push(if name.len() <= 2 || name.bytes().all(|byte| byte.is_ascii_uppercase()) {
                    format!("-{name}")
                } else {
                    format!("--{name}")
                });
            }
            let value = if flag.takes_value() { format!(" <{}>", flag.value) } else { String::new() };
            let names = format!("{}{value}", names.join(", "));
            let help = flag.help.replace('\n', &format!("\n    {:NAMES_WIDTH$}", ""));
            let _ = writeln!(text, "    {names:<NAMES_WIDTH$}{help}");
        }
    }
    text
}

/// Help about TLS for a program of that name.
pub fn help_tls(program: &str) -> String {
    format!(
        "TLS for clients from the command line:\n\n\
         \x20   {program} --tls --tlscert=server.pem --tlskey=server-key.pem\n\n\
         To require client certificates signed by a CA:\n\n\
         \x20   {program} --tlsverify --tlscert=server.pem --tlskey=server-key.pem --tlscacert=ca.pem\n\n\
         In a configuration file, also for routes and with every other setting:\n\n\
         \x20   tls {{\n\
         \x20     cert_file: server.pem\n\
         \x20     key_file: server-key.pem\n\
         \x20     ca_file: ca.pem\n\
         \x20     verify: true\n\
         \x20   }}\n"
    )
}
