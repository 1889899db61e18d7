//! Shared subscriptions.
//!
//! A member gets QoS 0 messages from a queue group, and pulls the others from the group's consumer. It does both
//! whatever its own QoS, so that each message has exactly one way to the group. The consumer belongs to no session:
//! JetStream deletes it once it has been unused for the longest session expiry interval of its members.

use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::mqtt::encode::Flags;
use protocol::mqtt::topic::{self, Topic};
use protocol::mqtt::{Filter, Qos, Reason};
use serde_json::Value;

use super::subscribe::{Refusals, Refused, bus_subscriptions, options_of};
use super::{Session, shared};
use crate::base::clock;
use crate::bus::{MqttOptions, Subscription};
use crate::mqtt::close::Close;
use crate::mqtt::group::{Group, INACTIVE_THRESHOLD_MIN, is_shared};
use crate::mqtt::mailbox::{Arrival, Inbox};
use crate::mqtt::outbox::Outgoing;
use crate::mqtt::record::{GROUPS_MAX, INBOXES, Membership, nanos};
use crate::mqtt::requests::{RETRY_PAUSE, StoreError};
use crate::mqtt::settings;
use crate::mqtt::store::ack_subject;

/// The most messages that one pull asks for.
const BATCH_MAX: usize = 256;
/// The lifetime of a pull, and so the longest pause after a consumer has lost it in a change of leader.
const PULL_WAIT: Duration = Duration::from_secs(5);
/// The time without messages after which a member checks that the consumer still exists.
const CHECK_AFTER: Duration = Duration::from_secs(60);
const NAK: &[u8] = b"-NAK";
const IN_PROGRESS: &[u8] = b"+WPI";

/// A connection's part in a group.
#[derive(Debug)]
pub(super) struct Member {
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
}

impl Member {
    pub(super) fn deadline(&self) -> Instant {
        self.pull.map_or(self.keep_alive_at, |(_, ends)| ends)
    }
}

impl Session {
    /// Joins the queue group and updates the record in memory. Returns the granted QoS.
    pub(super) fn add_group(&mut self, group: &Group, filter: &Filter) -> Result<Qos, Refused> {
        if self.record.groups.len() >= GROUPS_MAX && !self.record.groups.contains_key(group.key()) {
            let error = format!("a session may have {GROUPS_MAX} shared subscriptions");
            return Err(Refused(Reason::QuotaExceeded, error));
        }
        let membership =
            Membership { acknowledges: filter.qos != Qos::AtMostOnce, options: options_of(filter) };
        self.listen_in_group(group, membership.options)?;
        self.record.groups.insert(group.key().to_owned(), membership);
        Ok(filter.qos.min(Qos::AtLeastOnce))
    }

    fn listen_in_group(&mut self, group: &Group, options: MqttOptions) -> Result<(), Refused> {
        self.refresh_binding();
        if !self.may_join(group) {
            let error = format!("the user may not receive all of it in the queue group {:?}", group.queue());
            return Err(Refused(Reason::NotAuthorized, error));
        }
        self.listen(group.subject(), Some(group), true, options)
    }

    /// A member that is denied a part of the filter would take those messages from the group and discard them.
    fn may_join(&self, group: &Group) -> bool {
        let (Some(rules), queue) = (&self.binding.permissions, group.queue()) else { return true };
        bus_subscriptions(group.subject(), Some(group)).all(|(_, subject)| {
            let (subject, queue) = (subject.as_bytes(), Some(queue.as_bytes()));
            rules.can_subscribe(subject, queue) && rules.delivery_filter(subject, queue).is_none()
        })
    }

    /// Joins the queue groups of a resumed session, and returns the groups for [`Self::attach_groups`].
    pub(super) fn resume_groups(&mut self, refusals: &mut Refusals) -> Vec<Group> {
        let mut groups = Vec::new();
        for (key, Membership { options, .. }) in self.record.groups.clone() {
            let Some(group) = Group::of_key(&key) else { continue };
            match self.listen_in_group(&group, options) {
                Ok(()) => groups.push(group),
                Err(refused) => refusals.add(&key, &refused),
            }
        }
        groups
    }

    /// Starts to pull from the groups' consumers. Removes and returns the groups whose consumer JetStream refuses.
    pub(super) async fn attach_groups(&mut self, groups: Vec<Group>) -> Result<Vec<(Group, Refused)>, Close> {
        let calls = groups.iter().map(|group| self.ensure_consumer(group)).collect();
        let (outcomes, mut refusals) = (self.account.store.requests.join(calls).await?, Vec::new());
        for (group, outcome) in groups.into_iter().zip(outcomes) {
            match (outcome, self.members.get_mut(group.key())) {
                (Ok(batch_max), Some(member)) => member.batch_max = batch_max,
                (Ok(batch_max), None) => self.attach_group(group, batch_max),
                (Err(refused), _) => {
                    self.remove_group(&group);
                    refusals.push((group, refused));
                }
            }
        }
        Ok(refusals)
    }

    fn attach_group(&mut self, group: Group, batch_max: usize) {
        let (consumer, inbox) = (group.consumer(), format!("{INBOXES}{}", self.clients.bus().event_id()));
        let handler = Arc::new(Inbox {
            client: Arc::clone(&self.client),
            mailbox: Arc::clone(&self.mailbox),
            sid: group.key().into(),
            consumer: consumer.as_str().into(),
        });
        let subscribed = self.publisher.subscribe(&self.binding.account, inbox.as_bytes(), None, handler);
        let subscription = subscribed.unwrap_or_else(|_| unreachable!("an event ID is a valid token"));
        let (key, seen_at) = (group.key().to_owned(), clock::now());
        let keep_alive_at = seen_at;
        let member =
            Member { group, consumer, inbox, subscription, pull: None, batch_max, keep_alive_at, seen_at };
        self.members.insert(key, member);
    }

