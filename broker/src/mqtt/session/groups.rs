//! Shared subscriptions.
//!
//! A member gets QoS 0 messages from a queue group, and pulls the others from the group's consumer. It does both
//! whatever its own QoS, so that each message has exactly one way to the group. The consumer belongs to no session:
//! JetStream deletes it once it has been unused for the longest session expiry interval of its members.
//!
//! A message in transit to a leaving member waits for `ack_wait` if that member has received nothing for five
//! seconds. Groups with the same name and filter on both sides of a stream import share their QoS 0 messages,
//! as queue groups do.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::mqtt::encode::Flags;
use protocol::mqtt::topic::{self, Topic};
use protocol::mqtt::{Filter, Qos, Reason};
use serde_json::Value;

use super::context::{Context, shared};
use super::filters::{Refused, bus_subscriptions, listen, options_of, stop_listening};
use crate::base::clock;
use crate::bus::{MqttOptions, Publisher, Subscription};
use crate::mqtt::close::Close;
use crate::mqtt::consumers::{INBOXES, nanos};
use crate::mqtt::group::{Group, INACTIVE_THRESHOLD_MIN, is_shared};
use crate::mqtt::mailbox::{Arrival, Inbox, Mailbox};
use crate::mqtt::outbox::{Outbox, Outgoing};
use crate::mqtt::record::{GROUPS_MAX, Membership};
use crate::mqtt::requests::{RETRY_PAUSE, StoreError};
use crate::mqtt::settings;
use crate::mqtt::store::ack_subject;

/// The most messages that one pull asks for.
const BATCH_MAX: usize = 256;
/// The lifetime of a pull, and so the longest pause after a consumer has lost it in a change of leader.
const PULL_WAIT: Duration = Duration::from_secs(5);
/// The time without messages after which a member checks that the consumer still exists.
const CHECK_AFTER: Duration = Duration::from_secs(60);
/// With a delay, the consumer stores when the message is due. It would otherwise wait for `ack_wait` after a restart.
const NAK: &[u8] = br#"-NAK {"delay":1}"#;
const IN_PROGRESS: &[u8] = b"+WPI";

/// A connection's part in a group.
#[derive(Debug)]
struct Member {
    group: Group,
    consumer: String,
    /// The reply subject of its pulls, and the subscription to it.
    inbox: String,
    subscription: Arc<Subscription>,
    /// The messages that the open pull may still bring, and when it ends.
    pull: Option<(usize, Instant)>,
    /// The most messages that the consumer allows in one pull.
    batch_max: usize,
    /// When the member must next show the consumer that it is in use.
    keep_alive_at: Instant,
    /// When the consumer was last known to exist.
    seen_at: Instant,
    delivered_at: Option<Instant>,
}

/// The active shared subscriptions of a connection.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// By the key of their group.
    members: BTreeMap<String, Member>,
    /// The inboxes of ended memberships, each until its open pull ends. A pull cannot be cancelled, and a message that
    /// finds no subscriber on arrival would wait for `ack_wait`.
    draining: VecDeque<(Instant, Arc<Subscription>)>,
}

