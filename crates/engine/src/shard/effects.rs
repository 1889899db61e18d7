//! The second half of a turn: lets consumers deliver, and carries out what the state machines ask for.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use jetstream::consumer::Budget;
use jetstream::effect::Effect;
use multiraft::GroupId;

use super::replica::{Replica, Role};
use super::{Phase, Shard};
use crate::directory::ConsumerEntry;
use crate::handlers::SourceHandler;
use crate::health::Fault;
use crate::message::Outbound;
use crate::wal_batch::Record;

/// What one stream may deliver per turn, so that other streams of the shard are not starved.
const BUDGET: Budget = Budget { messages: 2048, bytes: 4 << 20 };
/// Deliveries pause while this much output waits for a read barrier.
const HELD_BYTES_MAX: usize = 1 << 20;

impl Shard {
    pub(super) fn finish_group(&mut self, group: u64) {
        self.check_health(group);
        if self.replicas.get(&group).is_some_and(|own| own.role == Role::Leading && !own.stream.is_leading())
        {
            self.update_serving(group);
        }
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        replica.is_touched = false;
        if replica.stream.is_applying() {
            self.applying.insert(group);
        }
        if replica.is_readable() {
            let may_deliver = self.phase == Phase::Running
                && !matches!(replica.role, Role::Draining { .. })
                && replica.held_bytes < HELD_BYTES_MAX;
            // A memory stream commits at once, and returns here within the same turn.
            let has_budget = may_deliver && !self.unfinished.contains(&group);
            let mut budget = if has_budget { BUDGET } else { Budget { messages: 0, bytes: 0 } };
            let has_more = replica.with(&mut *self.outgoing, self.now, |stream, outside, effects| {
                stream.turn(outside, effects, &mut budget)
            });
            if has_more && may_deliver {
                self.unfinished.insert(group);
            }
            self.wal.is_awaited |= std::mem::take(&mut replica.effects.awaited);
        }
        self.propose(group);
        self.run_effects(group);
        self.schedule(group);
    }

    fn schedule(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let next = replica.stream.poll_timeout().filter(|_| replica.is_readable());
        if next == replica.deadline {
            return;
        }
        if let Some(old) = std::mem::replace(&mut replica.deadline, next) {
            self.deadlines.remove(&(old, group));
        }
        self.deadlines.extend(next.map(|at| (at, group)));
    }

    /// Carries out the queued effects. A replicated leader may have been deposed without knowing it, so answers
    /// that depend on its state wait for a read barrier, and later output waits behind them.
    pub(super) fn run_effects(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let is_flagged = std::mem::take(&mut replica.effects.needs_barrier);
        let mut barrier = replica.held.back().map(|(token, _)| *token);
        if replica.is_replicated && replica.stream.is_leading() && (is_flagged || has_reply(replica)) {
            let token = replica.next_token();
            self.raft.read_barrier(GroupId(group), token);
            barrier = Some(token);
        }
        self.run_effects_behind(group, barrier);
    }

    /// Carries out the queued effects, except that output waits for `barrier`.
    pub(super) fn run_effects_behind(&mut self, group: u64, barrier: Option<u64>) {
        while let Some(replica) = self.replicas.get_mut(&group)
            && let Some(effect) = replica.effects.queue.pop_front()
        {
            match barrier {
                Some(token) if is_output(&effect) => {
                    replica.held_bytes += message_bytes(&effect);
                    replica.held.push_back((token, effect));
                }
                _ => self.run_effect(group, effect),
            }
        }
    }

    pub(super) fn barrier_passed(&mut self, group: u64, token: u64) {
        if self.replicas.get(&group).is_some_and(|replica| replica.held_bytes >= HELD_BYTES_MAX) {
            self.touch(group);
        }
        while let Some(replica) = self.replicas.get_mut(&group) {
            let Some((_, effect)) = replica.held.pop_front_if(|(own, _)| *own <= token) else {
                return replica.held.shrink_to(2 * replica.held.len());
            };
            replica.held_bytes -= message_bytes(&effect);
            self.run_effect(group, effect);
        }
    }

