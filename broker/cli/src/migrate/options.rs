//! The command line of `myelin migrate`.

use std::time::Duration;

use clap::{ArgAction, ArgGroup, Command, value_parser};

use crate::command::arguments::{flag, option};
use crate::command::{Endpoint, EndpointFlags, Usage, parse_arguments};

const ABOUT: &str = "Copies an account's streams, buckets and consumers from a running NATS system into Myelin, \
and follows it until it is stopped. Run it again with --cutover to finish.";
const FROM: EndpointFlags = EndpointFlags { urls: "from", prefix: "from-", variable: "MYELIN_MIGRATE_FROM" };
const TO: EndpointFlags = EndpointFlags { urls: "to", prefix: "to-", variable: "MYELIN_MIGRATE_TO" };
const MODES: [(&str, Mode, &str); 4] = [
    ("dry-run", Mode::DryRun, "Show what would be copied and what prevents it; change nothing"),
    ("cutover", Mode::Cutover, "Catch up, stop publishes to the source, verify, and activate the copies"),
    ("verify", Mode::Verify, "Compare both sides; change nothing"),
    ("rollback", Mode::Rollback, "Let the source's streams take publishes again"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Follow,
    DryRun,
    Cutover,
    Verify,
    Rollback,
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

impl Options {
    pub(super) fn parse(arguments: &[String], env: impl Fn(&str) -> Option<String>) -> Result<Self, Usage> {
        let matches = parse_arguments(command(), arguments)?;
        let mode =
            MODES.iter().find(|(name, ..)| matches.get_flag(name)).map_or(Mode::Follow, |found| found.1);
        let (from, to) = (FROM.read(&matches, &env), TO.read(&matches, &env));
        FROM.require(&from)?;
        if mode != Mode::Rollback {
            TO.require(&to)?;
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

fn command() -> Command {
    Command::new("myelin migrate")
        .no_binary_name(true)
        .about(ABOUT)
        .args(MODES.map(|(name, _, help)| flag(name, help)))
        .group(ArgGroup::new("mode").args(MODES.map(|(name, ..)| name)))
        .args([
            option(
                "exclude",
                "STREAM",
                "Leave out this stream, or all with a prefix if it ends in *; repeatable",
            )
            .action(ArgAction::Append),
            option("replicas", "N", "Give every copy this many replicas")
                .value_parser(value_parser!(i64).range(1..=5)),
            flag("no-placement", "Drop the streams' placement"),
            flag("prune", "Delete the copies of streams that the source has deleted, recreated or lost"),
            option(
                "timeout",
                "SECONDS",
                "How long to retry errors at the start and in the cutover, and to wait for a quiet source",
            )
            .value_parser(value_parser!(u32))
            .default_value("60"),
        ])
        .next_help_heading("Source")
        .args(FROM.arguments())
        .next_help_heading("Target")
        .args(TO.arguments())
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
