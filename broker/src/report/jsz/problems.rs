//! Judges the figures and faults of this server, and describes its problems.

use std::time::Duration;

use api::duration::uptime_text;
use api::jetstream::health::Severity::{Critical, Warning};
use api::monitor::jsz::ServerProblem;
use api::monitor::{Jsz, ServerFaults};

/// The share of `max_storage` from which it is reported, as for the limits of streams.
const NEARLY_FULL_PERCENT: u128 = 80;
/// The time by which a backup's age may exceed two intervals.
const BACKUP_GRACE: Duration = Duration::from_secs(60);
/// The most names in the text of a problem.
const NAMES_MAX: usize = 5;

/// The problems in a server's report, worst first.
pub(super) fn of(page: &Jsz, faults: &ServerFaults) -> Vec<ServerProblem> {
    let when = |is_present: bool, detail: &str| is_present.then(|| detail.to_owned());
    let quarantined = list(&faults.quarantined)
        .map(|all| format!("Closed after an internal error: {all}. See the server log."));
    let backup = page.backup.as_ref();
    let behind = backup.and_then(|backup| {
        let [age, interval] = [backup.age, backup.interval].map(|time| time.duration());
        (age > 2 * interval + BACKUP_GRACE)
            .then(|| format!("Changes of the last {} may not be in the bucket.", uptime_text(age)))
    });
    let limit = u128::try_from(page.config.max_storage).unwrap_or(0);
    let used =
        (u128::from(page.stats.storage) * 100).checked_div(limit).filter(|used| *used >= NEARLY_FULL_PERCENT);
    let clock = faults.wrong_clock().map(|direction| {
        let seconds = faults.clock_skew_millis.unsigned_abs() as f64 / 1e3;
        format!("The clock is {seconds:.1} s {direction}. Synchronize it, for example with NTP.")
    });
    let is_low = page.volume_low && !page.volume_full;
    let set_aside =
        list(&faults.set_aside).map(|all| format!("Review the copies of {all} with `myelin set-aside`."));
    let rules = [
        (Critical, "Quarantined", quarantined),
        (Critical, "DiskFull", when(page.volume_full, "File streams on this server reject messages.")),
        (Critical, "BackupBehind", behind),
        (Warning, "DiskNearlyFull", when(is_low, "Expand the volume, or lower the limits of streams.")),
        (Warning, "StorageLimit", used.map(|used| format!("File streams use {used}% of max_file_store."))),
        (Warning, "BackupFailing", backup.and_then(|backup| backup.error.clone())),
        (Warning, "SlowDisk", when(faults.slow_disk, "Several recent syncs took more than a second.")),
        (Warning, "WrongClock", clock),
        (Warning, "DuplicateServer", list(&faults.duplicate_servers)),
        (Warning, "CopySetAside", set_aside),
    ];
    rules
        .into_iter()
        .filter_map(|(severity, kind, detail)| {
            Some(ServerProblem { severity, kind: kind.to_owned(), detail: detail? })
        })
        .collect()
}

fn list(names: &[String]) -> Option<String> {
    let (shown, rest) = names.split_at(names.len().min(NAMES_MAX));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    (!shown.is_empty()).then(|| shown.join(", ") + &more)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn problems(page: &Value) -> Vec<ServerProblem> {
        let page: Jsz = serde_json::from_value(page.clone()).unwrap();
        of(&page, &page.faults.clone().unwrap_or_default())
    }

    #[test]
    fn each_problem_begins_at_its_threshold() {
        let backup = |seconds: u64| json!({"backup": {"age": seconds * 1_000_000_000, "interval": 600_000_000_000_u64}});
        let storage = |used: u64, limit: i64| json!({"storage": used, "config": {"max_storage": limit}});
        for (page, kinds) in [
            (json!({}), &[][..]),
            (backup(1260), &[]),
            (backup(1261), &["BackupBehind"]),
            (json!({"backup": {"error": "denied"}}), &["BackupFailing"]),
            (storage(799, 1000), &[]),
            (storage(800, 1000), &["StorageLimit"]),
            (storage(800, -1), &[]),
            (json!({"volume_low": true}), &["DiskNearlyFull"]),
            (json!({"volume_low": true, "volume_full": true}), &["DiskFull"]),
            (json!({"faults": {"clock_skew_millis": 1000}}), &[]),
            (json!({"faults": {"clock_skew_millis": -1001}}), &["WrongClock"]),
            (json!({"faults": {"slow_disk": true, "quarantined": ["A/s"]}}), &["Quarantined", "SlowDisk"]),
            (
                json!({"faults": {"set_aside": ["A/s"], "duplicate_servers": ["n"]}}),
                &["DuplicateServer", "CopySetAside"],
            ),
        ] {
            assert_eq!(Vec::from_iter(problems(&page).into_iter().map(|it| it.kind)), kinds, "{page}");
        }
    }

    #[test]
    fn a_long_list_is_cut() {
        let page = json!({"faults": {"quarantined": ["a", "b", "c", "d", "e", "f", "g"]}});
        let expected = "Closed after an internal error: a, b, c, d, e and 2 more. See the server log.";
        assert_eq!(problems(&page)[0].detail, expected);
    }

    #[test]
    fn the_alerts_have_the_same_thresholds() {
        let alerts = include_str!("../../../../charts/operator/files/alerts.yaml");
        for rule in [
            format!(
                "abs(myelin_jetstream_clock_skew_seconds) > {}\n",
                ServerFaults::CLOCK_SKEW_MAX.as_secs()
            ),
            format!(
                "myelin_backup_age_seconds - 2 * myelin_backup_interval_seconds > {}\n",
                BACKUP_GRACE.as_secs()
            ),
        ] {
            assert!(alerts.contains(&rule), "{rule}");
        }
    }
}