impl Groups {
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty() && self.draining.is_empty()
    }

    pub(super) fn contains(&self, group: &Group) -> bool {
        self.members.contains_key(group.key())
    }

    /// Forgets the open pulls, which have ended with their stream. Returns the groups for [`Self::attach`].
    pub(super) fn reset(&mut self) -> Vec<Group> {
        self.members.values_mut().for_each(|member| member.pull = None);
        self.members.values().map(|member| member.group.clone()).collect()
    }

    /// When [`Self::pull`] is due without a delivery.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let due =
            self.members.values().map(|member| member.pull.map_or(member.keep_alive_at, |(_, ends)| ends));
        due.chain(self.draining.front().map(|(ends, _)| *ends)).min()
    }

    /// Starts to pull from the groups' consumers. Removes and returns the groups whose consumer JetStream refuses.
    pub(super) async fn attach(
        &mut self,
        cx: &mut Context,
        groups: Vec<Group>,
    ) -> Result<Vec<(Group, Refused)>, Close> {
        let calls = groups.iter().map(|group| ensure_consumer(cx, group)).collect();
        let (outcomes, mut refusals) = (cx.account.store.requests.join(calls).await?, Vec::new());
        for (group, outcome) in groups.into_iter().zip(outcomes) {
            match (outcome, self.members.get_mut(group.key())) {
                (Ok(batch_max), Some(member)) => member.batch_max = batch_max,
                (Ok(batch_max), None) => self.add_member(cx, group, batch_max),
                (Err(refused), _) => {
                    self.remove(cx, &group);
                    refusals.push((group, refused));
                }
            }
        }
        Ok(refusals)
    }

    fn add_member(&mut self, cx: &mut Context, group: Group, batch_max: usize) {
        let (consumer, inbox) = (group.consumer(), format!("{INBOXES}{}", cx.clients.bus().event_id()));
        let handler = Arc::new(Inbox {
            client: Arc::clone(&cx.client),
            mailbox: Arc::clone(&cx.mailbox),
            key: group.key().into(),
            consumer: consumer.as_str().into(),
        });
        let subscribed = cx.publisher.subscribe(&cx.binding.account, inbox.as_bytes(), None, handler);
        let subscription = subscribed.unwrap_or_else(|_| unreachable!("an event ID is a valid token"));
        let (key, seen_at) = (group.key().to_owned(), clock::now());
        let keep_alive_at = seen_at;
        let member = Member {
            group,
            consumer,
            inbox,
            subscription,
            pull: None,
            batch_max,
            keep_alive_at,
            seen_at,
            delivered_at: None,
        };
        self.members.insert(key, member);
    }

    /// Ends a shared subscription, and returns whether it existed. The client still gets its queued messages.
    pub(super) fn remove(&mut self, cx: &mut Context, group: &Group) -> bool {
        self.detach(cx, group);
        cx.record.groups.remove(group.key()).is_some()
    }

    fn detach(&mut self, cx: &mut Context, group: &Group) {
        for (sid, _) in bus_subscriptions(group.subject(), Some(group)) {
            stop_listening(cx, &sid);
            shared(&cx.client).set_has_consumer(sid.as_bytes(), false);
        }
        if let Some(member) = self.members.remove(group.key()) {
            self.drain(cx, member);
        }
    }

    /// Keeps a busy member's inbox until its pull ends. An idle member's inbox is closed at once, so that new messages
    /// stay in `num_pending`, which autoscalers read.
    fn drain(&mut self, cx: &mut Context, member: Member) {
        let now = clock::now();
        let is_busy = member.pull.is_some() && member.delivered_at.is_some_and(|at| now < at + PULL_WAIT);
        if is_busy && self.draining.len() < GROUPS_MAX {
            self.draining.push_back((now + PULL_WAIT, member.subscription));
        } else {
            cx.publisher.unsubscribe(&cx.binding.account, &member.subscription);
        }
    }

    /// Stops taking messages from the groups that a change of permissions forbids.
    pub(super) fn detach_forbidden(&mut self, cx: &mut Context) {
        let groups = self.members.values().map(|member| &member.group);
        let forbidden: Vec<_> = groups.filter(|group| !may_join(cx, group)).cloned().collect();
        forbidden.iter().for_each(|group| self.detach(cx, group));
    }

    /// Passes the unacknowledged messages of an ending connection on to the other members.
    pub(super) fn leave(&mut self, cx: &mut Context, outbox: &mut Outbox) {
        for member in std::mem::take(&mut self.members).into_values() {
            self.drain(cx, member);
        }
        let acks = outbox.withdraw(is_shared).into_iter().chain(take_shared(&cx.mailbox));
        give_back(cx, acks);
    }

    /// Gives back what the open pulls of an ended connection still bring. Nothing else may wait for its mailbox.
    pub(super) fn finish_pulls(self, cx: &Context) {
        let Some(&(ends, _)) = self.draining.back() else { return };
        let (state, account) = (Arc::clone(&cx.account), Arc::clone(&cx.binding.account));
        let (mailbox, mut publisher) =
            (Arc::clone(&cx.mailbox), Publisher::new(Arc::clone(cx.clients.bus())));
        tokio::spawn(async move {
            let give_back = |publisher: &mut Publisher| {
                take_shared(&mailbox).for_each(|ack| state.store.requests.notify(publisher, &ack, NAK));
                mailbox.set_queued_bytes(0);
                publisher.flush();
            };
            while clock::now() < ends {
                give_back(&mut publisher);
                // The end of the loop handles the timeout.
                let _ = tokio::time::timeout_at(ends.into(), mailbox.wake.notified()).await;
            }
            self.draining.iter().for_each(|(_, inbox)| publisher.unsubscribe(&account, inbox));
            give_back(&mut publisher);
        });
    }

    /// Takes a delivery from a group's consumer. Returns it with its flags for the outbox, unless it went back to the group.
    pub(super) fn accept(
        &mut self,
        cx: &mut Context,
        key: &str,
        outgoing: Outgoing,
    ) -> Option<(Outgoing, Option<Flags>)> {
        let (Some(member), Some(membership)) = (self.members.get_mut(key), cx.record.groups.get(key)) else {
            give_back(cx, outgoing.origin.map(|(_, ack)| ack));
            return None;
        };
        member.seen_at = clock::now();
        member.delivered_at = Some(member.seen_at);
        member.pull = member.pull.filter(|(owed, _)| *owed > 1).map(|(owed, ends)| (owed - 1, ends));
        let (subject, filter) = (outgoing.message.subject(), member.group.subject().as_bytes());
        // A consumer that was edited may bring subjects that the member's permissions do not cover.
        let is_covered = subject::matches(subject, filter)
            || topic::parent(member.group.subject())
                .map(str::as_bytes)
                .is_some_and(|parent| subject::matches(subject, parent));
        let is_visible = is_covered && !topic::is_hidden(filter, subject) && Topic::new(subject).is_some();
        let qos = if membership.acknowledges { Qos::AtLeastOnce } else { Qos::AtMostOnce };
        let flags = membership.options.flags(outgoing.message.headers(), &cx.mark);
        Some((outgoing, flags.filter(|_| is_visible).map(|flags| Flags { qos, ..flags })))
    }

    /// Asks each group without an open pull for up to `room` messages. Without room, keeps its consumer in use.
    pub(super) async fn pull(&mut self, cx: &mut Context, room: usize) {
        let (now, mut silent) = (clock::now(), Vec::new());
        while let Some((_, inbox)) = self.draining.pop_front_if(|(ends, _)| *ends <= now) {
            cx.publisher.unsubscribe(&cx.binding.account, &inbox);
        }
        for member in self.members.values_mut() {
            member.pull.take_if(|(_, ends)| *ends <= now);
            let batch = room.min(member.batch_max);
            if member.pull.is_some() || (batch == 0 && now < member.keep_alive_at) {
                continue;
            }
            member.keep_alive_at = now + PULL_WAIT;
            if batch == 0 {
                // No message has sequence zero, so this restarts the inactive threshold and extends no `ack_wait`.
                let subject = ack_subject(&member.consumer, 0);
                cx.notify(subject.as_bytes(), IN_PROGRESS);
                continue;
            }
            let is_sent =
                cx.account.store.pull(&mut cx.publisher, (&member.consumer, &member.inbox), batch, PULL_WAIT);
            member.pull = Some((batch, now + if is_sent { PULL_WAIT } else { RETRY_PAUSE }));
            if now >= member.seen_at + CHECK_AFTER {
                member.seen_at = now;
                silent.push(member.group.clone());
            }
        }
        // A long partition ends the consumer of a group that still has members.
        for group in silent {
            cx.flush();
            let error = match ensure_consumer(cx, &group).await {
                Ok(Ok(batch_max)) => {
                    if let Some(member) = self.members.get_mut(group.key()) {
                        member.batch_max = batch_max;
                    }
                    continue;
                }
                Ok(Err(Refused(_, error))) => error,
                Err(error) => error.to_string(),
            };
            cx.last_input = clock::now();
            return cx.log_error(format_args!("Cannot check the consumer {:?}: {error}", group.consumer()));
        }
    }
}

