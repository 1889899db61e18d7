//! The requests and the progress of a restore, for NatsRestores and for a cluster's bootstrap. Pure.

use std::collections::BTreeSet;

use api::Time as NatsTime;
use api::jetstream::backup::{CLOCK_SKEW_MAX, Info, LISTED_MAX, Restore, Restored, State, StreamSelection};
use crd::NatsCluster;
use crd::conditions::Reason;
use crd::nats_backup::Phase;
use crd::nats_restore::{NewerBackup, OmittedStream, Progress, SelectedStream, Selection};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::status_value::count;

/// The shortest time between two status writes that change only counters. Each write triggers another poll.
const COUNTERS_PAUSE: SignedDuration = SignedDuration::from_secs(5);
/// The most streams that a message names.
const NAMED_MAX: usize = 5;
/// Starts the id of a bootstrap that is repeated after the loss of all volumes.
pub const REPEAT_PREFIX: &str = "repeat-";

/// The next request of a restore. It repeats the time and the source that the servers chose, so that a new meta leader
/// continues with them.
///
/// # Errors
/// If the time is invalid or in the future, or two streams would get one name.
pub fn request(selection: &Selection, progress: &Progress, now: Timestamp) -> Result<Restore, String> {
    // The servers would restore the latest state, which may include the mistake that the user wants to undo.
    let asked = selection.time.as_ref().and_then(|text| text.parse::<Timestamp>().ok());
    if let Some(time) = asked.filter(|time| *time > now + CLOCK_SKEW_MAX) {
        return Err(format!("time: {time} is in the future: check its time zone, since it is now {now:.0}"));
    }
    let mut names = BTreeSet::new();
    for stream in &selection.streams {
        let name = format!("{}/{}", stream.account, stream.copy_as.as_ref().unwrap_or(&stream.name));
        if let Some(name) = names.replace(name) {
            return Err(format!(
                "streams: {name} would be restored twice: remove one entry, or give it another name"
            ));
        }
    }
    let chosen = progress.time.as_ref().filter(|_| selection.backup_name.is_none());
    let time = selection.time.as_ref().or(chosen).map(|text| text.parse::<NatsTime>()).transpose();
    let source = [&selection.source_cluster_id, &progress.source_cluster_id];
    let stream = |it: &SelectedStream| StreamSelection {
        account: it.account.clone(),
        name: it.name.clone(),
        copy_as: it.copy_as.clone().unwrap_or_default(),
    };
    Ok(Restore {
        id: progress.id.clone(),
        time: time.map_err(|error| format!("{error}: write a time such as 2026-12-26T14:03:00Z"))?,
        backup: selection.backup_name.clone().unwrap_or_default(),
        source_cluster_id: source.into_iter().find(|id| !id.is_empty()).cloned().unwrap_or_default(),
        streams: selection.streams.iter().map(stream).collect(),
        ..Restore::default()
    })
}

/// The request that stops a restore.
#[must_use]
pub fn cancellation(id: &str) -> Restore {
    Restore { id: id.to_owned(), cancel: true, ..Restore::default() }
}

/// The progress after an answer.
#[must_use]
pub fn answered(old: &Progress, answer: Restored, now: Timestamp) -> Progress {
    let newer = answer.newer_time.map(|time| NewerBackup {
        source_cluster_id: answer.newer_cluster_id.clone(),
        time: time.to_string(),
    });
    let listed = |names: Vec<String>| names.into_iter().take(LISTED_MAX).collect();
    let source =
        if old.source_cluster_id.is_empty() { &answer.source_cluster_id } else { &old.source_cluster_id };
    let omitted = answer.omitted.into_iter().take(LISTED_MAX).map(|it| OmittedStream {
        account: it.account,
        name: it.name,
        source_cluster_id: it.source_cluster_id,
        time: it.time.to_string(),
    });
    let new = Progress {
        phase: match answer.state {
            State::Running => Phase::Running,
            State::Waiting => Phase::Waiting,
            State::Completed => Phase::Completed,
            State::Failed => Phase::Failed,
        },
        id: old.id.clone(),
        source_cluster_id: source.clone(),
        time: old.time.clone().or_else(|| answer.time.map(|time| time.to_string())),
        data_time: answer.data_time.map(|time| time.to_string()).or_else(|| old.data_time.clone()),
        newer_backup: newer.or_else(|| old.newer_backup.clone()),
        streams: count(answer.streams),
        streams_done: count(answer.streams_done),
        current_percent: answer.bytes_done.saturating_mul(100).checked_div(answer.bytes).map(count),
        current: answer.current,
        existing: listed(answer.existing),
        skipped: listed(answer.skipped),
        omitted: omitted.collect(),
        omitted_more: answer.omitted_more,
        message: answer.message,
        updated_at: old.updated_at.clone(),
    };
    let with_old_counters = Progress {
        streams_done: old.streams_done,
        current: old.current.clone(),
        current_percent: old.current_percent,
        ..new.clone()
    };
    let is_recent = old.updated_at.as_ref().is_some_and(|at| now.duration_since(at.0) < COUNTERS_PAUSE);
    if new == *old || (is_recent && with_old_counters == *old) {
        return old.clone();
    }
    Progress { updated_at: Some(Time(now)), ..new }
}

