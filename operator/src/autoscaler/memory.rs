//! The history of an autoscaler. After a restart it begins with the status, and is conservative until a window has
//! passed.

use std::collections::VecDeque;

use crd::nats_autoscaler::source::Source;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::sources::need::Track;

/// The most recommendations kept: enough for the longest window at the shortest interval.
const NEEDS_MAX: usize = 4096;
/// The most changes kept.
const CHANGES_MAX: usize = 2048;
/// The most changes recorded in the status.
const RECENT_MAX: usize = 32;
/// The longest period of a step policy. Older changes do not count.
const RECENT_AGE_MAX: SignedDuration = SignedDuration::from_mins(30);

/// The memory of one autoscaler.
#[derive(Clone, Debug)]
pub struct Memory {
    /// Recommendations, oldest first.
    needs: VecDeque<(Timestamp, i32)>,
    /// Changes that were made, oldest first.
    changes: VecDeque<(Timestamp, i32)>,
    /// When there was last any work.
    pub last_active: Timestamp,
    /// Consecutive polls at which a source was not fully known.
    pub failures: u32,
    /// Consecutive polls at which a request failed, without a planned outage.
    pub errors: u32,
    followed: Vec<Followed>,
}

/// The history of one source.
#[derive(Clone, Debug)]
pub struct Followed {
    /// The identity of the source.
    place: Source,
    /// When it was added.
    since: Timestamp,
    /// Its last reading and its rates.
    pub track: Track,
}

impl Followed {
    /// When the source was last read, or else when it was added.
    #[must_use]
    pub fn read_at(&self) -> Timestamp {
        self.track.read_at().unwrap_or(self.since)
    }
}

impl Memory {
    /// A history with `replicas` as its only recommendation, which prevents a scale-down for a whole window.
    #[must_use]
    pub fn new(now: Timestamp, replicas: i32, last_active: Option<Timestamp>) -> Self {
        Self {
            // Just before now, so that it has no effect with a window of zero.
            needs: VecDeque::from([(now - SignedDuration::from_millis(1), replicas)]),
            changes: VecDeque::new(),
            last_active: last_active.unwrap_or(now).min(now),
            failures: 0,
            errors: 0,
            followed: Vec::new(),
        }
    }

    /// Adds the changes from before a restart, oldest first.
    #[must_use]
    pub fn with_changes(mut self, changes: impl IntoIterator<Item = (Timestamp, i32)>) -> Self {
        for (at, by) in changes {
            self.changed(at, by);
        }
        self
    }

    /// The changes that a step policy may still count, oldest first.
    pub fn recent(&self, now: Timestamp) -> impl Iterator<Item = (Timestamp, i32)> {
        let first = self.changes.len().saturating_sub(RECENT_MAX);
        let counts = move |(at, _): &(Timestamp, i32)| now.duration_since(*at) < RECENT_AGE_MAX;
        self.changes.iter().skip(first).copied().filter(counts)
    }

    /// The history of each of `sources`, in order. A source keeps its history if only its target value or its position
    /// changes.
    pub fn follow(&mut self, now: Timestamp, sources: &[Source]) -> &mut [Followed] {
        let mut former = std::mem::take(&mut self.followed);
        self.followed.extend(sources.iter().map(Source::place).map(|place| {
            let known = former.iter().position(|followed| followed.place == place);
            known.map_or_else(
                || Followed { place, since: now, track: Track::default() },
                |at| former.remove(at),
            )
        }));
        &mut self.followed
    }

    /// Records a recommendation.
    pub fn needed(&mut self, now: Timestamp, replicas: i32) {
        if self.needs.len() >= NEEDS_MAX {
            self.needs.pop_front();
        }
        self.needs.push_back((now, replicas));
    }

    /// Records a change of the replicas.
    pub fn changed(&mut self, now: Timestamp, by: i32) {
        if self.changes.len() >= CHANGES_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back((now, by));
    }

    /// The smallest and largest recommendation within a window.
    #[must_use]
    pub fn needs(&self, now: Timestamp, within: SignedDuration) -> Option<(i32, i32)> {
        let recent = || {
            self.needs.iter().rev().take_while(|(at, _)| now.duration_since(*at) <= within).map(|(_, n)| *n)
        };
        Some((recent().min()?, recent().max()?))
    }