/// The size of the largest pull from a consumer with this configuration.
fn batch_max(config: &Value) -> usize {
    let limit = config["max_batch"].as_u64().and_then(|limit| usize::try_from(limit).ok());
    limit.filter(|limit| (1..BATCH_MAX).contains(limit)).unwrap_or(BATCH_MAX)
}

/// Joins the queue group and updates the record in memory. Returns the granted QoS.
pub(super) fn add_group(cx: &mut Context, group: &Group, filter: &Filter) -> Result<Qos, Refused> {
    if cx.record.groups.len() >= GROUPS_MAX && !cx.record.groups.contains_key(group.key()) {
        let error = format!("a session may have {GROUPS_MAX} shared subscriptions");
        return Err(Refused(Reason::QuotaExceeded, error));
    }
    let membership = Membership { acknowledges: filter.qos != Qos::AtMostOnce, options: options_of(filter) };
    listen_in_group(cx, group, membership.options)?;
    cx.record.groups.insert(group.key().to_owned(), membership);
    Ok(filter.qos.min(Qos::AtLeastOnce))
}

pub(super) fn listen_in_group(cx: &mut Context, group: &Group, options: MqttOptions) -> Result<(), Refused> {
    cx.refresh_binding();
    if !may_join(cx, group) {
        let error = format!("the user may not receive all of it in the queue group {:?}", group.queue());
        return Err(Refused(Reason::NotAuthorized, error));
    }
    listen(cx, group.subject(), Some(group), true, options)
}

