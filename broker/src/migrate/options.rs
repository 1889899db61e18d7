//! The command line of `myelin migrate`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command, value_parser};

const ABOUT: &str = "Copies an account's streams, buckets and consumers from a running NATS system into Myelin, \
and follows it until it is stopped. Run it again with --cutover to finish.";
const MODES: [(&str, Mode, &str); 4] = [
    ("dry-run", Mode::DryRun, "Show what would be copied and what prevents it; change nothing"),
    ("cutover", Mode::Cutover, "Catch up, stop publishes to the source, verify, and activate the copies"),
    ("verify", Mode::Verify, "Compare both sides; change nothing"),
    ("rollback", Mode::Rollback, "Let the source's streams take publishes again"),
];
const FILES: [(&str, &str); 5] = [
    ("creds", "Credentials file with a user JWT"),
    ("nkey", "File with an NKey seed"),
    ("ca", "CA certificates; requires TLS"),
    ("cert", "Client certificate; requires TLS"),
    ("key", "Private key of the client certificate"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Follow,
    DryRun,
    Cutover,
    Verify,
    Rollback,
}

/// How to reach one side. It has no `Debug`, because URLs may hold secrets.
pub(super) struct Endpoint {
    /// `from` or `to`.
    pub(super) flag: &'static str,
    /// Comma-separated URLs.
    pub(super) urls: Option<String>,
    pub(super) creds: Option<PathBuf>,
    pub(super) nkey: Option<PathBuf>,
    pub(super) ca: Option<PathBuf>,
    pub(super) cert: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
    pub(super) tls_first: bool,
    pub(super) domain: Option<String>,
}

/// Which streams are copied, and how the copies differ from them.
#[derive(Debug, Default)]
pub(super) struct Selection {
    pub(super) exclude: Vec<String>,
    pub(super) replicas: Option<i64>,
    pub(super) no_placement: bool,
}

impl Selection {
    pub(super) fn includes(&self, stream: &str) -> bool {
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => stream.starts_with(prefix),
            None => stream == pattern,
        };
        !self.exclude.iter().any(matches)
    }
}

pub(super) struct Options {
    pub(super) mode: Mode,
    pub(super) from: Endpoint,
    pub(super) to: Endpoint,
    pub(super) selection: Selection,
    /// Whether a copy may be deleted when the source no longer has its messages.
    pub(super) prune: bool,
    pub(super) timeout: Duration,
}

/// The help text, or a usage error.
#[derive(Debug)]
pub(super) struct Usage {
    pub(super) text: String,
    pub(super) is_error: bool,
}

impl Options {
    pub(super) fn parse(arguments: &[String], env: impl Fn(&str) -> Option<String>) -> Result<Self, Usage> {
        let matches =
            command().try_get_matches_from(arguments).map_err(|error| match error.use_stderr() {
                true => Usage { text: hide_secrets(error.to_string(), arguments), is_error: true },
                false => Usage { text: error.to_string(), is_error: false },
            })?;
        let mode =
            MODES.iter().find(|(name, ..)| matches.get_flag(name)).map_or(Mode::Follow, |found| found.1);
        let (from, to) = (endpoint(&matches, "from", &env), endpoint(&matches, "to", &env));
        let needed = [Some(&from), (mode != Mode::Rollback).then_some(&to)];
        if let Some(Endpoint { flag, .. }) = needed.into_iter().flatten().find(|side| side.urls.is_none()) {
            let text = format!("error: name the servers with --{flag} or {}", variable(flag));
            return Err(Usage { text, is_error: true });
        }
        let selection = Selection {
            exclude: matches.get_many::<String>("exclude").unwrap_or_default().cloned().collect(),
            replicas: matches.get_one("replicas").copied(),
            no_placement: matches.get_flag("no-placement"),
        };
        let seconds = matches.get_one::<u32>("timeout").copied().unwrap_or_default();
        Ok(Self {
            mode,
            from,
            to,
            selection,
            prune: matches.get_flag("prune"),
            timeout: Duration::from_secs(seconds.into()),
        })
    }
}

fn variable(flag: &str) -> String {
    format!("MYELIN_MIGRATE_{}", flag.to_uppercase())
}

/// A usage error repeats the offending argument, which may be a URL with a password.
fn hide_secrets(text: String, arguments: &[String]) -> String {
    let secrets = arguments.iter().filter_map(|argument| Some(argument.rsplit_once('@')?.0));
    let secrets = secrets.map(|start| start.split_once("://").map_or(start, |(_, rest)| rest));
    secrets.filter(|secret| !secret.is_empty()).fold(text, |text, secret| text.replace(secret, "[hidden]"))
}

