//! Fair delivery, and backlogs of any size behind an ordering key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::jetstream::consumer::ConsumerConfig;
use jetstream::consumer::RemoveReason;
use jetstream::outside::Outside;
use store::stream::StreamStore;

use crate::consumer::harness::{Entry, World};
use crate::consumer::queue::{Job, Queue, fair, ordered};

#[test]
fn the_key_with_the_fewest_running_jobs_goes_first_and_equals_take_turns() {
    let mut queue = Queue::new(&fair(), &[("a", 100)]);
    assert_eq!(queue.subjects(3), "a a a", "one key alone gets all workers");
    queue.publish("b", 4);
    queue.publish("c", 1);
    assert_eq!(queue.subjects(8), "b c b b a b a a");
    let mut queue = Queue::new(&fair(), &[("a", 3), ("b", 1), ("c", 2)]);
    let one_worker = (0..6).map(|_| {
        let jobs = queue.fetch(1);
        queue.answer(&jobs, "+ACK");
        jobs[0].sequence
    });
    assert_eq!(Vec::from_iter(one_worker), [1, 4, 5, 2, 6, 3]);
    assert_eq!(queue.0.replica.store.state().messages, 0);
}

#[test]
fn an_ack_that_is_lost_with_the_leader_costs_its_key_no_turn() {
    let mut queue = Queue::new(&fair(), &[("a", 10), ("b", 2)]);
    let jobs = queue.fetch(2);
    queue.answer(&jobs[..1], "+ACK");
    queue.fail_over();
    let one_worker = [(); 2].map(|()| {
        let jobs = queue.fetch(1);
        queue.answer(&jobs, "+ACK");
        jobs[0].sequence
    });
    assert!(one_worker.contains(&12), "{one_worker:?}");
}

#[test]
fn the_jobs_of_a_closed_connection_cost_no_turns_and_can_still_be_acknowledged() {
    for (is_closed, expected) in [(true, "a b a b"), (false, "b b b b")] {
        let mut queue = Queue::new(&fair(), &[("a", 20)]);
        let lost = queue.fetch(8);
        if is_closed {
            queue.disconnect();
        }
        queue.publish("b", 20);
        assert_eq!(queue.subjects(4), expected);
        queue.answer(&lost, "+ACK");
        assert_eq!(queue.0.replica.store.state().messages, 32);
    }
}

#[test]
fn one_key_leaves_a_tenth_of_max_ack_pending_to_the_others() {
    let mut queue = Queue::new(&ConsumerConfig { max_ack_pending: 100, ..fair() }, &[("a", 200)]);
    assert_eq!(queue.fetch(200).len(), 90);
    queue.disconnect();
    queue.publish("b", 20);
    assert_eq!(queue.subjects(200), ["b"; 9].join(" "));
}

#[test]
fn waiting_retries_stop_only_their_own_key_also_under_a_new_leader() {
    for nak in ["-NAK 100s", "-NAK"] {
        for (config, expected) in
            [(fair(), "b b"), (ConsumerConfig { fairness_key: String::new(), ..fair() }, "")]
        {
            let mut queue = Queue::new(&ConsumerConfig { max_ack_pending: 4, ..config }, &[("a", 10)]);
            let failed = queue.fetch(10);
            assert_eq!(failed.len(), 4, "running jobs count against the limit");
            queue.answer(&failed, nak);
            queue.publish("b", 2);
            queue.fail_over();
            let jobs = queue.fetch(10);
            let new = jobs.iter().filter(|job| job.sequence > 4).map(|job| &*job.subject);
            assert_eq!(
                Vec::from_iter(new.filter(|own| *own == "b" || nak != "-NAK")).join(" "),
                expected,
                "{nak}"
            );
            queue.answer(&jobs, "+ACK");
            queue.0.advance(Duration::from_secs(1000));
            while let jobs @ [_, ..] = &queue.fetch(10)[..] {
                queue.answer(jobs, "+ACK");
            }
            assert_eq!(queue.0.replica.store.state().messages, 0);
        }
    }
}