/// A member that is denied a part of the filter would take those messages from the group and discard them.
pub(super) fn may_join(cx: &Context, group: &Group) -> bool {
    let (Some(rules), queue) = (&cx.binding.permissions, group.queue()) else { return true };
    bus_subscriptions(group.subject(), Some(group)).all(|(_, subject)| {
        let (subject, queue) = (subject.as_bytes(), Some(queue.as_bytes()));
        rules.can_subscribe(subject, queue) && rules.delivery_filter(subject, queue).is_none()
    })
}

/// Creates a group's consumer, or makes it last as long as this session. Returns the size of its largest pull.
pub(super) async fn ensure_consumer(
    cx: &Context,
    group: &Group,
) -> Result<Result<usize, Refused>, StoreError> {
    let (store, name, options) = (&cx.account.store, group.consumer(), cx.clients.bus().options());
    let lifetime = |seconds: u32| nanos(Duration::from_secs(seconds.into()).max(INACTIVE_THRESHOLD_MIN));
    let wanted = cx.record.expiry.map_or(0, lifetime);
    let outcome = match store.progress(&name).await?.map(|progress| progress.config) {
        None => store.put_within_limits(&name, group.consumer_config(settings(&options), wanted)).await,
        Some(config) if !group.is_served_by(&config) => {
            let error = format!("the consumer {name:?} has another filter; use a different group name");
            return Ok(Err(Refused(Reason::ImplementationSpecific, error)));
        }
        Some(mut config) => match config["inactive_threshold"].as_u64().unwrap_or(0) {
            current if current == 0 || (1..=current).contains(&wanted) => Ok(config),
            _ => {
                config["inactive_threshold"] = wanted.into();
                store.put_within_limits(&name, config).await
            }
        },
    };
    let batch_max = outcome.as_ref().map_or(BATCH_MAX, batch_max);
    Ok(Refused::of_storage(outcome.map(drop))?.map_or(Ok(batch_max), Err))
}

/// Empties the mailbox of an ending connection, and returns the ack subjects of the groups' messages.
fn take_shared(mailbox: &Mailbox) -> impl Iterator<Item = Box<[u8]>> + use<> {
    mailbox.take().into_iter().filter_map(|arrival| match arrival {
        Arrival::Stored(_, Outgoing { origin: Some((source, ack)), .. }) if is_shared(&source.consumer) => {
            Some(ack)
        }
        _ => None,
    })
}

fn give_back(cx: &mut Context, acks: impl IntoIterator<Item = Box<[u8]>>) {
    for ack in acks {
        cx.notify(&ack, NAK);
    }
}
