//! `myelin dead-letters`: lists, counts, replays or discards the dead letters in a stream.
//!
//! The server does the work, a page per request. The command can be killed and repeated at any point.

mod elsewhere;

use std::cmp::Reverse;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use api::jetstream::dead_letters::{Action, Filter, Group, HEADER, Page, Summary};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgMatches, Command, value_parser};
use serde_json::json;

use crate::command::arguments::{flag, option};
use crate::command::output::{Progress, counted, printable, printable_json, table};
use crate::command::{self, ApiClient, Endpoint, SERVERS, Usage, print, print_note, time};
use crate::loader::Loader;

/// The pause before a page that had to wait is requested again.
const PAUSE: Duration = Duration::from_millis(200);
/// Workers can put an id into each reason. Further groups are only part of the total.
const GROUPS_MAX: usize = 1000;

struct Options {
    action: Action,
    stream: String,
    filter: Filter,
    wait: Duration,
    is_json: bool,
    endpoint: Endpoint,
}

/// Runs the command with the arguments after `dead-letters`.
pub fn run(arguments: &[String], loader: &dyn Loader) -> ExitCode {
    command::run(parse(arguments), async |options| {
        let client = ApiClient::open(loader, &options.endpoint, "myelin dead-letters", "server").await?;
        let mut total = Page::default();
        let result = execute(&client, options, &mut total).await;
        let has_begun = total.count > 0 || !total.kept.is_empty();
        if result.is_ok() || has_begun {
            report(options, &mut total);
        }
        if result.is_ok() && !has_begun {
            for hint in elsewhere::hints(&client, options).await {
                print_note(&printable(&hint));
            }
        }
        let advice =
            if has_begun && options.action.deletes() { ". The command is safe to repeat." } else { "" };
        result.map_err(|error| printable(&format!("stream {:?}: {error}{advice}", options.stream)))?;
        if total.kept.is_empty() {
            Ok(())
        } else {
            Err("some dead letters were kept, for the reasons above".to_owned())
        }
    })
}

fn definition() -> Command {
    let option = |name, value, help| option(name, value, help).value_parser(NonEmptyStringValueParser::new());
    let name = |text: &str| {
        api::jetstream::name::is_valid(text).then(|| text.to_owned()).ok_or("not a stream's name")
    };
    let filter = |text: &str| {
        subject::is_valid(text.as_bytes()).then(|| text.to_owned()).ok_or("not a subject filter")
    };
    Command::new("myelin dead-letters")
        .no_binary_name(true)
        .about("Lists or counts dead letters, returns them to their consumers, or deletes them")
        .args([
            Arg::new("action")
                .value_name("ACTION")
                .required(true)
                .value_parser(["list", "count", "replay", "discard"]),
            Arg::new("stream")
                .value_name("STREAM")
                .required(true)
                .value_parser(name)
                .help("The stream that stores them, not that of the jobs"),
            option("subject", "FILTER", "Only those on this dead-letter subject").value_parser(filter),
            option("original-subject", "FILTER", "Only those that had this subject").value_parser(filter),
            option("original-stream", "NAME", "Only those from this stream"),
            option("consumer", "[STREAM/]NAME", "Only those of this consumer"),
            option("fairness-key", "KEY", "Only those of this fairness key"),
            option("reason", "TEXT", "Only those whose reason contains this text"),
            option("exact-reason", "TEXT", "Only those with this whole reason"),
            option("contains", "TEXT", "Only those whose payload contains this text"),
            option(
                "since",
                "TIME",
                "Only those stored since this time, such as '2027-01-03 15:00', or age such as 2h",
            )
            .value_parser(time::parse),
            option("until", "TIME", "Only those stored before this time or age").value_parser(time::parse),
            option("start-seq", "SEQUENCE", "Only those from this sequence on")
                .value_parser(value_parser!(u64)),
            option("end-seq", "SEQUENCE", "Only those up to this sequence").value_parser(value_parser!(u64)),
            option("limit", "COUNT", "Only this many of the oldest")
                .value_parser(value_parser!(u64).range(1..)),
            option("wait", "DURATION", "How long a replay waits for workers to make room")
                .default_value("1m")
                .value_parser(config::parse_long_duration),
            flag("by-key", "Counts by fairness key instead of by reason"),
            flag("republish", "Replays by storing the jobs again, so that every consumer receives them"),
            flag("json", "Prints a JSON object for each listed dead letter, or for the result"),
            flag("force", "Confirms a discard"),
        ])
        .args(SERVERS.arguments())
}