#[test]
fn a_burst_of_any_size_holds_up_no_other_key_and_its_checkpoint_stays_small() {
    const BURST: usize = 140_000;
    for config in [fair(), ordered()] {
        let mut queue = Queue::new(&config, &[("a", BURST), ("b", 1)]);
        assert_eq!(queue.subjects(2), "a b");
        queue.publish("c", 1);
        assert!(queue.fail_over() < BURST / 4);
        assert!(queue.subjects(2).ends_with('c'));
        queue.apply(Entry::PurgeUpTo(BURST as u64 - 1));
        queue.0.advance(Duration::from_secs(1000));
        assert!(queue.fetch(10).iter().any(|job| job.sequence == BURST as u64));
    }
}

#[test]
fn a_job_costs_the_same_behind_a_tenfold_backlog() {
    let work = |backlog| {
        let mut queue = Queue::new(&fair(), &[("a", backlog)]);
        let before = store::stream::work::total();
        for _ in 0..50 {
            queue.publish("b", 1);
            let jobs = queue.fetch(2);
            queue.answer(&jobs, "+ACK");
        }
        store::stream::work::total() - before
    };
    let [small, large] = [2_000, 20_000].map(work);
    assert!(small > 0 && large < 2 * small, "{small} {large}");
}

#[test]
fn it_can_be_turned_on_changed_and_turned_off_with_a_backlog() {
    let plain = ConsumerConfig { fairness_key: String::new(), ..fair() };
    let mut queue = Queue::new(&plain, &[("a.1", 4), ("a.2", 4), ("b.1", 4)]);
    assert_eq!(queue.subjects(1), "a.1");
    queue.apply(Entry::Update(fair().into()));
    assert_eq!(queue.subjects(3), "b.1 a.1 b.1");
    queue.apply(Entry::Update(ConsumerConfig { fairness_key: "subject".into(), ..fair() }.into()));
    assert_eq!(queue.subjects(2), "a.2 a.2");
    queue.apply(Entry::Update(plain.into()));
    assert_eq!(queue.subjects(10), "a.1 a.1 a.2 a.2 b.1 b.1");
}

#[test]
fn jobs_that_a_new_filter_excludes_stay_in_the_stream_undelivered() {
    let mut queue = Queue::new(&fair(), &[("a", 3), ("b", 2)]);
    queue.apply(Entry::Update(ConsumerConfig { filter_subject: "b".into(), ..fair() }.into()));
    assert_eq!((queue.subjects(10), queue.waiting()), ("b b".into(), 0));
    assert_eq!(queue.0.replica.store.state().messages, 5);
}

#[test]
fn a_wider_filter_reaches_the_messages_between_the_waiting_jobs() {
    for is_failed_over in [false, true] {
        let narrow = ConsumerConfig { filter_subject: "a".into(), ..fair() };
        let mut queue = Queue::new(&narrow, &[("a", 2), ("b", 600), ("a", 1), ("b", 1)]);
        assert_eq!(queue.subjects(1), "a");
        queue.apply(Entry::Update(fair().into()));
        if is_failed_over {
            queue.fail_over();
        }
        assert_eq!((queue.waiting(), queue.fetch(1000).len()), (603, 603));
    }
}

#[test]
fn more_keys_than_the_limit_wait_in_stream_order() {
    const KEYS: usize = 70_000;
    let mut queue = Queue::new(&ConsumerConfig { fairness_key: "subject".into(), ..fair() }, &[]);
    let entries = Vec::from_iter((0..KEYS).map(|key| queue.0.append_entry(&format!("k{key}"), b"")));
    queue.0.log.extend(entries);
    queue.0.settle();
    assert!((65_536..67_000).contains(&queue.0.replica.consumer.delivered().stream));
    let jobs = queue.fetch(KEYS);
    assert!(jobs.iter().map(|job| job.sequence).eq(1..=KEYS as u64), "{}", jobs.len());
}

/// What workers know of the jobs, by sequence. A subject is a fairness key and an ordering key within it.
#[derive(Default)]
struct Model {
    waiting: BTreeMap<u64, String>,
    running: BTreeMap<u64, Job>,
    /// They have got a NAK, and are due at this step.
    retrying: BTreeMap<u64, (String, u64)>,
    /// The running jobs that an earlier leader has delivered.
    inherited: BTreeSet<u64>,
    is_ordered: bool,
}