/// The progress with a phase and message that the operator found out itself.
#[must_use]
pub fn noted(old: &Progress, phase: Phase, message: String, now: Timestamp) -> Progress {
    if (old.phase, &old.message) == (phase, &message) {
        return old.clone();
    }
    Progress { phase, message, updated_at: Some(Time(now)), ..old.clone() }
}

/// The reason and the message of a condition about the progress.
#[must_use]
pub fn describe(progress: &Progress) -> (Reason, String) {
    let Progress { streams, streams_done, .. } = progress;
    let as_of = progress.data_time.as_ref().map_or_else(String::new, |time| format!(" as of {time}"));
    let (reason, summary) = match progress.phase {
        Phase::Pending => (Reason::Pending, "the restore has not started".to_owned()),
        Phase::Running => (Reason::Restoring, format!("restored {streams_done} of {streams} streams")),
        Phase::Waiting => {
            let existing = named(&progress.existing);
            (
                Reason::StreamExists,
                format!("a restore never overwrites a stream: delete {existing} to continue"),
            )
        }
        Phase::Completed if progress.skipped.is_empty() => {
            (Reason::Completed, format!("restored {streams_done} of {streams} streams{as_of}"))
        }
        Phase::Completed => {
            let skipped = named(&progress.skipped);
            (
                Reason::Completed,
                format!("restored {streams_done} streams{as_of}; {skipped} had no restore point yet"),
            )
        }
        Phase::Failed => (Reason::RestoreFailed, "the restore failed".to_owned()),
        Phase::Skipped => (Reason::Completed, "nothing was restored".to_owned()),
    };
    (reason, if progress.message.is_empty() { summary } else { format!("{summary}: {}", progress.message) })
}

/// The warning that a bootstrap restores an older backup than it could.
#[must_use]
pub fn describe_newer(progress: &Progress) -> Option<String> {
    let NewerBackup { source_cluster_id: newer, time } = progress.newer_backup.as_ref()?;
    let as_of = progress.data_time.as_ref().map_or_else(String::new, |time| format!(" as of {time}"));
    Some(format!(
        "the bootstrap restores cluster {}{as_of}, but cluster {newer} has a backup until {time}: to get that data, \
         create a NatsRestore with sourceClusterId: \"{newer}\". In spec.bootstrap, replace sourceClusterId with fromNewest",
        progress.source_cluster_id
    ))
}

fn named(streams: &[String]) -> String {
    let names = streams[..streams.len().min(NAMED_MAX)].join(", ");
    if streams.len() > NAMED_MAX { format!("{names} and more") } else { names }
}

/// Whether the loss of all volumes makes the cluster repeat its bootstrap. A cluster with a gateway never does,
/// because its id also changes when it joins a super-cluster.
#[must_use]
pub fn follows_newest(cluster: &NatsCluster) -> bool {
    cluster.spec.bootstrap.as_ref().is_some_and(|it| it.from_newest) && cluster.spec.gateway.is_none()
}

/// Whether two cluster ids belong to the same volumes. A backup that leaves its directory to another writer keeps the
/// first half of its id.
#[must_use]
pub fn is_same_store(id: &str, other: &str) -> bool {
    id.bytes().take(8).eq(other.bytes().take(8))
}

