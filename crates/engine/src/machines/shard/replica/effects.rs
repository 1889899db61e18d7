//! The second half of a turn: lets consumers deliver, and carries out what the stream asks for.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use jetstream::Stream;
use jetstream::consumer::Budget;
use jetstream::effect::{Effect, Traffic, release_if_small};

use super::read_barriers::is_output;
use super::{Replica, Stage};
use crate::base::health::Fault;
use crate::base::message::Outbound;
use crate::base::wal_batch::Record;
use crate::directory::ConsumerEntry;
use crate::machines::shard::context::{Context, Phase};
use crate::runtime::handlers::SourceHandler;

/// What one stream may deliver per turn, so that other streams of the shard are not starved.
const BUDGET: Budget = Budget { messages: 2048, bytes: 4 << 20 };

impl Replica {
    pub(in crate::machines::shard) fn finish_turn(&mut self, cx: &mut Context) {
        self.check_health(cx);
        if self.stage() == Stage::Leading && !self.stream.is_leading() {
            self.update_serving(cx);
        }
        self.is_touched = false;
        self.replica_reads.finish_turn();
        if self.stream.is_applying() {
            cx.agenda.applying.insert(self.group);
        }
        if self.is_readable() {
            self.deliver(cx);
        }
        self.propose(cx);
        self.run_effects(cx);
        self.count_replication(cx);
        release_if_small(&mut self.effects.queue);
        let inboxes_due = self.pull_inboxes.advance(cx, &self.asset, &self.stream);
        let deadline = self.stream.poll_timeout().into_iter().chain(inboxes_due).min();
        let deadline = deadline.filter(|_| self.is_readable());
        if deadline != self.deadline {
            cx.agenda.move_deadline(self.group, std::mem::replace(&mut self.deadline, deadline), deadline);
        }
    }

    /// Counts each committed message as sent once to every other replica.
    fn count_replication(&mut self, cx: &mut Context) {
        let Traffic { messages, bytes } = std::mem::take(&mut self.effects.replicated);
        if messages > 0 {
            let others = self.asset.assignment.replicas.len().saturating_sub(1) as u64;
            cx.outgoing.count_replication(&self.account.name, messages * others, bytes * others);
        }
    }

    fn deliver(&mut self, cx: &mut Context) {
        let may_deliver = cx.phase == Phase::Running
            && !matches!(self.stage(), Stage::Draining { .. })
            && !self.is_output_held_up();
        // A memory stream commits at once, and returns here within the same turn.
        let has_budget = may_deliver && !cx.agenda.unfinished.contains(&self.group);
        let mut budget = if has_budget { BUDGET } else { Budget { messages: 0, bytes: 0 } };
        let has_more = self.call(cx, |stream, outside, effects| stream.turn(outside, effects, &mut budget));
        if has_more && may_deliver {
            cx.agenda.unfinished.insert(self.group);
        }
        cx.wal.is_awaited |= std::mem::take(&mut self.effects.awaited);
    }

    fn is_output_held_up(&self) -> bool {
        self.role.leader().is_some_and(|leader| leader.barriers.is_full())
    }

    /// Runs the stream's timers, after the shard has removed their deadline.
    pub(in crate::machines::shard) fn handle_timeout(&mut self, cx: &mut Context) {
        self.deadline = None;
        self.drive(cx, Stream::handle_timeout);
    }

    /// Carries out the queued effects. Answers that depend on a replicated leader's state wait for a read barrier.
    pub(super) fn run_effects(&mut self, cx: &mut Context) {
        let is_flagged = std::mem::take(&mut self.effects.needs_barrier);
        let mut barrier = self.role.leader().and_then(|leader| leader.barriers.last_token());
        if self.is_replicated() && self.stream.is_leading() && (is_flagged || self.has_reply()) {
            let token = self.requests.next_token();
            cx.raft.read_barrier(self.group, token);
            barrier = Some(token);
        }
        self.run_effects_behind(cx, barrier);
    }

    fn has_reply(&self) -> bool {
        self.requests.has_responders()
            && self.effects.queue.iter().any(|effect| matches!(effect, Effect::Reply(..)))
    }