const LIMIT: usize = 5;

impl Model {
    /// The oldest job of each key that a worker may get.
    fn available(&self, now: u64) -> BTreeMap<&str, u64> {
        let running = self.running.values().map(|job| &job.subject);
        let mut busy = BTreeSet::from_iter(running.chain(self.retrying.values().map(|(subject, _)| subject)));
        let mut first = BTreeMap::new();
        for (sequence, (subject, _)) in self.retrying.iter().filter(|(_, (_, due))| *due <= now) {
            first.entry(&subject[..1]).or_insert(*sequence);
        }
        for (sequence, subject) in &self.waiting {
            let retrying = self.retrying.values().filter(|(own, _)| own[..1] == subject[..1]).count();
            if (busy.insert(subject) || !self.is_ordered) && retrying < LIMIT {
                first.entry(&subject[..1]).or_insert(*sequence);
            }
        }
        first
    }

    fn check_pull(&mut self, job: Option<Job>, now: u64, seed: u64) {
        let available = if self.running.len() < LIMIT { self.available(now) } else { BTreeMap::new() };
        let Some(job) = job else { return assert!(available.is_empty(), "a worker idles, seed {seed}") };
        let running = |key: &str| {
            self.running
                .values()
                .filter(|own| own.subject.starts_with(key) && !self.inherited.contains(&own.sequence))
                .count()
        };
        assert_eq!(available.get(&job.subject[..1]), Some(&job.sequence), "seed {seed}");
        assert_eq!(
            available.keys().map(|key| running(key)).min(),
            Some(running(&job.subject[..1])),
            "seed {seed}"
        );
        self.forget(job.sequence);
        self.running.insert(job.sequence, job);
    }

    fn forget(&mut self, sequence: u64) {
        self.waiting.remove(&sequence);
        self.running.remove(&sequence);
        self.inherited.remove(&sequence);
        self.retrying.remove(&sequence);
    }
}

#[test]
fn each_pull_gets_the_oldest_available_job_of_a_key_with_the_fewest_running() {
    for seed in 0..200 {
        let (mut random, mut now) = (World::new(seed), 0);
        let mut model = Model { is_ordered: seed % 2 == 1, ..Model::default() };
        let per_subject = model.is_ordered.into();
        let config = ConsumerConfig {
            max_ack_pending: LIMIT as i64,
            max_ack_pending_per_subject: per_subject,
            ..fair()
        };
        let mut queue = Queue::new(&config, &[]);
        for _ in 0..400 {
            let mut below = |bound: usize| random.random() as usize % bound.max(1);
            let running = model.running.values().nth(below(model.running.len())).cloned();
            match (below(20), running) {
                (0..5, _) => {
                    let subject = format!("{}.{}", ["a", "a", "a", "b", "c"][below(5)], below(7));
                    queue.publish(&subject, 1);
                    model.waiting.insert(queue.0.replica.store.state().last_sequence, subject);
                }
                (5..7, Some(job)) => {
                    model.forget(job.sequence);
                    queue.answer(&[job], "+ACK");
                }
                (7..10, Some(job)) => {
                    let delay = below(3) as u64 * 2;
                    model.forget(job.sequence);
                    model.retrying.insert(job.sequence, (job.subject.clone(), now + delay));
                    queue.answer(&[job], &format!("-NAK {delay}s"));
                }
                (10, _) => {
                    now += 1;
                    queue.0.advance(Duration::from_secs(1));
                }
                (11, _) if below(3) == 0 => {
                    queue.fail_over();
                    model.inherited.extend(model.running.keys());
                }
                (12, _) if let Some(&sequence) = model.waiting.keys().nth(below(model.waiting.len())) => {
                    model.forget(sequence);
                    queue.apply(Entry::Remove { sequence, reason: RemoveReason::Deleted });
                }
                _ => model.check_pull(queue.fetch(1).pop(), now, seed),
            }
            assert_eq!(queue.waiting(), model.waiting.len() as u64, "seed {seed}");
        }
    }
}