/// Whether the servers report other volumes than those of `status.backup.clusterId`.
#[must_use]
pub fn has_other_store(cluster: &NatsCluster, info: &Info) -> bool {
    let recorded = cluster.status.as_ref().and_then(|status| status.backup.as_ref()?.cluster_id.as_ref());
    !info.cluster_id.is_empty() && recorded.is_some_and(|id| !is_same_store(id, &info.cluster_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: &str = "2026-12-26T14:03:00.123456789Z";

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn running(streams_done: u64) -> Restored {
        let (source_cluster_id, time) = ("00000000000000a1".to_owned(), TIME.parse().ok());
        Restored { source_cluster_id, time, streams: 3, streams_done, ..Restored::default() }
    }

    #[test]
    fn later_requests_repeat_the_time_and_source_of_the_first_answer() {
        let first = answered(&Progress::default(), running(0), at(0));
        let forgetful = answered(&first, Restored::default(), at(9));
        let next = request(&Selection::default(), &forgetful, at(9)).unwrap();
        assert_eq!((next.time, next.source_cluster_id), (running(0).time, running(0).source_cluster_id));
        let by_name = Selection { backup_name: Some("b".to_owned()), ..Selection::default() };
        assert_eq!(request(&by_name, &first, at(9)).unwrap().time, None);
        let invalid = Selection { time: Some("noon".to_owned()), ..Selection::default() };
        assert!(request(&invalid, &first, at(9)).unwrap_err().contains("noon"));
        let stream = SelectedStream { account: "A".to_owned(), name: "a".to_owned(), copy_as: None };
        let twice = Selection { streams: vec![stream; 2], ..Selection::default() };
        assert!(request(&twice, &first, at(9)).unwrap_err().contains("A/a would be restored twice"));
    }

    #[test]
    fn a_time_in_the_future_is_refused() {
        let ask = |time: &str| {
            let selection = Selection { time: Some(time.to_owned()), ..Selection::default() };
            request(&selection, &Progress::default(), TIME.parse().unwrap())
        };
        assert_eq!(
            ask("2026-12-26T15:00:00Z").unwrap_err(),
            "time: 2026-12-26T15:00:00Z is in the future: check its time zone, since it is now 2026-12-26T14:03:00Z"
        );
        assert_eq!(ask("2026-12-26T15:00:00+01:00").unwrap().time, "2026-12-26T14:00:00Z".parse().ok());
        assert_eq!(ask("2026-12-26T14:03:30Z").unwrap().time, "2026-12-26T14:03:30Z".parse().ok());
    }

    #[test]
    fn counters_alone_change_the_status_only_every_few_seconds() {
        let first = answered(&Progress::default(), running(0), at(0));
        assert_eq!(answered(&first, running(1), at(4)), first);
        assert_eq!(answered(&first, running(0), at(60)), first);
        assert_eq!(answered(&first, running(1), at(5)).streams_done, 1);
        let done = answered(&first, Restored { state: State::Completed, ..running(3) }, at(1));
        assert_eq!(describe(&done), (Reason::Completed, "restored 3 of 3 streams".to_owned()));
    }

    #[test]
    fn the_time_of_the_data_and_a_newer_backup_are_reported_if_the_servers_know_them() {
        let progress = |more: &str| {
            let text = format!(
                r#"{{"state":"completed","source_cluster_id":"a1","streams":1,"streams_done":1{more}}}"#
            );
            answered(&Progress::default(), serde_json::from_str(&text).unwrap(), at(0))
        };
        let stale = progress(
            r#","data_time":"2026-12-01T00:00:00Z","newer_cluster_id":"b2","newer_time":"2026-12-24T00:00:00Z""#,
        );
        assert_eq!(describe(&stale).1, "restored 1 of 1 streams as of 2026-12-01T00:00:00Z");
        let warning = describe_newer(&stale).unwrap();
        assert!(
            warning.contains("a1 as of 2026-12-01T00:00:00Z, but cluster b2 has a backup until 2026-12-24")
        );
        assert_eq!(describe_newer(&answered(&stale, running(1), at(9))), Some(warning), "a new meta leader");
        assert_eq!(describe_newer(&progress(r#","data_time":"2026-12-01T00:00:00Z""#)), None);
        assert_eq!(describe(&progress("")).1, "restored 1 of 1 streams");
    }

    #[test]
    fn a_waiting_restore_names_the_streams_to_delete() {
        let existing = (0..200).map(|number| format!("A/{number}")).collect();
        let answer = Restored { state: State::Waiting, existing, ..running(0) };
        let progress = answered(&Progress::default(), answer, at(0));
        let (reason, message) = describe(&progress);
        assert_eq!((reason, progress.existing.len()), (Reason::StreamExists, LISTED_MAX));
        assert!(message.contains("delete A/0, A/1, A/2, A/3, A/4 and more"), "{message}");
    }
}