    fn run_effect(&mut self, group: u64, effect: Effect) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let account = &*replica.account.name;
        match effect {
            Effect::Send(send) => {
                let message = Outbound::new(&send.subject, &send.headers, &send.payload);
                self.outgoing.send(account, &Outbound { reply: send.reply.as_deref(), ..message });
            }
            Effect::Deliver(deliver) => {
                let message = Outbound::new(&deliver.to, &deliver.headers, &deliver.payload);
                let reply = Some(&*deliver.reply).filter(|reply| !reply.is_empty());
                self.outgoing.send(account, &Outbound { subject: &deliver.subject, reply, ..message });
            }
            Effect::Reply(token, result) => {
                let Some(respond) = replica.responders.remove(&token.0) else { return };
                if replica.responders.is_empty() {
                    // Frees the map's last node, which matters with many idle streams.
                    replica.responders.clear();
                }
                let result = result.map(|response| self.with_cluster_info(group, response));
                respond(&mut *self.outgoing, result);
            }
            Effect::Advise(event) => self.advise(group, *event),
            Effect::Watch(subject) => {
                replica.account.watched.lock().entry(subject.clone()).or_default().push(group);
                // Interest may have changed since the consumer looked.
                self.drive(group, |stream, outside, effects| {
                    stream.handle_interest(outside, effects, &subject)
                });
            }
            Effect::Unwatch(subject) => unwatch(replica, &subject),
            Effect::Subscribe { inbox: number, subject } => {
                let handler = Arc::new(SourceHandler { mailbox: Arc::clone(&self.mailbox), group, number });
                let subscription = self.outgoing.subscribe(account, &subject, None, handler);
                replica.interest.sources.insert(number, subscription);
            }
            Effect::Unsubscribe(number) => {
                if let Some(subscription) = replica.interest.sources.remove(&number) {
                    self.outgoing.unsubscribe(account, subscription);
                }
            }
            Effect::AnswerForOrigin(answers) => {
                replica.entry.answers_for_origin.store(answers, Relaxed);
                self.update_fallback_interest(group);
            }
            Effect::Checkpoint => self.begin_checkpoint(group),
            Effect::Erased => {
                if replica.is_durable() {
                    self.wal.batch.push(group, Record::Erased);
                }
                self.begin_checkpoint(group);
            }
            Effect::Damaged(damage) => {
                let asset = Arc::clone(&replica.asset);
                self.report(&asset, Fault::Damaged(damage));
                self.touch(group);
            }
            Effect::ConsumerAdded(name, number, config) => {
                replica.entry.put_consumer(name.clone(), ConsumerEntry { number, config });
                self.update_consumer_interest(group, &name);
            }
            Effect::ConsumerRemoved(name) => {
                replica.entry.remove_consumer(&name);
                self.update_consumer_interest(group, &name);
            }
        }
    }
}

pub(super) fn is_output(effect: &Effect) -> bool {
    matches!(effect, Effect::Send(_) | Effect::Deliver(_) | Effect::Reply(..) | Effect::Advise(_))
}

fn message_bytes(effect: &Effect) -> usize {
    size_of::<Effect>()
        + match effect {
            Effect::Send(send) => send.headers.len() + send.payload.len(),
            Effect::Deliver(deliver) => deliver.headers.len() + deliver.payload.len(),
            _ => 0,
        }
}

fn has_reply(replica: &Replica) -> bool {
    !replica.responders.is_empty()
        && replica.effects.queue.iter().any(|effect| matches!(effect, Effect::Reply(..)))
}

fn unwatch(replica: &Replica, subject: &[u8]) {
    let mut watched = replica.account.watched.lock();
    let Some(groups) = watched.get_mut(subject) else { return };
    // Another consumer of the same stream may watch the subject too.
    if let Some(at) = groups.iter().position(|group| *group == replica.entry.group) {
        groups.swap_remove(at);
    }
    if groups.is_empty() {
        watched.remove(subject);
    }
}
