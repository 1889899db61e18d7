//! Second half of a turn: commands go to their groups, committed ones are applied, effects are carried out, until nothing is left to do.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use jetstream::consumer::Budget;
use jetstream::effect::Effect;
use multiraft::{Entry, GroupId, HardState, Output, Position as Place, Role, Ticket};
use store::disk::Failure;

use super::{Outbound, Shard};
use crate::jetstream::directory::ConsumerEntry;
use crate::jetstream::log_thread::Record;
use crate::jetstream::{Trouble, advise, watch};
use jetstream::meta::META_GROUP;

/// What the consumers of one stream may deliver in one turn, so that other streams of the shard get theirs.
const BUDGET: Budget = Budget { messages: 2048, bytes: 4 << 20 };
/// Log bytes of one stream after which it takes a checkpoint.
const CHECKPOINT_BYTES: u64 = 32 << 20;
/// A new stream begins with one entry of Raft and one with its configuration.
const BEGINNING: u64 = 2;

impl Shard {
    /// Works until no group has anything left, then pays for log and sockets once.
    pub(super) fn settle(&mut self) {
        loop {
            while let Some(group) = self.touched.pop() {
                self.finish_group(group);
            }
            let mut worked = false;
            while let Some(output) = self.node.poll() {
                worked = true;
                self.take_output(output);
            }
            if worked || !self.touched.is_empty() {
                continue;
            }
            self.outgoing.flush();
            if !self.send_records() {
                break;
            }
        }
        self.shared.balance_memory();
    }

    /// What a machine left behind: messages it may deliver, commands, effects, a deadline.
    fn finish_group(&mut self, group: u64) {
        let Some(hosted) = self.hosted.get_mut(&group) else { return };
        hosted.touched = false;
        if hosted.failed.is_none()
            && let Some(failure) = hosted.stream.failure().cloned()
        {
            self.fail(group, &failure);
        }
        let Some(hosted) = self.hosted.get_mut(&group) else { return };
        if hosted.leads {
            // A stream in memory commits at once and is here again within the turn.
            let mut budget =
                if self.unfinished.contains(&group) { Budget { messages: 0, bytes: 0 } } else { BUDGET };
            let more = hosted.with(&mut self.outgoing, self.now, |stream, outside, effects| {
                stream.turn(outside, effects, &mut budget)
            });
            if more {
                self.unfinished.insert(group);
            }
            self.awaited |= std::mem::take(&mut hosted.effects.awaited);
        }
        self.propose(group);
        self.carry_out(group);
        self.schedule(group);
    }

    /// What the machine wants to have written becomes an entry of its log.
    pub(super) fn propose(&mut self, group: u64) {
        let Some(hosted) = self.hosted.get_mut(&group) else { return };
        if hosted.failed.is_some() {
            // What would have to be written is not, so whoever waits for it is not answered.
            hosted.effects.proposal.clear();
        } else if hosted.effects.proposal.len() > store::wal::PAYLOAD_BYTES_MAX {
            // The log would refuse it, and that would end it for all streams.
            let length = std::mem::take(&mut hosted.effects.proposal).len();
            self.fail(
                group,
                &Failure::of(&store::wal::Error::TooLarge { length, limit: store::wal::PAYLOAD_BYTES_MAX }),
            );
        } else if let Some(proposal) = hosted.take_proposal()
            && let Err(error) = self.node.propose(GroupId(group), proposal)
        {
            self.fail(group, &Failure::of(&error));
        }
    }

    fn schedule(&mut self, group: u64) {
        let Some(hosted) = self.hosted.get_mut(&group) else { return };
        let next = hosted.leads.then(|| hosted.stream.poll_timeout()).flatten();
        if next == hosted.deadline {
            return;
        }
        if let Some(old) = hosted.deadline {
            self.deadlines.remove(&(old, group));
        }
        hosted.deadline = next;
        if let Some(next) = next {
            self.deadlines.insert((next, group));
        }
    }

