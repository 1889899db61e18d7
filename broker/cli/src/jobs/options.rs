//! The arguments of `myelin jobs`. Each action takes only its own flags, because ignoring one would cancel more.

use std::time::Duration;

use api::jetstream::consumer::KeyRule;
use api::jetstream::job_requests::{PAGE_DEFAULT, Query, State};
use clap::builder::{PossibleValuesParser, RangedU64ValueParser};
use clap::{Arg, ArgGroup, ArgMatches, Command, value_parser};

use crate::command::arguments::{flag, literal, option};
use crate::command::{self, Endpoint, SERVERS, Usage};

const KEY: &str = "fairness-key";
const LITERAL: &str = "use tokens of a subject, without wildcards or spaces";

pub(super) enum Task {
    Keys,
    List,
    Show,
    Count,
    Cancel,
    Rules(Option<Change>),
}

/// A change of one key rule.
pub(super) enum Change {
    Set(KeyRule),
    /// Holds the rule's pattern.
    Remove(String),
}

pub(super) struct Options {
    pub(super) task: Task,
    pub(super) stream: String,
    pub(super) consumer: String,
    pub(super) key: Option<String>,
    /// The first request, without its `limit`.
    pub(super) query: Query,
    /// The most keys or jobs of all pages together.
    pub(super) limit: usize,
    pub(super) wait: Duration,
    pub(super) is_json: bool,
    pub(super) endpoint: Endpoint,
}

pub(super) fn parse(arguments: &[String]) -> Result<Options, Usage> {
    let matches = command::parse_arguments(definition(), arguments)?;
    let (action, matches) = matches.subcommand().ok_or_else(|| Usage::error("name an action"))?;
    let text = |name| value::<String>(matches, name);
    let task = match action {
        "keys" => Task::Keys,
        "list" => Task::List,
        "show" => Task::Show,
        "count" => Task::Count,
        "cancel" if matches.get_flag("force") => Task::Cancel,
        "cancel" => {
            return Err(Usage::error(
                "cancel ends the matching jobs for good; check them with show or count, then add --force, and the \
                 --end-seq of a count",
            ));
        }
        _ => {
            Task::Rules(value(matches, "set").map(Change::Set).or_else(|| text("remove").map(Change::Remove)))
        }
    };
    let endpoint = SERVERS.read_or_localhost(matches);
    endpoint.refuse_key_without_certificate()?;
    Ok(Options {
        task,
        stream: text("stream").unwrap_or_default(),
        consumer: text("consumer").unwrap_or_default(),
        key: text(KEY),
        query: Query {
            seq: value(matches, "seq"),
            subject: text("subject"),
            state: text("state").and_then(|name| State::ALL.into_iter().find(|own| own.as_str() == name)),
            end_seq: value(matches, "end-seq"),
            notable: value(matches, "largest").unwrap_or(false),
            start: text("start"),
            limit: None,
        },
        limit: value(matches, "limit").unwrap_or(PAGE_DEFAULT),
        wait: value(matches, "wait").unwrap_or_default(),
        is_json: matches.get_flag("json"),
        endpoint,
    })
}

/// `None` also if the action has no such flag.
fn value<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, name: &str) -> Option<T> {
    matches.try_get_one(name).ok().flatten().cloned()
}

fn definition() -> Command {
    let key = || option(KEY, "KEY", "Only this fairness key").value_parser(literal(LITERAL));
    let seq =
        || option("seq", "SEQUENCE", "The job with this stream sequence").value_parser(value_parser!(u64));
    let state = || {
        let names = PossibleValuesParser::new(State::ALL.map(State::as_str));
        option("state", "STATE", "Only the jobs in this state").value_parser(names)
    };
    let end_seq = || {
        option("end-seq", "SEQUENCE", "Only the jobs up to this sequence").value_parser(value_parser!(u64))
    };
    let paging = || {
        [
            option("limit", "COUNT", "The most entries [default: 100]")
                .value_parser(RangedU64ValueParser::<usize>::new().range(1..)),
            option("start", "POSITION", "Continues an earlier list, which has printed this value")
                .allow_hyphen_values(true),
        ]
    };
    let actions = [
        action("keys", "Lists the fairness keys by name, with their jobs, ages, failures and rules")
            .arg(key().conflicts_with("start"))
            .arg(
                flag("largest", "Only the 20 with the most jobs, largest first")
                    .conflicts_with_all([KEY, "limit", "start"]),
            )
            .args(paging()),
        action("list", "Lists the unfinished jobs, oldest first")
            .args([key(), state(), end_seq()])
            .args(paging()),
        action("show", "Shows one unfinished job")
            .args([key(), seq()])
            .arg(
                option("subject", "SUBJECT", "The newest job with this subject")
                    .value_parser(literal(LITERAL)),
            )
            .group(ArgGroup::new("job").args(["seq", "subject"]).required(true)),
        action("count", "Counts the jobs of a key").args([key().required(true), state(), end_seq()]),
        action("cancel", "Ends one job, or the jobs of a key, without running them")
            .args([key(), seq().conflicts_with_all(["state", "end-seq"]), state(), end_seq()])
            .arg(flag("force", "Confirms it"))
            .group(ArgGroup::new("jobs").args(["seq", KEY]).required(true).multiple(true)),
        action("rules", "Shows the key rules, or changes one of them")
            .arg(option("set", "RULE", "Adds or replaces a rule, such as 'acme weight=3'").value_parser(rule))
            .arg(option("remove", "PATTERN", "Removes the rule with this pattern").conflicts_with("set")),
    ];
    let shared = [
        flag("json", "Prints a JSON object for each key, job or rule, or for the result"),
        option(
            "wait",
            "DURATION",
            "How long to wait for a leader that has yet to read the keys of some jobs",
        )
        .default_value("10s")
        .value_parser(config::parse_long_duration),
    ];
    Command::new("myelin jobs")
        .bin_name("myelin jobs")
        .no_binary_name(true)
        .about("Lists a consumer's fairness keys and jobs, cancels jobs, and changes key rules")
        .subcommand_required(true)
        .subcommands(actions)
        .args(
            shared
                .into_iter()
                .chain(SERVERS.arguments())
                .map(|own| own.global(true).help_heading("Common options")),
        )
}

fn action(name: &'static str, about: &'static str) -> Command {
    let valid =
        |text: &str| api::jetstream::name::is_valid(text).then(|| text.to_owned()).ok_or("not a valid name");
    let argument = |id, value| Arg::new(id).value_name(value).required(true).value_parser(valid);
    Command::new(name).about(about).args([argument("stream", "STREAM"), argument("consumer", "CONSUMER")])
}

fn rule(text: &str) -> Result<KeyRule, String> {
    if text.contains([';', '\n']) {
        return Err("set one rule at a time".to_owned());
    }
    text.parse().map_err(|problem| format!("the rule {problem}"))
}