fn parse(arguments: &[String]) -> Result<Options, Usage> {
    let matches = command::parse_arguments(definition(), arguments)?;
    let text = |name| matches.get_one::<String>(name).map_or("", String::as_str);
    let action = match (text("action"), matches.get_flag("republish")) {
        ("replay", true) => Action::Republish,
        (_, true) => return Err(Usage::error("--republish is an option of replay")),
        (name, false) => Action::ALL.into_iter().find(|own| own.as_str() == name).unwrap_or_default(),
    };
    if action != Action::Count && matches.get_flag("by-key") {
        return Err(Usage::error("--by-key is an option of count; --fairness-key selects one key"));
    } else if action == Action::Discard && !matches.get_flag("force") {
        return Err(Usage::error(
            "discard deletes the matching dead letters for good; check them with count, then add --force and its --end-seq",
        ));
    }
    let endpoint = SERVERS.read_or_localhost(&matches);
    endpoint.refuse_key_without_certificate()?;
    Ok(Options {
        action,
        stream: text("stream").to_owned(),
        filter: filter(&matches)?,
        wait: matches.get_one("wait").copied().unwrap_or_default(),
        is_json: matches.get_flag("json"),
        endpoint,
    })
}

fn filter(matches: &ArgMatches) -> Result<Filter, Usage> {
    let text = |name| matches.get_one::<String>(name).cloned();
    let (mut stream, mut consumer) = (text("original-stream"), text("consumer"));
    // The output names a consumer in this form. Neither name can contain a slash.
    if let Some((origin, name)) = text("consumer").as_deref().and_then(|own| own.split_once('/')) {
        if ![origin, name].into_iter().all(api::jetstream::name::is_valid) {
            return Err(Usage::error("--consumer takes NAME or STREAM/NAME"));
        } else if stream.is_some_and(|own| own != origin) {
            return Err(Usage::error("--consumer and --original-stream name different streams"));
        }
        (stream, consumer) = (Some(origin.to_owned()), Some(name.to_owned()));
    }
    Ok(Filter {
        subject: text("subject"),
        original_subject: text("original-subject"),
        stream,
        consumer,
        key: text("fairness-key"),
        by_key: matches.get_flag("by-key"),
        reason: text("reason"),
        exact_reason: text("exact-reason"),
        contains: text("contains"),
        since: matches.get_one("since").copied(),
        until: matches.get_one("until").copied(),
        start_seq: matches.get_one("start-seq").copied().unwrap_or(0),
        end_seq: matches.get_one("end-seq").copied(),
        limit: matches.get_one("limit").copied(),
    })
}

/// An action that deletes is limited to the letters that it has counted. A job that fails again is left to the next run.
async fn execute(client: &ApiClient, options: &Options, total: &mut Page) -> Result<(), String> {
    let mut filter = options.filter.clone();
    let mut found = Page::default();
    if options.action.deletes() {
        add_pages(client, options, Action::Count, filter.clone(), &mut found).await?;
        if !options.is_json {
            print(&format!("{} to {}", counted(found.count, "dead letter"), options.action));
        }
        filter.start_seq = found.groups.first().map_or(found.end_seq + 1, |group| group.first_seq);
        (filter.end_seq, filter.limit) = (Some(found.end_seq), None);
    }
    add_pages(client, options, options.action, filter, total).await?;
    let seen = total.count + total.kept.iter().map(|group| group.count).sum::<u64>();
    if found.count > seen && total.kept.len() < GROUPS_MAX {
        print_note(&format!(
            "{} left the stream uncounted: by a request that was repeated because its answer was late, by another \
             client, or by the stream's limits",
            counted(found.count - seen, "dead letter")
        ));
    }
    Ok(())
}