    pub(super) fn carry_out(&mut self, group: u64) {
        while let Some(hosted) = self.hosted.get_mut(&group)
            && let Some(effect) = hosted.effects.queue.pop_front()
        {
            let account = &hosted.entry.account.account;
            match effect {
                Effect::Send(send) => {
                    let message = Outbound {
                        to: &send.subject,
                        subject: &send.subject,
                        reply: send.reply.as_deref(),
                        headers: &send.headers,
                        payload: &send.payload,
                    };
                    self.outgoing.send(account, &message);
                }
                Effect::Deliver(deliver) => {
                    let message = Outbound {
                        to: &deliver.to,
                        subject: &deliver.subject,
                        reply: Some(&deliver.reply).filter(|reply| !reply.is_empty()).map(|reply| &**reply),
                        headers: &deliver.headers,
                        payload: &deliver.payload,
                    };
                    self.outgoing.send(account, &message);
                }
                Effect::Reply(token, result) => {
                    if let Some(respond) = hosted.responders.remove(&token.0) {
                        respond.call(&mut self.outgoing, result);
                    }
                }
                Effect::Advise(advisory) => {
                    advise::publish(&self.shared, &mut self.outgoing, account, *advisory)
                }
                Effect::Watch(subject) => watch::add(&hosted.entry, subject),
                Effect::Unwatch(subject) => watch::remove(&hosted.entry, &subject),
                Effect::Subscribe { inbox, subject } => {
                    hosted.sources.open(&self.shared, &hosted.entry, inbox, &subject);
                }
                Effect::Unsubscribe(inbox) => hosted.sources.close(&self.shared, &hosted.entry, inbox),
                Effect::AnswerForOrigin(answers) => {
                    hosted.entry.answers_for_origin.store(answers, Relaxed);
                }
                Effect::Checkpoint => self.begin_checkpoint(group),
                Effect::Erased => {
                    self.records.extend(hosted.durable.then_some(Record::Erased));
                    self.begin_checkpoint(group);
                }
                Effect::Damaged(damage) => {
                    let entry = Arc::clone(&hosted.entry);
                    self.report(&entry, Trouble::Damaged(damage));
                }
                Effect::ConsumerAdded(name, number, config) => {
                    hosted.entry.put_consumer(name, ConsumerEntry { number, config });
                }
                Effect::ConsumerRemoved(name) => {
                    hosted.entry.drop_consumer(&name);
                }
            }
        }
    }

    fn take_output(&mut self, output: Output) {
        match output {
            Output::Persist { group, ticket, entries, hard_state, .. } => {
                self.persist(group, ticket, entries, hard_state);
            }
            Output::Committed { group, entries, through, term } if group.0 == META_GROUP => {
                self.apply_catalogue(&entries, Place { index: through, term });
            }
            Output::Committed { group, entries, through, term } => {
                self.apply(group.0, &entries, Place { index: through, term });
            }
            Output::Role { group, role: Role::Leader, .. } => self.lead(group.0),
            Output::Role { .. } => {}
            // Groups have one member: there is nobody to send to, and nobody who lags.
            _ => {
                unreachable!("a group of one has no peers")
            }
        }
    }

    fn persist(
        &mut self,
        group: GroupId,
        ticket: Ticket,
        entries: Vec<Entry>,
        hard_state: Option<HardState>,
    ) {
        let hosted = self.hosted.get_mut(&group.0);
        if hosted.as_ref().is_some_and(|hosted| !hosted.durable) {
            self.node.persisted(group, ticket);
            return;
        }
        if self.log_failed.is_some() {
            return;
        }
        let is_beginning = |entry: &Entry| entry.index <= BEGINNING;
        let begins = hosted.as_ref().is_some_and(|hosted| hosted.begins) && entries.iter().all(is_beginning);
        // The catalogue, and what makes a stream go on.
        self.awaited |= !begins && hosted.as_ref().is_none_or(|hosted| !hosted.leads);
        let before = self.records.len();
        let mut bytes = 0;
        if let Some(HardState { term, vote, commit }) = hard_state {
            let state = store::wal::HardState { term, vote: vote.map_or(0, |peer| peer.0), commit };
            self.records.push(Record::HardState { group: group.0, state });
        }
        for Entry { index, term, payload, .. } in entries {
            bytes += payload.len() as u64;
            self.records.push(Record::Entry { group: group.0, index, term, payload });
        }
        self.record_bytes += bytes;
        if begins {
            self.unhurried += self.records.len() - before;
            self.node.persisted(group, ticket);
        } else {
            self.persisted.push((group, ticket));
        }
        if let Some(hosted) = hosted {
            hosted.log_bytes += bytes;
            if hosted.log_bytes > CHECKPOINT_BYTES {
                self.begin_checkpoint(group.0);
            }
        }
    }

    fn apply(&mut self, group: u64, entries: &[Entry], through: Place) {
        let Some(hosted) = self.hosted.get_mut(&group) else { return };
        for entry in entries {
            hosted.with(&mut self.outgoing, self.now, |stream, outside, effects| {
                stream.apply(outside, effects, entry.index, &entry.payload);
            });
        }
        hosted.stream.cover(through.index);
        hosted.applied = through;
        self.touch(group);
    }

    fn lead(&mut self, group: u64) {
        if group == META_GROUP {
            self.catalogue_ready();
            return;
        }
        let Some(hosted) = self.hosted.get_mut(&group) else { return };
        hosted.elected = true;
        self.serve(group);
    }
}
