//! A key changes the order of jobs, never which jobs run. Each history runs on a consumer without keys and on those with.

use std::collections::BTreeSet;
use std::time::Duration;

use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::stream::Retention;
use jetstream::consumer::RemoveReason;
use jetstream::outside::Outside;
use store::stream::StreamStore;

use crate::consumer::harness::{Entry, Harness, Replica, World};
use crate::consumer::queue::{Job, Queue, fair, ordered};

const TENANTS: [&str; 4] = ["a", "b", "c", "d"];
const ACK_WAIT: Duration = Duration::from_secs(1000);

/// The first has no key.
fn configs() -> [ConsumerConfig; 4] {
    let both = ConsumerConfig { max_ack_pending_per_subject: 2, ..fair() };
    [ConsumerConfig { fairness_key: String::new(), ..fair() }, fair(), ordered(), both]
}

struct Run {
    queue: Queue,
    random: World,
    running: Vec<Job>,
    finished: BTreeSet<u64>,
    removed: BTreeSet<u64>,
}

impl Run {
    fn new(seed: u64, retention: Retention, config: &ConsumerConfig) -> Self {
        let queue = Queue(Harness::new(seed, retention, config, Vec::new()));
        Self {
            queue,
            random: World::new(seed),
            running: Vec::new(),
            finished: BTreeSet::new(),
            removed: BTreeSet::new(),
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random.random() as usize % bound
    }

    fn publish(&mut self) {
        let subject = format!("{}.{}", TENANTS[self.below(4)], self.below(3));
        let count = 1 + self.below(4);
        self.queue.publish(&subject, count);
    }

    /// Each bit stands for a tenant. Without any, the filter has a typing error.
    fn filter(&mut self, tenants: usize) {
        let included = TENANTS.iter().enumerate().filter(|(at, _)| tenants >> at & 1 == 1);
        let filter_subjects =
            included.map(|(_, tenant)| format!("{tenant}.>")).chain(["typo".into()]).collect();
        let config = ConsumerConfig { filter_subjects, ..(**self.queue.0.replica.consumer.config()).clone() };
        self.queue.0.update(config);
    }

    fn pull(&mut self, count: usize) -> usize {
        let jobs = self.queue.fetch(count);
        for job in &jobs {
            assert!(!self.finished.contains(&job.sequence), "{job:?} runs again");
        }
        self.running.extend_from_slice(&jobs);
        jobs.len()
    }

    fn answer(&mut self, count: usize, body: &str) {
        let jobs = Vec::from_iter(self.running.drain(..count.min(self.running.len())));
        self.queue.answer(&jobs, body);
        self.finished.extend(jobs.iter().filter(|_| body.starts_with('+')).map(|job| job.sequence));
    }

    fn remove(&mut self, choice: usize) {
        let sequence = choice as u64 % (self.queue.0.replica.store.state().last_sequence + 1);
        let is_purge = choice.is_multiple_of(4);
        self.removed.extend(if is_purge { 0..=sequence / 4 } else { sequence..=sequence });
        let removal = Entry::Remove { sequence, reason: RemoveReason::Deleted };
        self.queue.apply(if is_purge { Entry::PurgeUpTo(sequence / 4) } else { removal });
    }

    /// Finishes all that the consumer delivers. Its count has to be exact.
    fn drain(&mut self) {
        self.answer(usize::MAX, "+ACK");
        self.queue.0.advance(ACK_WAIT);
        let (info, mut delivered) = (self.queue.0.with(|consumer, ctx| consumer.info(ctx)), 0);
        while let count @ 1.. = self.pull(100) {
            delivered += count as u64;
            self.answer(usize::MAX, "+ACK");
        }
        assert_eq!(delivered, info.num_pending + info.num_ack_pending as u64);
    }
}

#[test]
fn a_work_queue_finishes_each_job_once_through_any_history() {
    for seed in 0..100 {
        let [plain, keyed @ ..] = configs().map(|config| {
            let mut run = Run::new(seed, Retention::WorkQueue, &config);
            for _ in 0..200 {
                match (run.below(24), run.below(1000)) {
                    (0..6, _) => run.publish(),
                    (6..12, choice) => _ = run.pull(1 + choice % 4),
                    (12..16, choice) => run.answer(1 + choice % 3, "+ACK"),
                    (16 | 17, choice) => run.answer(1, ["-NAK", "-NAK 5s", "+TERM"][choice % 3]),
                    (18 | 19, choice) => run.filter(choice % 16),
                    (20, choice) => {
                        run.queue.0.advance(if choice < 200 { ACK_WAIT } else { Duration::from_secs(3) })
                    }
                    (21, choice) => run.remove(choice),
                    (22, _) => _ = run.queue.fail_over(),
                    _ => {
                        run.running.clear();
                        run.queue.disconnect();
                    }
                }
            }
            run.filter(15);
            run.drain();
            assert_eq!(run.queue.0.replica.store.state().messages, 0, "seed {seed}: {config:?}");
            &run.finished - &run.removed
        });
        assert!(!plain.is_empty() && keyed.iter().all(|own| *own == plain), "seed {seed}");
    }
}

#[test]
fn a_stream_with_limits_repeats_no_job_and_skips_none_that_would_run_without_the_key() {
    for seed in 0..100 {
        let [plain, keyed @ ..] = configs().map(|config| {
            let (mut run, mut wanted) = (Run::new(seed, Retention::Limits, &config), BTreeSet::new());
            for _ in 0..6 {
                let first = run.queue.0.replica.store.state().last_sequence + 1;
                (0..run.below(12)).for_each(|_| run.publish());
                for _ in 0..run.below(12) {
                    run.pull(1);
                    run.answer(1, "+ACK");
                }
                for _ in 0..run.below(4) {
                    let tenants = run.below(16);
                    run.filter(0);
                    run.pull(1);
                    run.filter(tenants);
                    if run.below(2) == 0 {
                        run.queue.fail_over();
                    }
                }
                run.drain();
                // The order decides which jobs of a dropped tenant had run before the edit.
                let Replica { store, consumer, .. } = &run.queue.0.replica;
                let matches =
                    |job: &&u64| consumer.filter().matches(&store.subject_of(**job).unwrap().unwrap());
                wanted.extend(run.finished.range(first..).filter(matches).copied());
                // A message that all filters match brings the consumers to the same position.
                run.queue.publish("typo", 1);
                run.drain();
            }
            wanted
        });
        assert!(keyed.iter().all(|own| own.is_superset(&plain)), "seed {seed}");
    }
}

#[test]
fn a_wider_filter_does_not_reach_behind_the_jobs_that_have_run() {
    for config in configs() {
        let mut run = Run::new(1, Retention::Limits, &config);
        run.filter(0b01);
        ["b.0", "a.0", "b.0", "a.0", "a.0"].into_iter().for_each(|subject| run.queue.publish(subject, 1));
        run.pull(1);
        run.filter(0b11);
        run.drain();
        assert_eq!(run.finished, BTreeSet::from([2, 3, 4, 5]), "{config:?}");
    }
}