    /// The replicas added or removed within a period.
    #[must_use]
    pub fn change(&self, now: Timestamp, within: SignedDuration, added: bool) -> i32 {
        self.changes
            .iter()
            .rev()
            .take_while(|(at, _)| now.duration_since(*at) < within)
            .filter(|(_, by)| (*by > 0) == added)
            .map(|(_, by)| by.abs())
            .fold(0, i32::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::sources::estimator::Size;
    use crate::sources::need::{self, Counts, Published, Reading, Sample, SlowMembers};

    fn sources(entries: &[Value]) -> Vec<Source> {
        entries.iter().map(|entry| serde_json::from_value(entry.clone()).unwrap()).collect()
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn consumer(cluster: &str, name: &str, seconds: &str) -> Value {
        json!({ "clusterRef": { "name": cluster },
            "consumer": { "stream": "S", "consumer": name, "drainTime": { "target": seconds } } })
    }

    /// Two replicas process 100 messages per second from a constant backlog.
    fn taught(sources: &[Source]) -> Memory {
        let mut memory = Memory::new(at(0), 2, None);
        for second in [0, 10] {
            for (source, followed) in sources.iter().zip(memory.follow(at(second), sources)) {
                need::need(source, &mut followed.track, &worked(second), Size::of(2));
            }
        }
        memory
    }

    fn worked(second: i64) -> Reading {
        Reading::new(at(second), Sample::of_counts(5000, 0, second * 100, 0))
    }

    /// The service rate of each source after one more poll.
    fn rates(memory: &mut Memory, sources: &[Source]) -> Vec<Option<f64>> {
        let followed = memory.follow(at(20), sources);
        let poll = |(source, followed): (&Source, &mut Followed)| {
            need::need(source, &mut followed.track, &worked(20), Size::of(2))?.job_time.map(f64::recip)
        };
        sources.iter().zip(followed).map(poll).collect()
    }

    #[test]
    fn a_replaced_source_starts_without_history() {
        let before = sources(&[consumer("nats", "c", "30s"), consumer("nats", "d", "30s")]);
        let asked = |after: &[Value]| rates(&mut taught(&before), &sources(after));
        let (known, unknown) = (Some(50.0), None);
        assert_eq!(asked(&[consumer("nats", "c", "60s"), consumer("nats", "d", "30s")]), [known, known]);
        assert_eq!(asked(&[consumer("nats", "e", "30s"), consumer("nats", "d", "30s")]), [unknown, known]);
        assert_eq!(asked(&[consumer("other", "c", "30s"), consumer("nats", "d", "30s")]), [unknown, known]);
        assert_eq!(asked(&[consumer("nats", "d", "30s")]), [known], "the first was taken away");
        assert_eq!(asked(&[consumer("nats", "x", "30s"), consumer("nats", "c", "30s")]), [unknown, known]);
        let twice = [consumer("nats", "c", "30s"), consumer("nats", "c", "60s")];
        assert_eq!(asked(&twice), [known, unknown], "what two sources learn is not one");
    }

    #[test]
    fn slow_consumers_in_a_changed_window_do_not_count_as_new() {
        let group = |measure: Value| {
            let mut group = json!({ "subject": "a", "queue": "q" });
            group.as_object_mut().unwrap().extend(measure.as_object().unwrap().clone());
            sources(&[json!({ "clusterRef": { "name": "nats" }, "queueGroup": group })])
        };
        let slow = |window: &str| group(json!({ "slowConsumers": { "window": window } }));
        let step = |before: &[Source], after: &[Source]| {
            let mut memory = Memory::new(at(0), 2, None);
            let mut poll = |second, sources: &[Source], slow: SlowMembers| {
                let sample = Sample::Group { members: Counts::new(), slow, published: Published::new() };
                let reading = Reading::new(at(second), sample);
                let track = &mut memory.follow(at(second), sources)[0].track;
                need::need(&sources[0], track, &reading, Size::of(2)).unwrap().step
            };
            poll(0, before, SlowMembers::new());
            poll(5, after, SlowMembers::from([("1".to_owned(), 100)]))
        };
        assert_eq!(step(&slow("300s"), &slow("300s")), Some(1));
        assert_eq!(step(&slow("60s"), &slow("300s")), Some(0));
        assert_eq!(step(&group(json!({ "pendingBytesPerMember": 9 })), &slow("300s")), Some(0));
    }

    #[test]
    fn an_added_source_is_not_stale_at_its_first_poll() {
        let mut memory = taught(&sources(&[consumer("nats", "c", "30s")]));
        let both = sources(&[consumer("nats", "c", "30s"), consumer("nats", "d", "30s")]);
        let read = |memory: &mut Memory, second| -> Vec<Timestamp> {
            memory.follow(at(second), &both).iter().map(Followed::read_at).collect()
        };
        assert_eq!(read(&mut memory, 90), [at(10), at(90)]);
        assert_eq!(read(&mut memory, 95), [at(10), at(90)]);
    }
}
