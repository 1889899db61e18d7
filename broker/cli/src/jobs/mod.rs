//! `myelin jobs`: lists a consumer's fairness keys and jobs, cancels jobs, and changes key rules.
//!
//! The server does the work, a page per request. The command can be killed and repeated at any point. It fails if an answer
//! was incomplete, after it has printed what it got.

mod options;
mod report;
mod requests;
mod rules;

use std::cmp::Reverse;
use std::process::ExitCode;

use api::jetstream::job_requests::{Action, NOTABLE_OTHERS, PAGE_MAX, Page, Query, State};
use serde_json::json;

use crate::command::output::{Progress, counted, printable, printable_json};
use crate::command::{self, ApiClient, print, print_note};
use crate::loader::Loader;
use options::{Options, Task};
use requests::Requests;

const INCOMPLETE: &str = "the result is incomplete, because the leader has yet to read the keys of some jobs. Repeat the \
command. If the consumer is Blocked, or over 65,536 keys have waiting jobs, older jobs must first finish or be \
cancelled";

/// Runs the command with the arguments after `jobs`.
pub fn run(arguments: &[String], loader: &dyn Loader) -> ExitCode {
    command::run(options::parse(arguments), async |options| {
        let client = ApiClient::open(loader, &options.endpoint, "myelin jobs", "server").await?;
        let Options { stream, consumer, .. } = options;
        execute(&client, options).await.map_err(|error| printable(&format!("{stream}/{consumer}: {error}")))
    })
}

async fn execute(client: &ApiClient, options: &Options) -> Result<(), String> {
    if !client.is_myelin() && !client.has_domain() {
        return Err("--server is not a Myelin server; use `nats consumer info` for it".to_owned());
    }
    let (mut requests, query) = (Requests::new(client, options), options.query.clone());
    match &options.task {
        Task::Rules(change) => rules::execute(client, options, change.as_ref()).await?,
        Task::Keys if query.notable => list_largest(&mut requests, options).await?,
        Task::Keys => list(&mut requests, options, Action::Keys).await?,
        Task::List => list(&mut requests, options, Action::List).await?,
        Task::Show => {
            let page = requests.send(Action::Info, &query).await?;
            page.jobs.iter().for_each(|job| report::job(options, job));
        }
        Task::Count => {
            let (count, end_seq) = count(&mut requests, &query).await?;
            let result = json!({"count": count, "end_seq": end_seq, "complete": requests.is_complete});
            let text = format!("{} up to --end-seq {end_seq}", at_least(&requests, count));
            print(&if options.is_json { printable_json(&result) } else { text });
        }
        Task::Cancel => cancel(&mut requests, options).await?,
    }
    if requests.is_complete { Ok(()) } else { Err(INCOMPLETE.to_owned()) }
}

/// Prints up to `--limit` keys or jobs, and holds at most one table of them.
async fn list(requests: &mut Requests<'_>, options: &Options, action: Action) -> Result<(), String> {
    let (mut query, mut listed, mut table) = (options.query.clone(), 0, Page::default());
    loop {
        query.limit = Some((options.limit - listed).min(PAGE_MAX));
        let page = requests.send(action, &query).await?;
        listed += page.keys.len() + page.jobs.len();
        table.keys.extend(page.keys);
        table.jobs.extend(page.jobs);
        query.start = page.next;
        let is_done = query.start.is_none() || listed >= options.limit;
        if is_done || table.keys.len() + table.jobs.len() >= PAGE_MAX {
            report::page(options, &std::mem::take(&mut table));
        }
        if is_done {
            break;
        }
    }
    report::total(options, listed, if action == Action::Keys { "key" } else { "job" });
    if let Some(start) = query.start {
        print_note(&printable(&format!("More may follow. Continue with --start {start}")));
    }
    Ok(())
}

/// The answer also has the keys that rules name, however small. Only its largest ones are thus the largest of all.
async fn list_largest(requests: &mut Requests<'_>, options: &Options) -> Result<(), String> {
    let mut page = requests.send(Action::Keys, &options.query).await?;
    page.keys.retain(|own| own.jobs.unfinished() > 0);
    page.keys.sort_by_cached_key(|own| (Reverse(own.jobs.unfinished()), own.jobs.key.clone()));
    page.keys.truncate(NOTABLE_OTHERS);
    report::page(options, &page);
    report::total(options, page.keys.len(), "key");
    Ok(())
}

/// The number of a key's jobs that `query` selects, and the last sequence that it covers.
///
/// `KEYS` counts any backlog at once. But it takes no `end_seq`, leaves out exhausted jobs, and adds the given-up ones to the
/// retrying ones, so those are listed.
async fn count(requests: &mut Requests<'_>, query: &Query) -> Result<(u64, u64), String> {
    let page = requests.send(Action::Keys, &Query::default()).await?;
    let jobs = page.keys.into_iter().next().unwrap_or_default().jobs;
    let end_seq = query.end_seq.map_or(page.end_seq, |own| own.min(page.end_seq));
    let (mut count, state) = match query.state {
        state if end_seq < page.end_seq => (0, state),
        None => (jobs.unfinished(), Some(State::Exhausted)),
        Some(State::Waiting) => return Ok((jobs.waiting, end_seq)),
        state => (0, state),
    };
    let mut rest = Query { state, end_seq: Some(end_seq), limit: Some(PAGE_MAX), ..Query::default() };
    loop {
        let page = requests.send(Action::List, &rest).await?;
        count += page.jobs.len() as u64;
        rest.start = page.next;
        if rest.start.is_none() {
            return Ok((count, end_seq));
        }
    }
}

fn at_least(requests: &Requests<'_>, count: u64) -> String {
    format!("{}{}", if requests.is_complete { "" } else { "At least " }, counted(count, "job"))
}

/// A key's jobs are counted first, and those that are published after that stay.
async fn cancel(requests: &mut Requests<'_>, options: &Options) -> Result<(), String> {
    let (mut query, mut found) = (options.query.clone(), 0);
    if query.seq.is_none() {
        let (count, end_seq) = count(requests, &query).await?;
        if !options.is_json {
            print(&format!("{} to cancel, up to --end-seq {end_seq}", at_least(requests, count)));
        }
        // Only the following answers decide whether a job is left.
        (found, query.end_seq, requests.is_complete) = (count, Some(end_seq), true);
    }
    let (end_seq, result) = (query.end_seq, cancel_pages(requests, options, query).await);
    let (cancelled, complete) = (requests.cancelled, result.is_ok() && requests.is_complete);
    if result.is_ok() || cancelled > 0 {
        let outcome = json!({"cancelled": cancelled, "end_seq": end_seq, "complete": complete});
        let text = format!("{} cancelled", counted(cancelled, "job"));
        print(&if options.is_json { printable_json(&outcome) } else { text });
    }
    if complete && found > cancelled {
        print_note(&format!(
            "The count had {} more. Such jobs have finished or changed their state meanwhile, or were cancelled by a \
             request whose answer was late.",
            found - cancelled
        ));
    }
    result.map_err(|error| {
        if cancelled > 0 { format!("{error}. Repeat the command to cancel the rest.") } else { error }
    })
}

async fn cancel_pages(
    requests: &mut Requests<'_>,
    options: &Options,
    mut query: Query,
) -> Result<(), String> {
    let mut progress = Progress::new();
    loop {
        query.start = requests.send(Action::Cancel, &query).await?.next;
        if query.start.is_none() {
            return Ok(());
        } else if !options.is_json {
            progress.show(format!("{} done", requests.cancelled));
        }
    }
}