/// Requests all pages and adds them to `total`, whose `end_seq` becomes the last sequence that they cover.
async fn add_pages(
    client: &ApiClient,
    options: &Options,
    action: Action,
    mut filter: Filter,
    total: &mut Page,
) -> Result<(), String> {
    let (mut progress, mut advanced_at) = (Progress::new(), Instant::now());
    loop {
        let (path, body) = (action.path(&options.stream), json!(filter).to_string());
        let page: Page = client.request_with(&path, Some((HEADER, action.as_str())), body.into()).await?;
        page.letters.iter().for_each(|letter| list(options, letter));
        (total.count, total.end_seq) =
            (total.count + page.count, page.end_seq.min(page.next_seq.saturating_sub(1)));
        for (groups, all) in [(page.groups, &mut total.groups), (page.kept, &mut total.kept)] {
            groups.into_iter().for_each(|group| _ = group.merge_into(all));
            all.truncate(GROUPS_MAX);
        }
        filter.limit = filter.limit.map(|limit| limit.saturating_sub(page.count));
        if page.next_seq > page.end_seq || filter.limit == Some(0) {
            return Ok(());
        } else if page.count > 0 || page.next_seq > filter.start_seq {
            advanced_at = Instant::now();
        } else if advanced_at.elapsed() >= options.wait && !page.waiting.is_empty() {
            return Err(format!("no progress within --wait: {}", page.waiting));
        } else {
            tokio::time::sleep(PAUSE).await;
        }
        (filter.start_seq, filter.end_seq) = (page.next_seq, Some(page.end_seq));
        if action.deletes() && !options.is_json {
            let line = format!(
                "{} done, at sequence {} of {}. {}",
                total.count, page.next_seq, page.end_seq, page.waiting
            );
            progress.show(line.trim_end().to_owned());
        }
    }
}

fn list(options: &Options, letter: &Summary) {
    if options.is_json {
        return print(&printable_json(&json!(letter)));
    }
    let Summary { seq, time, stream, consumer, key, original_subject, reason, .. } = letter;
    let key = if key.is_empty() { String::new() } else { format!("  key={key}") };
    print(&printable(&format!("{seq}  {time}  {stream}/{consumer}{key}  {original_subject}  {reason}")));
}

fn report(options: &Options, total: &mut Page) {
    total.groups.sort_by_key(|group| Reverse(group.count));
    let Page { count, end_seq, groups, kept, .. } = &*total;
    let letters = counted(*count, "dead letter");
    match options.action {
        Action::List if options.is_json => {}
        _ if options.is_json => {
            print(&printable_json(
                &json!({"count": count, "end_seq": end_seq, "groups": groups, "kept": kept}),
            ));
        }
        Action::Count => {
            print(&format!("{letters} up to --end-seq {end_seq}"));
            let row = |own: &Group| {
                let name = if options.filter.by_key { &own.key } else { &own.reason };
                [own.count.to_string(), format!("{}/{}", own.stream, own.consumer), name.clone()]
            };
            let name = if options.filter.by_key { "KEY" } else { "REASON" };
            table(["COUNT", "CONSUMER", name], groups.iter().map(row).collect());
            let others = count.saturating_sub(groups.iter().map(|own| own.count).sum());
            if others > 0 {
                print(&format!(
                    "\n{others} more are not in the first {GROUPS_MAX} groups; narrow the filter."
                ));
            }
        }
        action => {
            print(&format!("{letters} {action}ed"));
            for Group { stream, consumer, reason, count, first_seq, .. } in kept {
                print(&printable(&format!(
                    "{count} kept, the first at sequence {first_seq}: {reason} ({stream}/{consumer})"
                )));
            }
        }
    }
}
