//! Prints keys and jobs, as tables or as one JSON object per line.

use api::duration::{Nanos, uptime_text};
use api::jetstream::job_requests::{Job, KeyReport, Page};
use serde_json::json;

use super::options::Options;
use crate::command::output::{counted, printable, printable_json, table};
use crate::command::{print, time};

const KEY_COLUMNS: [&str; 10] = [
    "KEY",
    "WAITING",
    "RUNNING",
    "RETRYING",
    "UNKNOWN",
    "LONGEST WAIT",
    "OLDEST",
    "FAILED",
    "HELD BY",
    "RULE",
];
const JOB_COLUMNS: [&str; 8] =
    ["SEQ", "SUBJECT", "STATE", "ATTEMPTS", "AGE", "NEXT ATTEMPT", "HELD BY", "WORKER"];

pub(super) fn page(options: &Options, Page { keys, jobs, .. }: &Page) {
    if options.is_json {
        let entries = keys.iter().map(|key| json!(key)).chain(jobs.iter().map(|job| json!(job)));
        entries.for_each(|entry| print(&printable_json(&entry)));
    } else {
        table(KEY_COLUMNS, keys.iter().map(key_row).collect());
        table(JOB_COLUMNS, jobs.iter().map(job_row).collect());
    }
}

/// The line after the last table.
pub(super) fn total(options: &Options, count: usize, noun: &str) {
    if !options.is_json {
        print(&format!("{}{} listed", if count > 0 { "\n" } else { "" }, counted(count as u64, noun)));
    }
}

pub(super) fn job(options: &Options, job: &Job) {
    if options.is_json {
        return print(&printable_json(&json!(job)));
    }
    for (label, value) in [
        ("Sequence", job.seq.to_string()),
        ("Subject", job.subject.clone()),
        ("Key", or_dash(Some(&job.key))),
        ("Published", job.time.to_string()),
        ("State", state(job)),
        ("Attempts", job.attempts.to_string()),
        ("Worker", worker(job)),
        ("Next attempt", or_dash(job.next_attempt)),
        ("Held by", or_dash(job.held_by)),
    ] {
        print(&printable(&format!("{label:14}{value}")));
    }
}

fn key_row(key: &KeyReport) -> [String; KEY_COLUMNS.len()] {
    let KeyReport { jobs, recent_attempts, recent_failures, .. } = key;
    let age = |age: Nanos, count: u64| or_dash((count > 0).then(|| uptime_text(age.duration())));
    let failed = (100 * recent_failures).checked_div(*recent_attempts);
    [
        jobs.key.clone(),
        jobs.waiting.to_string(),
        jobs.running.to_string(),
        jobs.retrying.to_string(),
        jobs.unknown.to_string(),
        age(key.oldest_waiting, jobs.waiting),
        age(key.oldest_unfinished, jobs.unfinished()),
        or_dash(failed.map(|percent| format!("{percent}% of {recent_attempts}"))),
        or_dash(key.held_by),
        or_dash(Some(&key.rule)),
    ]
}

fn job_row(job: &Job) -> [String; JOB_COLUMNS.len()] {
    let now = time::now();
    [
        job.seq.to_string(),
        job.subject.clone(),
        state(job),
        job.attempts.to_string(),
        uptime_text(now.saturating_since(job.time)),
        or_dash(job.next_attempt.map(|at| format!("in {}", uptime_text(at.saturating_since(now))))),
        or_dash(job.held_by),
        worker(job),
    ]
}

fn state(job: &Job) -> String {
    format!("{}{}", job.state, if job.replayed { " (replayed)" } else { "" })
}

fn worker(job: &Job) -> String {
    match job.worker_name.as_str() {
        "" => or_dash(Some(&job.worker_id)),
        name => format!("{name} ({})", job.worker_id),
    }
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map(|own| own.to_string()).filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned())
}
