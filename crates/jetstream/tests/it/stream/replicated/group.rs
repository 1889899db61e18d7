//! Three replicas of one stream and their shared log. Every operation checks that equal applied indexes have
//! equal digests and that followers send nothing.

use api::jetstream::consumer::ConsumerAction;
use api::jetstream::stream::{Storage, StreamConfig};
use bytes::Bytes;
use jetstream::effect::{Effect, Effects};
use jetstream::stream::{Input, Setting};
use jetstream::{Request, Response, Token};
use store::disk::fault::Loss;
use store::stream::Meter;

use crate::stream::harness::{Bench, content_digest, open};

pub(super) const REPLICAS: usize = 3;

pub(super) struct Group {
    pub(super) replicas: [Bench; REPLICAS],
    pub(super) leader: usize,
    /// Effects of the leaders that the test has not taken yet.
    pub(super) output: Vec<Effect>,
    log: Vec<Bytes>,
    /// The digest at each applied index, as first seen.
    digests: Vec<u64>,
}

impl Group {
    /// Each replica is opened with its own configuration. The first one leads, and nothing is committed yet.
    pub(super) fn new(configs: [StreamConfig; REPLICAS]) -> Self {
        let mut replicas = configs.map(|config| {
            let mut replica = Bench::follower(config);
            replica.holding = true;
            replica.world.limits.server.clustered = true;
            replica.stream.set(Setting::Replicated(true));
            replica
        });
        // The state must not depend on where a replica pauses its removals.
        replicas[0].world.limits.server.turn_work = Meter::ITEM;
        replicas[1].world.limits.server.turn_work = 3 * Meter::ITEM;
        let mut group =
            Self { replicas, leader: 0, output: Vec::new(), log: Vec::new(), digests: Vec::new() };
        group.elect(0, 0);
        group
    }

    pub(super) fn leader(&mut self) -> &mut Bench {
        &mut self.replicas[self.leader]
    }

    pub(super) fn create_consumer(&mut self, config: serde_json::Value) {
        let config = serde_json::from_value(config).unwrap();
        self.leader().request(Request::CreateConsumer {
            config,
            action: ConsumerAction::default(),
            pedantic: false,
            if_new: None,
        });
    }

    /// Ends a turn of one replica.
    pub(super) fn turn(&mut self, number: usize) {
        self.pass_on(number, 0);
    }

    /// Advances all clocks.
    pub(super) fn pass(&mut self, nanos: i64) {
        (0..REPLICAS).for_each(|number| self.pass_on(number, nanos));
    }

    fn pass_on(&mut self, number: usize, nanos: i64) {
        let replica = &mut self.replicas[number];
        let effects = replica.pass(nanos);
        if replica.stream.is_leading() {
            self.output.extend(effects);
        } else {
            let is_local = |effect: &Effect| {
                matches!(
                    effect,
                    Effect::ConsumerAdded(..)
                        | Effect::ConsumerRemoved(_)
                        | Effect::Checkpoint
                        | Effect::Erased
                )
            };
            assert!(
                effects.iter().all(is_local) && replica.held.is_empty(),
                "a follower emitted {effects:?}"
            );
        }
        self.check(number);
    }

    fn check(&mut self, number: usize) {
        let Bench { stream, world, .. } = &self.replicas[number];
        assert!(stream.failure().is_none(), "{:?}", stream.failure());
        let (index, digest) = (stream.applied() as usize, stream.view().digest());
        if index == self.digests.len() {
            self.digests.push(digest);
        }
        assert_eq!(
            digest,
            self.digests[index],
            "replica {number} at index {index}: {:?}",
            stream.view().items()
        );
        assert_eq!(world.limits.server_usage.used.get(Storage::File), stream.state().bytes);
        assert_eq!(world.limits.account_usage.used(Storage::File), stream.view().account_bytes());
        assert_eq!(world.limits.account_usage.consumers(), stream.consumers().count() as i64);
    }

    /// Applies up to `count` committed entries on one replica.
    pub(super) fn catch_up(&mut self, number: usize, count: usize) {
        for index in (self.replicas[number].stream.applied() as usize..self.log.len()).take(count) {
            let Bench { stream, world, effects, .. } = &mut self.replicas[number];
            stream.apply(world, effects, index as u64 + 1, &self.log[index]);
            self.check(number);
        }
    }

    /// Commits the leader's oldest `count` proposals and applies them there.
    pub(super) fn commit(&mut self, count: usize) {
        let held = &mut self.replicas[self.leader].held;
        self.log.extend(held.drain(..count.min(held.len())));
        self.catch_up(self.leader, usize::MAX);
    }

    /// Commits and applies everything everywhere, and compares the messages too.
    pub(super) fn settle(&mut self) {
        self.turn(self.leader);
        while !self.leader().held.is_empty() {
            self.commit(usize::MAX);
            self.turn(self.leader);
        }
        assert!(!self.leader().stream.view().has_in_flight());
        let expected = content_digest(&mut self.leader().stream);
        for number in 0..REPLICAS {
            self.catch_up(number, usize::MAX);
            self.turn(number);
            assert_eq!(content_digest(&mut self.replicas[number].stream), expected);
        }
    }

    /// Changes the leader. The first `kept` uncommitted proposals survive; the others are lost.
    pub(super) fn elect(&mut self, next: usize, kept: usize) {
        let Bench { stream, world, effects, held, .. } = &mut self.replicas[self.leader];
        stream.follow(world, effects);
        self.output.extend(std::mem::take(effects).queue);
        self.log.extend(held.drain(..).take(kept));
        self.turn(self.leader);
        self.catch_up(next, usize::MAX);
        self.turn(next);
        self.leader = next;
        let Bench { stream, world, effects, .. } = self.leader();
        stream.lead(world, effects);
        self.turn(next);
    }

    /// A replica loses power and reopens from its last checkpoint.
    pub(super) fn restart(&mut self, number: usize) {
        let replica = &mut self.replicas[number];
        replica.disk.crash(Loss::Random);
        replica.stream = open(&replica.disk, &replica.config);
        replica.stream.set(Setting::Replicated(true));
        replica.effects = Effects::default();
        if number == self.leader {
            self.elect((number + 1) % REPLICAS, 1);
        }
        self.turn(number);
    }
}

/// For each consumer as this replica reports it: delivered consumer and stream sequence, unacknowledged
/// messages, and messages still to deliver.
pub(super) fn consumer_positions(replica: &mut Bench) -> Vec<[u64; 4]> {
    let request = Request::ListConsumers { offset: 0, limit: usize::MAX, infos: true, hidden: true };
    // A follower counts pending messages only if it has no peers.
    let is_replicated = replica.stream.facts().replicated;
    replica.stream.set(Setting::Replicated(false));
    replica.stream.step(&mut replica.world, &mut replica.effects, Input::Glance(Token::NoReply, request));
    replica.stream.set(Setting::Replicated(is_replicated));
    let Some(Effect::Reply(_, Ok(Response::Consumers { infos, .. }))) = replica.effects.queue.pop_back()
    else {
        panic!("no list of consumers")
    };
    infos
        .iter()
        .map(|info| {
            [
                info.delivered.consumer_seq,
                // The leader also reports the messages that it has skipped.
                replica.stream.consumer(&info.name).unwrap().delivered().stream,
                info.num_ack_pending.unsigned_abs(),
                info.num_pending,
            ]
        })
        .collect()
}