fn endpoint(matches: &ArgMatches, flag: &'static str, env: &impl Fn(&str) -> Option<String>) -> Endpoint {
    let file = |name: &str| matches.get_one::<PathBuf>(&format!("{flag}-{name}")).cloned();
    Endpoint {
        flag,
        urls: matches.get_one::<String>(flag).cloned().or_else(|| env(&variable(flag))),
        creds: file("creds"),
        nkey: file("nkey"),
        ca: file("ca"),
        cert: file("cert"),
        key: file("key"),
        tls_first: matches.get_flag(&format!("{flag}-tls-first")),
        domain: matches.get_one::<String>(&format!("{flag}-domain")).cloned(),
    }
}

/// Names of options must be static, and the command is built once.
fn option(name: String) -> Arg {
    let name: &'static str = name.leak();
    Arg::new(name).long(name)
}

fn command() -> Command {
    let plain = |name: &'static str| Arg::new(name).long(name);
    let mut command = Command::new("myelin migrate")
        .no_binary_name(true)
        .about(ABOUT)
        .args(MODES.map(|(name, _, help)| plain(name).action(ArgAction::SetTrue).help(help)))
        .group(ArgGroup::new("mode").args(MODES.map(|(name, ..)| name)))
        .args([
            plain("exclude")
                .value_name("STREAM")
                .action(ArgAction::Append)
                .help("Leave out this stream, or all with a prefix if it ends in *; repeatable"),
            plain("replicas")
                .value_name("N")
                .value_parser(value_parser!(i64).range(1..=5))
                .help("Give every copy this many replicas"),
            plain("no-placement").action(ArgAction::SetTrue).help("Drop the streams' placement"),
            plain("prune")
                .action(ArgAction::SetTrue)
                .help("Delete the copies of streams that the source has deleted, recreated or lost"),
            plain("timeout").value_name("SECONDS").value_parser(value_parser!(u32)).default_value("60").help(
                "How long to retry errors at the start and in the cutover, and to wait for a quiet source",
            ),
        ]);
    for (flag, heading) in [("from", "Source"), ("to", "Target")] {
        let urls = "Comma-separated server URLs, with user:password@ or token@ if needed";
        let file = |(name, help)| {
            option(format!("{flag}-{name}"))
                .value_name("FILE")
                .value_parser(value_parser!(PathBuf))
                .help(help)
        };
        command = command
            .next_help_heading(heading)
            .arg(plain(flag).value_name("URLS").help(format!("{urls} [env: {}]", variable(flag))))
            .args(FILES.map(file))
            .arg(option(format!("{flag}-tls-first")).action(ArgAction::SetTrue).help("Start TLS before INFO"))
            .arg(option(format!("{flag}-domain")).value_name("NAME").help("JetStream domain"));
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, Usage> {
        let arguments = Vec::from_iter(line.split(' ').map(str::to_owned));
        Options::parse(&arguments, |name| (name == "MYELIN_MIGRATE_FROM").then(|| "old".to_owned()))
    }

    #[test]
    fn urls_come_from_flags_or_the_environment() {
        let options = parse("--to new --cutover --to-ca ca.pem --exclude $MQTT_* --exclude A").unwrap();
        assert_eq!((options.from.urls.as_deref(), options.to.urls.as_deref()), (Some("old"), Some("new")));
        assert_eq!(
            (options.mode, options.from.ca, options.to.ca),
            (Mode::Cutover, None, Some("ca.pem".into()))
        );
        let included = ["$MQTT_msgs", "A", "AB"].map(|name| options.selection.includes(name));
        assert_eq!(included, [false, false, true]);
        assert!(parse("--rollback").is_ok());
        assert!(parse("--verify").err().unwrap().text.contains("--to or MYELIN_MIGRATE_TO"));
        assert!(parse("--to new --cutover --dry-run").err().unwrap().is_error);
    }

    #[test]
    fn usage_errors_hide_passwords() {
        for line in ["nats://app:s3cret@old", "--replicas=nats://s3cret@old", "app:s3cret@old"] {
            let text = parse(line).err().unwrap().text;
            assert!(text.contains("[hidden]@old") && !text.contains("s3cret"), "{text}");
        }
    }
}
