//! The second half of a turn: lets consumers deliver, and carries out what the stream asks for.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use jetstream::effect::{Effect, Traffic, release_if_small};
use jetstream::stream::Input;
use store::Timestamp;

use crate::base::health::Fault;
use crate::base::message::Outbound;
use crate::base::room::Footprint;
use crate::base::wal_batch::Record;
use crate::directory::ConsumerEntry;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replica::clients::replica_reads::announce_mirror_state;
use crate::machines::shard::replica::local::Local;
use crate::machines::shard::replica::local::stage::Stage;

/// A busy stream allocates its buffers again this often.
const SHRINK_AFTER: Duration = Duration::from_millis(100);

impl Replica {
    pub(crate) fn finish_turn(&mut self, cx: &mut Context) {
        self.check_health(cx);
        if self.local.stage() == Stage::Leading && !self.local.stream.is_leading() {
            self.update_serving(cx);
        }
        self.local.clear_touch();
        if self.local.stream.is_applying() {
            cx.agenda.applying.insert(self.local.group);
        }
        if self.local.is_readable() {
            self.clients.deliver(&mut self.local, cx);
            if cx.shared.config.clustered {
                *self.local.entry.footprint.lock() = Footprint::of(&self.local.stream);
            }
        }
        let proposal_due = self.log.defer_proposal(&self.local, cx, || self.clients.has_reply(&self.local));
        if proposal_due.is_none() {
            self.propose(cx);
        }
        self.run_effects(cx);
        count_replication(&mut self.local, cx);
        self.count_open_block(cx);
        release_if_small(&mut self.local.effects.queue);
        let inboxes_due = self.pull_inboxes.advance(cx, &self.local.asset, &self.local.stream);
        let report_due = self.durable_reports.advance(&self.local, cx);
        let shrink_due = self.shrink_buffers(cx);
        let deadline = [self.local.stream.poll_timeout(), shrink_due, inboxes_due, proposal_due, report_due]
            .into_iter()
            .flatten()
            .min();
        let deadline = deadline.filter(|_| self.local.is_readable());
        self.local.set_deadline(cx, deadline);
    }

    /// Frees the buffers of a burst a moment after it. Returns when that is due.
    fn shrink_buffers(&mut self, cx: &mut Context) -> Option<Timestamp> {
        let (local, now) = (&mut self.local, cx.now.wall);
        let next = now.saturating_add(SHRINK_AFTER);
        // The clock may have stepped back.
        if self.shrink_at.take_if(|at| *at <= now || *at > next).is_some() {
            local.call(cx, |stream, outside, effects| stream.step(outside, effects, Input::ShrinkBuffers));
        }
        if local.stream.view().has_spare_buffers(&local.effects) {
            self.shrink_at.get_or_insert(next);
        }
        self.shrink_at
    }

    /// Runs the stream's timers, after the shard has removed their deadline.
    pub(crate) fn handle_timeout(&mut self, cx: &mut Context) {
        self.local.set_deadline(cx, None);
        self.local.step(cx, Input::Timeout);
        self.propose_if_full(cx);
    }

    /// Carries out the queued effects. Answers that depend on a replicated leader's state wait for a read barrier.
    pub(crate) fn run_effects(&mut self, cx: &mut Context) {
        let barrier = self.clients.barrier(&mut self.local, cx);
        while let Some(effect) = self.local.effects.queue.pop_front() {
            self.local.count_work(effect.size());
            if let Some(effect) = self.clients.hold(&self.local, barrier, effect) {
                self.run_effect(cx, effect);
            }
        }
    }

    pub(crate) fn barrier_passed(&mut self, cx: &mut Context, token: u64) {
        if self.clients.is_output_held_up() {
            self.local.touch(cx);
        }
        while let Some(effect) = self.clients.release(token) {
            self.run_effect(cx, effect);
        }
    }

    fn run_effect(&mut self, cx: &mut Context, effect: Effect) {
        let account = &*self.local.account.name;
        match effect {
            Effect::Send(send) | Effect::GetAnswer(send) => {
                let message = Outbound::new(&send.subject, &send.headers, &send.payload);
                cx.outgoing.send(account, &Outbound { reply: send.reply.as_deref(), ..message });
            }
            Effect::Deliver(deliver) => {
                let message = Outbound::new(&deliver.to, &deliver.headers, &deliver.payload);
                let reply = Some(&*deliver.reply).filter(|reply| !reply.is_empty());
                cx.outgoing.send(account, &Outbound { subject: &deliver.subject, reply, ..message });
            }
            Effect::Reply(token, result) => {
                let Some(respond) = self.clients.take_responder(token) else { return };
                let result = result.map(|response| self.reporter().complete(cx, response));
                respond(&mut *cx.outgoing, result);
            }
            Effect::Advise(event) => self.reporter().advise(cx, *event),
            Effect::Watch(subject) => {
                self.local.account.watched.lock().entry(subject.clone()).or_default().push(self.local.group);
                // Interest may have changed since the consumer looked.
                self.local.step(cx, Input::Interest(&subject));
            }
            Effect::Unwatch(subject) => unwatch(&self.local, &subject),
            Effect::Subscribe { inbox, subject } => self.subscriber(cx).add_source(cx, inbox, &subject),
            Effect::Unsubscribe(inbox) => self.subscriber(cx).remove_source(cx, inbox),
            Effect::AnswerForOrigin(answers) => {
                self.local.entry.answers_for_origin.store(answers, Relaxed);
                announce_mirror_state(&self.local, cx);
                self.subscriber(cx).update_fallback(cx);
            }
            Effect::Read(read, priority) => cx.spawn_read(self.local.group, read, priority),
            Effect::Free(garbage) => cx.shared.host.spawn(Box::new(move || drop(garbage))),
            Effect::Checkpoint => self.begin_checkpoint(cx),
            Effect::Erased => {
                if self.local.is_durable() {
                    cx.wal.push(self.local.group, Record::Erased);
                }
                self.begin_checkpoint(cx);
            }
            Effect::Damaged(damage) => {
                if damage.is_loss() {
                    // They were pinned with the lost messages.
                    cx.exports.cancel(self.local.group);
                }
                cx.report(&self.local.asset, Fault::Damaged(damage));
                self.local.touch(cx);
            }
            Effect::ConsumerAdded(name, number, config) => {
                self.local.entry.put_consumer(name.clone(), ConsumerEntry { number, config });
                self.subscriber(cx).update_consumer(cx, &name);
                self.durable_reports.consumer_changed(&mut self.local, cx, &name);
            }
            Effect::ConsumerRemoved(name) => {
                self.local.entry.remove_consumer(&name);
                self.subscriber(cx).update_consumer(cx, &name);
                self.durable_reports.consumer_changed(&mut self.local, cx, &name);
            }
        }
    }
}

/// Counts each committed message as sent once to every other replica.
fn count_replication(local: &mut Local, cx: &mut Context) {
    let Traffic { messages, bytes } = std::mem::take(&mut local.effects.replicated);
    if messages > 0 {
        let others = local.asset.assignment.replicas.len().saturating_sub(1) as u64;
        cx.outgoing.count_replication(&local.account.name, messages * others, bytes * others);
    }
}

fn unwatch(local: &Local, subject: &[u8]) {
    let mut watched = local.account.watched.lock();
    let Some(groups) = watched.get_mut(subject) else { return };
    // Another consumer of the same stream may watch the subject too.
    if let Some(at) = groups.iter().position(|group| *group == local.group) {
        groups.swap_remove(at);
    }
    if groups.is_empty() {
        watched.remove(subject);
    }
}
