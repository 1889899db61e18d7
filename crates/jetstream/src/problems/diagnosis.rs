//! The one reason why a consumer's jobs are late.

use std::time::Duration;

use api::Time;
use api::duration::{Nanos, uptime_text};
use api::jetstream::consumer::{ConsumerConfig, ConsumerInfo, KeyRule};
use api::jetstream::health::Severity::{Critical, Info, Warning};
use api::jetstream::health::{ConsumerHealth, Kind, Severity};
use api::jetstream::jobs::Jobs;

use super::found::{STALL, messages, percent};
use super::key_rule::suggest;
use super::trend::Trend;

/// Without a deadline, a shorter wait is never reported.
const WAIT_MAX: Duration = Duration::from_mins(5);
/// Fewer failed attempts are never reported.
const FAILURES_MIN: u64 = 10;
/// Each job that asks for one delay fails half of its attempts, so only a larger share is reported.
const FAILING_PERCENT: u64 = 67;

/// The fairness key that has the most of something, and the total of all keys.
#[derive(Debug, Clone, Default)]
pub(crate) struct KeyCount {
    pub(crate) name: String,
    pub(crate) count: u64,
    pub(crate) total: u64,
    /// The text of its rule; empty without one.
    pub(crate) rule: String,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct KeyFacts {
    /// The waiting jobs of the keys that have reached their limit of retries.
    pub(crate) stopped: Option<KeyCount>,
    /// The attempts that have failed in a row, of the keys with waiting retries.
    pub(crate) failing: Option<KeyCount>,
    /// The jobs in an attempt.
    pub(crate) busiest: Option<KeyCount>,
    /// The jobs that only their rule holds back.
    pub(crate) limited: Option<KeyCount>,
}

/// What a consumer's leader knows beyond its info and health.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConsumerFacts {
    /// The age of the oldest message that was never delivered. `None` while it is read from disk.
    pub(crate) undelivered: Option<Nanos>,
    pub(crate) trend: Trend,
    /// A fair consumer has no memory for the keys of its newest messages.
    pub(crate) lacks_memory: bool,
    /// `max_ack_pending` lets no further job begin.
    pub(crate) is_at_limit: bool,
    pub(crate) keys: KeyFacts,
    /// The recent attempts that have timed out.
    pub(crate) recent_timeouts: u64,
    /// The stream's last sequence.
    pub(crate) last_sequence: u64,
    /// The deliveries of the oldest unacknowledged message, and the time since its ack wait began.
    pub(crate) oldest_delivery: (u32, Duration),
    /// The length of that ack wait.
    pub(crate) ack_wait: Duration,
    /// That message waits for its retry.
    pub(crate) is_retrying: bool,
    /// Exhausted messages are still in the stream.
    pub(crate) holds_exhausted: bool,
    /// The dead letters that were discarded or republished.
    pub(crate) dismissed_letters: u64,
    /// The stream keeps only unfinished work.
    pub(crate) is_queue: bool,
}

pub(super) struct Situation<'a> {
    pub(super) info: &'a ConsumerInfo,
    pub(super) config: &'a ConsumerConfig,
    pub(super) health: &'a ConsumerHealth,
    pub(super) jobs: &'a Jobs,
    pub(super) facts: &'a ConsumerFacts,
}

pub(super) struct Reason {
    pub(super) severity: Severity,
    pub(super) kind: Kind,
    pub(super) detail: String,
    /// For the text of a missed deadline.
    pub(super) remedy: String,
}

fn reason(severity: Severity, kind: Kind, detail: String, remedy: &str) -> Reason {
    Reason { severity, kind, detail, remedy: remedy.into() }
}