    /// Creates a group's consumer, or makes it last as long as this session. Returns the size of its largest pull.
    pub(super) async fn ensure_consumer(&self, group: &Group) -> Result<Result<usize, Refused>, StoreError> {
        let (store, name, options) = (&self.account.store, group.consumer(), self.clients.bus().options());
        let lifetime = |seconds: u32| nanos(Duration::from_secs(seconds.into()).max(INACTIVE_THRESHOLD_MIN));
        let wanted = self.record.expiry.map_or(0, lifetime);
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

    /// Ends a shared subscription, and returns whether it existed. The client still gets its queued messages.
    pub(super) fn remove_group(&mut self, group: &Group) -> bool {
        self.detach_group(group);
        self.record.groups.remove(group.key()).is_some()
    }

    fn detach_group(&mut self, group: &Group) {
        for (sid, _) in bus_subscriptions(group.subject(), Some(group)) {
            self.stop_listening(&sid);
            shared(&self.client).set_has_consumer(sid.as_bytes(), false);
        }
        if let Some(member) = self.members.remove(group.key()) {
            self.publisher.unsubscribe(&self.binding.account, &member.subscription);
        }
    }

    /// Stops taking messages from the groups that a change of permissions forbids.
    pub(super) fn detach_forbidden_groups(&mut self) {
        let groups = self.members.values().map(|member| &member.group);
        let forbidden: Vec<_> = groups.filter(|group| !self.may_join(group)).cloned().collect();
        forbidden.iter().for_each(|group| self.detach_group(group));
    }

    /// Takes a delivery from a group's consumer.
    pub(super) fn offer_shared(&mut self, key: &str, outgoing: Outgoing) {
        let (Some(member), Some(membership)) = (self.members.get_mut(key), self.record.groups.get(key))
        else {
            return self.give_back(outgoing.origin.map(|(_, ack)| ack));
        };
        member.seen_at = clock::now();
        member.pull = member.pull.filter(|(owed, _)| *owed > 1).map(|(owed, ends)| (owed - 1, ends));
        let (subject, filter) = (outgoing.message.subject(), member.group.subject().as_bytes());
        // A consumer that was edited may bring subjects that the member's permissions do not cover.
        let is_covered = subject::matches(subject, filter)
            || topic::parent(member.group.subject())
                .map(str::as_bytes)
                .is_some_and(|parent| subject::matches(subject, parent));
        let is_visible = is_covered && !topic::is_hidden(filter, subject) && Topic::new(subject).is_some();
        let qos = if membership.acknowledges { Qos::AtLeastOnce } else { Qos::AtMostOnce };
        let flags = membership.options.flags(outgoing.message.headers(), &self.mark);
        self.enqueue(outgoing, flags.filter(|_| is_visible).map(|flags| Flags { qos, ..flags }));
    }

    /// Asks each group without an open pull for up to `room` messages. Without room, keeps its consumer in use.
    pub(super) async fn pull(&mut self, room: usize) {
        let (now, mut silent) = (clock::now(), Vec::new());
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
                self.account.store.requests.notify(&mut self.publisher, subject.as_bytes(), IN_PROGRESS);
                continue;
            }
            let is_sent = self.account.store.pull(
                &mut self.publisher,
                (&member.consumer, &member.inbox),
                batch,
                PULL_WAIT,
            );
            member.pull = Some((batch, now + if is_sent { PULL_WAIT } else { RETRY_PAUSE }));
            if now >= member.seen_at + CHECK_AFTER {
                member.seen_at = now;
                silent.push(member.group.clone());
            }
        }
        // A long partition ends the consumer of a group that still has members.
        for group in silent {
            self.flush();
            let error = match self.ensure_consumer(&group).await {
                Ok(Ok(batch_max)) => {
                    if let Some(member) = self.members.get_mut(group.key()) {
                        member.batch_max = batch_max;
                    }
                    continue;
                }
                Ok(Err(Refused(_, error))) => error,
                Err(error) => error.to_string(),
            };
            self.last_input = clock::now();
            return self.log_error(format_args!("Cannot check the consumer {:?}: {error}", group.consumer()));
        }
    }

    /// Passes the unacknowledged messages of an ending connection on to the other members.
    pub(super) fn leave_groups(&mut self) {
        for member in std::mem::take(&mut self.members).into_values() {
            self.publisher.unsubscribe(&self.binding.account, &member.subscription);
        }
        let acknowledgements = self.outbox.take_acknowledgements();
        self.perform(acknowledgements);
        let mut acks = self.outbox.withdraw(is_shared);
        for arrival in self.mailbox.take() {
            if let Arrival::Stored(_, Outgoing { origin: Some((source, ack)), .. }) = arrival
                && is_shared(&source.consumer)
            {
                acks.push(ack);
            }
        }
        self.give_back(acks);
    }

    fn give_back(&mut self, acks: impl IntoIterator<Item = Box<[u8]>>) {
        for ack in acks {
            self.account.store.requests.notify(&mut self.publisher, &ack, NAK);
        }
    }
}

/// The size of the largest pull from a consumer with this configuration.
fn batch_max(config: &Value) -> usize {
    let limit = config["max_batch"].as_u64().and_then(|limit| usize::try_from(limit).ok());
    limit.filter(|limit| (1..BATCH_MAX).contains(limit)).unwrap_or(BATCH_MAX)
}