    /// Carries out the queued effects, except that output waits for `barrier`.
    pub(super) fn run_effects_behind(&mut self, cx: &mut Context, barrier: Option<u64>) {
        while let Some(effect) = self.effects.queue.pop_front() {
            self.count_work(effect.size());
            match (barrier, self.role.leader_mut()) {
                (Some(token), Some(leader)) if is_output(&effect) => leader.barriers.hold(token, effect),
                // An earlier effect has ended the leadership, so the barrier will never pass.
                (Some(_), None) if is_output(&effect) => {}
                _ => self.run_effect(cx, effect),
            }
        }
    }

    pub(in crate::machines::shard) fn barrier_passed(&mut self, cx: &mut Context, token: u64) {
        if self.is_output_held_up() {
            self.touch(cx);
        }
        while let Some(effect) = self.role.leader_mut().and_then(|leader| leader.barriers.release(token)) {
            self.run_effect(cx, effect);
        }
    }

    fn run_effect(&mut self, cx: &mut Context, effect: Effect) {
        let account = &*self.account.name;
        match effect {
            Effect::Send(send) => {
                let message = Outbound::new(&send.subject, &send.headers, &send.payload);
                cx.outgoing.send(account, &Outbound { reply: send.reply.as_deref(), ..message });
            }
            Effect::Deliver(deliver) => {
                let message = Outbound::new(&deliver.to, &deliver.headers, &deliver.payload);
                let reply = Some(&*deliver.reply).filter(|reply| !reply.is_empty());
                cx.outgoing.send(account, &Outbound { subject: &deliver.subject, reply, ..message });
            }
            Effect::Reply(token, result) => {
                let Some(respond) = self.requests.take_responder(token) else { return };
                let result = result.map(|response| self.with_cluster_info(cx, response));
                respond(&mut *cx.outgoing, result);
            }
            Effect::Advise(event) => self.advise(cx, *event),
            Effect::Watch(subject) => {
                self.account.watched.lock().entry(subject.clone()).or_default().push(self.group);
                // Interest may have changed since the consumer looked.
                self.drive(cx, |stream, outside, effects| stream.handle_interest(outside, effects, &subject));
            }
            Effect::Unwatch(subject) => self.unwatch(&subject),
            Effect::Subscribe { inbox: number, subject } => {
                let handler = SourceHandler {
                    shards: Arc::clone(&cx.shared.shards),
                    stream: Arc::clone(&self.entry),
                    number,
                };
                let subscription = cx.outgoing.subscribe(account, &subject, None, Arc::new(handler));
                self.interest.sources.insert(number, subscription);
            }
            Effect::Unsubscribe(number) => {
                if let Some(subscription) = self.interest.sources.remove(&number) {
                    cx.outgoing.unsubscribe(account, subscription);
                }
            }
            Effect::AnswerForOrigin(answers) => {
                self.entry.answers_for_origin.store(answers, Relaxed);
                self.announce_mirror_state(cx);
                self.subscriber(cx).update_fallback(cx);
            }
            Effect::Checkpoint => self.begin_checkpoint(cx),
            Effect::Erased => {
                if self.is_durable() {
                    cx.wal.push(self.group, Record::Erased);
                }
                self.begin_checkpoint(cx);
            }
            Effect::Damaged(damage) => {
                if damage.is_loss() {
                    // They were pinned with the lost messages.
                    cx.exports.cancel(self.group);
                }
                cx.report(&self.asset, Fault::Damaged(damage));
                self.touch(cx);
            }
            Effect::ConsumerAdded(name, number, config) => {
                self.entry.put_consumer(name.clone(), ConsumerEntry { number, config });
                self.subscriber(cx).update_consumer(cx, &name);
            }
            Effect::ConsumerRemoved(name) => {
                self.entry.remove_consumer(&name);
                self.subscriber(cx).update_consumer(cx, &name);
            }
        }
    }

    fn unwatch(&self, subject: &[u8]) {
        let mut watched = self.account.watched.lock();
        let Some(groups) = watched.get_mut(subject) else { return };
        // Another consumer of the same stream may watch the subject too.
        if let Some(at) = groups.iter().position(|group| *group == self.group) {
            groups.swap_remove(at);
        }
        if groups.is_empty() {
            watched.remove(subject);
        }
    }
}