impl Situation<'_> {
    /// The first reason that holds. Each has to be removed before a remedy for a later one can help.
    pub(super) fn diagnose(&self) -> Option<Reason> {
        let reasons = [
            Self::paused,
            Self::blocked,
            Self::no_workers,
            Self::at_ack_limit,
            Self::stopped_key,
            Self::failing,
            Self::held_back,
            Self::falling_behind,
        ];
        reasons.into_iter().find_map(|reason| reason(self))
    }

    /// The longest wait of a message. A job that runs does not wait, nor one whose retries `max_deliver` will end.
    pub(super) fn longest_wait(&self) -> Option<Duration> {
        let counts_delivered =
            self.is_overdue() || self.facts.oldest_delivery.0 > 1 && self.config.max_deliver <= 0;
        if counts_delivered { self.health.oldest_unfinished } else { self.facts.undelivered }
            .map(Nanos::duration)
    }

    /// The same without the time for which key rules hold jobs back.
    fn longest_unruled_wait(&self) -> Option<Duration> {
        match self.facts.keys.limited {
            Some(_) => Some(self.jobs.available?.oldest?.duration()),
            None => self.longest_wait(),
        }
    }

    /// What helps if only key rules make jobs miss the deadline.
    pub(super) fn rule_remedy(&self) -> Option<String> {
        let KeyCount { name, count, rule, .. } = self.facts.keys.limited.as_ref()?;
        (self.longest_unruled_wait()? <= self.config.deadline.duration()).then(|| {
            format!(
                "The key rule {rule:?} holds back {} of the key {name:?}, so more workers would not help. Raise its limit, \
                 or the deadline",
                messages(*count)
            )
        })
    }

    /// The key that has most of the workers, while none is free.
    fn dominant_key(&self) -> Option<&KeyCount> {
        let busiest = self.facts.keys.busiest.as_ref();
        busiest.filter(|key| self.info.num_waiting == 0 && 2 * key.count > key.total && key.count > 1)
    }

    /// What helps if nothing but their number holds the jobs up.
    pub(super) fn backlog_remedy(&self) -> String {
        match self.dominant_key() {
            _ if self.info.num_waiting > 0 => {
                "Workers are asking for messages, so look for jobs that fail or wait for their key".into()
            }
            _ if self.jobs.available.is_some_and(|own| own.count == 0) => {
                "No job waits for a worker, so look for jobs that fail or wait for their key".into()
            }
            Some(KeyCount { name, count, total, .. }) => format!(
                "The key {name:?} has {count} of the {total} running jobs. Add workers, or keep some for the other keys with {}",
                suggest(name, &format!("running={}", total / 2))
            ),
            _ if self.config.fairness_key.is_empty() => {
                "Add workers, or set a fairness key if one tenant's jobs hold up the others".into()
            }
            _ => "Add workers".into(),
        }
    }

    /// Whether the oldest message in flight has outlasted its ack wait.
    fn is_overdue(&self) -> bool {
        self.facts.oldest_delivery.1 > self.facts.ack_wait.max(STALL)
    }

    /// Whether that message is anything but a first attempt that is still running.
    fn is_stuck(&self) -> bool {
        self.facts.oldest_delivery.0 > 1 || self.facts.is_retrying || self.is_overdue()
    }

    /// Whether an undelivered message has waited long enough to report what holds it up.
    fn has_waited(&self) -> bool {
        let patience =
            if self.config.deadline.is_zero() { STALL } else { STALL.min(self.config.deadline.duration()) };
        self.facts.undelivered.is_none_or(|age| age.duration() > patience)
    }

    /// Only an old message has to be read from disk.
    fn is_old(&self) -> bool {
        self.health.oldest_unfinished.is_none_or(|age| age.duration() > STALL)
    }

    fn since(&self, time: Option<Time>) -> Duration {
        self.info.ts.saturating_since(time.unwrap_or(self.info.created))
    }

    fn paused(&self) -> Option<Reason> {
        let info = self.info.paused.then_some(self.info)?;
        let (rest, backlog) = (uptime_text(info.pause_remaining.duration()), messages(info.num_pending));
        Some(reason(
            Info,
            Kind::Paused,
            format!("Resumes in {rest}, with {backlog} waiting."),
            "Resume the consumer",
        ))
    }

    fn blocked(&self) -> Option<Reason> {
        let detail = match self.info.subjects_ack_pending.as_ref().filter(|keys| keys.is_blocked) {
            _ if self.facts.lacks_memory => {
                "It has no memory for a longer backlog, so its newest messages get no turn until older \
                ones are finished. Raise max_working_memory if it is set, or else the memory limit."
                    .into()
            }
            keys => {
                format!("{} held back, which is the limit. New keys wait too.", messages(keys?.held_back))
            }
        };
        Some(reason(Critical, Kind::Blocked, detail, "Too many messages are held back. See Blocked"))
    }

    fn no_workers(&self) -> Option<Reason> {
        let Self { info, config, facts, .. } = self;
        // A job that waits for its dead letter needs no worker.
        let unacked = info.num_ack_pending.unsigned_abs().saturating_sub(self.jobs.given_up);
        let idle = self.since(info.delivered.last_active).min(self.since(info.ack_floor.last_active));
        let is_unread =
            if config.is_pull() { info.num_waiting == 0 && unacked == 0 } else { !info.push_bound };
        let ruled = facts.keys.limited.as_ref().map_or(0, |keys| keys.total);
        let unfinished = (info.num_pending + unacked).saturating_sub(ruled);
        if unfinished > 0 && is_unread && (info.delivered.consumer_seq == 0 || self.is_old() && idle > STALL)
        {
            let (severity, kind, rest) = match info.stream_name.starts_with("$MQTT_") {
                true => (Info, Kind::ClientOffline, " for an MQTT client to reconnect"),
                false => (Warning, Kind::NoReaders, ", and no client is asking for them"),
            };
            let detail = format!("{} waiting{rest}.", messages(unfinished));
            return Some(reason(severity, kind, detail, "No worker asks for messages. Start workers"));
        }
        let silence =
            if facts.is_retrying && info.num_pending > 0 { idle } else { idle.min(facts.oldest_delivery.1) };
        let is_stalled = config.is_pull()
            && info.num_waiting == 0
            && unacked > 0
            && unfinished > 0
            && silence > STALL + config.ack_wait.duration();
        is_stalled.then(|| {
            let detail = format!(
                "{} unacknowledged, with no pull or ack for longer than ack_wait. Its workers have stopped, or are still busy.",
                messages(unacked)
            );
            reason(Warning, Kind::Stalled, detail, "The workers do not answer. Restart them")
        })
    }

    /// `max_ack_pending` is a problem if retries keep workers idle, or the jobs in flight are stuck.
    fn at_ack_limit(&self) -> Option<Reason> {
        let Self { info, config, .. } = self;
        if info.num_pending == 0 || !self.facts.is_at_limit {
            return None;
        }
        let is_stuck = self.is_old() && self.is_stuck() && self.since(info.ack_floor.last_active) > STALL;
        let retrying = if config.fairness_key.is_empty() { self.jobs.retrying.count } else { 0 };
        let cause = if percent(retrying, config.max_ack_pending) > 50
            && (is_stuck || self.has_waited() && info.num_waiting > 0)
        {
            format!(
                "{retrying} unacknowledged jobs only wait for a retry. Repair their cause, raise the limit, or set a fairness key, \
                 under which they hold up only their own key."
            )
        } else {
            is_stuck.then_some("Check why the workers do not acknowledge, or raise the limit.")?.into()
        };
        let (backlog, limit) = (messages(info.num_pending), config.max_ack_pending);
        let detail = format!("{backlog} waiting, because max_ack_pending ({limit}) is reached. {cause}");
        let remedy = "max_ack_pending is reached, so more workers would not help. See AckLimitReached";
        Some(reason(Warning, Kind::AckLimitReached, detail, remedy))
    }

    fn stopped_key(&self) -> Option<Reason> {
        let KeyCount { name, count, total, .. } =
            self.facts.keys.stopped.as_ref().filter(|_| self.has_waited())?;
        let detail = format!(
            "{} waiting, because max_ack_pending ({}) jobs of their fairness key wait for a retry; {count} are of the key {name:?}. \
             Other keys go on. Repair the cause of the retries, or raise the limit.",
            messages(*total),
            self.config.max_ack_pending
        );
        let remedy = format!("It waits for its key {name:?}, so more workers would not help. See KeyBlocked");
        Some(reason(Warning, Kind::KeyBlocked, detail, &remedy))
    }

    /// It ends with the last job that is being retried.
    fn failing(&self) -> Option<Reason> {
        let Jobs { recent_attempts: attempts, recent_failures: failures, retrying, .. } = *self.jobs;
        // A few failing jobs matter most for those that they hold back.
        if retrying.count < FAILURES_MIN && self.held_back().is_some() {
            return None;
        }
        let are_most = failures >= FAILURES_MIN
            && failures * 100 >= attempts * FAILING_PERCENT
            && retrying.count + self.health.retrying > 0;
        let key = self.facts.keys.failing.as_ref().filter(|key| key.count >= FAILURES_MIN);
        let key = key.filter(|key| !are_most || 2 * key.count > key.total);
        let has_rate = |key: &KeyCount| key.rule.parse().is_ok_and(|rule: KeyRule| rule.rate.is_some());
        let relief = key.filter(|key| !has_rate(key)).map_or_else(String::new, |key| {
            format!(
                " Until the cause is repaired, {} saves its attempts and the workers' time.",
                suggest(&key.name, "rate=1/m")
            )
        });
        let (summary, remedy) = match key {
            Some(KeyCount { name, count, .. }) => (
                format!("The last {count} attempts of the key {name:?} have failed"),
                format!("The jobs of the key {name:?} fail"),
            ),
            None if are_most => (
                format!("{failures} of the last {attempts} attempts have failed"),
                "Most attempts fail".into(),
            ),
            None => return None,
        };
        let how = match 2 * self.facts.recent_timeouts > failures {
            true => {
                "Most have timed out. Check that the workers run, and raise ack_wait or let them send progress."
            }
            false => "Most have got a NAK. The workers' logs should say why.",
        };
        let detail =
            format!("{summary}, with {} waiting for a retry. {how}{relief}", messages(retrying.count));
        Some(reason(
            Warning,
            Kind::Failing,
            detail,
            &format!("{remedy}, so more workers would not help. See Failing"),
        ))
    }

    fn held_back(&self) -> Option<Reason> {
        let key = self.info.subjects_ack_pending.as_ref()?.busiest.first().filter(|_| self.is_stuck())?;
        let detail = format!("{} of one key waiting behind an unacknowledged one.", messages(key.held_back));
        Some(reason(
            Warning,
            Kind::KeyBlocked,
            detail,
            "It waits for its key, so more workers would not help. See KeyBlocked",
        ))
    }

    fn falling_behind(&self) -> Option<Reason> {
        // A message may wait for as long as the job before it may take.
        let wait = self
            .longest_unruled_wait()
            .filter(|wait| *wait > WAIT_MAX.max(self.config.ack_wait.duration()))?;
        let remedy = self.backlog_remedy();
        let (severity, trend) = match self.facts.trend {
            Trend::Draining(left) => (Info, format!(" The backlog drains in about {}.", uptime_text(left))),
            Trend::Steady => (Info, " The wait does not grow.".into()),
            Trend::Growing => (Warning, format!(" The wait grows. {remedy}.")),
            // Reading a stream's history is normal.
            Trend::Unknown => (
                if self.facts.is_queue || self.is_stuck() { Warning } else { Info },
                self.dominant_key().map_or_else(String::new, |_| format!(" {remedy}.")),
            ),
        };
        let unfinished = messages(self.info.num_pending + self.info.num_ack_pending.unsigned_abs());
        let detail = format!("{unfinished} unfinished, the oldest for {}.{trend}", uptime_text(wait));
        Some(reason(severity, Kind::FallingBehind, detail, &remedy))
    }
}
