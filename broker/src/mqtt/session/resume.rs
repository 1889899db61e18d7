//! Resumes the subscriptions of a session: after CONNECT, a change of permissions, or the loss of their consumers.

use std::collections::BTreeSet;

use hashbrown::{HashMap, HashSet};

use super::context::Context;
use super::deliver::Deliveries;
use super::filters::{Refusals, Refused, listen};
use super::groups::{listen_in_group, may_join};
use super::state::StoredSession;
use crate::base::clock;
use crate::mqtt::close::Close;
use crate::mqtt::consumers::{Consumer, Stage};
use crate::mqtt::group::Group;
use crate::mqtt::outbox::{Outbox, Source};
use crate::mqtt::reader::Reader;
use crate::mqtt::requests::StoreError;
use crate::mqtt::scan::Cursor;
use crate::mqtt::sid::sids;
use crate::mqtt::store::{self, Progress};

/// The sequences per unacknowledged message up to which it is cheaper to request a whole range than to read it.
const DENSE_RANGE: u64 = 4;
/// The acknowledged messages that a search may pass. The stream keeps those that other sessions still need.
const ACKNOWLEDGED_MAX: u64 = 4096;
const PAGE_MESSAGES: usize = 512;

/// The positions of the session's consumers, by name. Missing consumers are created again, and the others are updated.
pub(super) async fn inspect_consumers(cx: &mut Context) -> Result<HashMap<String, Progress>, Close> {
    let (store, mut progress) = (&cx.account.store, HashMap::new());
    let inspect = async |consumer: &Consumer| {
        let found = store.update_consumer(consumer).await?;
        if found.is_none() {
            store.create_consumer(consumer).await?;
        }
        Ok::<_, StoreError>(found.map(|own| (consumer.durable_name.clone(), own)))
    };
    // A consumer that takes subscriptions over must exist before the other one gives up their messages.
    let (successors, others): (Vec<_>, _) =
        cx.record.cons.iter().partition(|own| own.opt_start_seq.is_some());
    for consumers in [successors, others] {
        let mut calls = Vec::new();
        for consumer in consumers {
            calls.push(inspect(consumer));
        }
        progress.extend(store.requests.join(calls).await?.into_iter().flatten());
    }
    cx.record
        .cons
        .iter_mut()
        .for_each(|consumer| (consumer.opt_start_seq, consumer.starts_after) = (None, 0));
    Ok(progress)
}

/// Gives the subscriptions that are not permitted a consumer of their own. Their `withheld` messages would otherwise use
/// up the `max_ack_pending` of the ones that they share it with.
pub(super) async fn separate_forbidden(
    cx: &mut Context,
    stored: &mut StoredSession,
    deliveries: &Deliveries,
    withheld: HashSet<Source>,
) -> Result<(), Close> {
    cx.flush();
    let is_forbidden = |sid: &String| !deliveries.is_attached(sid);
    let is_mixed = |own: &&Consumer| own.sids.iter().any(is_forbidden) && !own.sids.iter().all(is_forbidden);
    let mixed: Vec<_> = cx.record.cons.iter().filter(is_mixed).cloned().collect();
    for consumer in mixed {
        let Some(own) = cx.account.store.progress(&consumer.durable_name).await? else { continue };
        let done = if own.num_ack_pending == 0 { own.delivered } else { own.ack_floor };
        let (before, mut successor) = (cx.record.cons.clone(), cx.plan_consumer(&stored.seat.hash));
        successor.sids = consumer.sids.into_iter().filter(is_forbidden).collect();
        (successor.opt_start_seq, successor.stage) = (Some(done.stream_seq + 1), Stage::Inherited);
        cx.record.cons.retain(|sid| !successor.serves(sid));
        cx.record.cons.push(successor.clone());
        let refusal = match stored.try_save(cx, &deliveries.outbox).await? {
            true => Refused::of_storage(cx.account.store.create_consumer(&successor).await.map(drop))?
                .map(|own| own.1),
            false => Some("the store is full".to_owned()),
        };
        if let Some(error) = refusal {
            cx.log_error(format_args!(
                "The messages of a forbidden filter may hold up the session's others: {error}"
            ));
            cx.record.cons = before;
        } else {
            inspect_consumers(cx).await?;
            // They return without a subscription, and are then acknowledged.
            let own = withheld.iter().filter(|source| *source.consumer == *consumer.durable_name);
            request_again(cx, &consumer.durable_name, own.map(|source| source.sequence));
        }
        stored.try_save(cx, &deliveries.outbox).await?;
    }
    Ok(())
}

/// Starts the deliveries for the record's filters. `progress` is from [`inspect_consumers`].
pub(super) async fn resume_subscriptions(
    cx: &mut Context,
    deliveries: &mut Deliveries,
    progress: &HashMap<String, Progress>,
) -> Result<(), Close> {
    let subjects = cx.record.subs.keys().cloned().collect();
    let groups = cx.record.groups.keys().filter_map(|key| Group::of_key(key)).collect();
    resume(cx, deliveries, subjects, groups, progress).await
}

/// Restarts the subscriptions that earlier permissions have ended. MQTT cannot tell a client to subscribe again.
pub(super) async fn resume_permitted(cx: &mut Context, deliveries: &mut Deliveries) -> Result<(), Close> {
    cx.refresh_binding();
    deliveries.detach_forbidden(cx);
    let listening: HashSet<_> = cx.client.subscriptions.lock().iter().map(|own| own.sid.to_vec()).collect();
    let is_ended = |(sid, _): (String, _)| {
        !listening.contains(sid.as_bytes())
            || (cx.record.cons.of(&sid).is_some() && !deliveries.is_attached(&sid))
    };
    let rules = cx.binding.permissions.as_deref();
    let is_permitted =
        |(_, subject): (_, &str)| rules.is_none_or(|rules| rules.can_subscribe(subject.as_bytes(), None));
    let ended = cx.record.subs.keys().filter(|subject| sids(subject).any(is_ended));
    let subjects: Vec<_> = ended.filter(|subject| sids(subject).all(is_permitted)).cloned().collect();
    let groups = cx.record.groups.keys().filter_map(|key| Group::of_key(key));
    let groups: Vec<_> =
        groups.filter(|group| !deliveries.groups.contains(group) && may_join(cx, group)).collect();
    if subjects.is_empty() && groups.is_empty() {
        return Ok(());
    }
    cx.flush();
    let progress = inspect_consumers(cx).await?;
    resume(cx, deliveries, subjects, groups, &progress).await
}

/// Creates the consumers that a new or restored `$MQTT_msgs` lacks.
pub(super) async fn recreate_consumers(cx: &mut Context, deliveries: &mut Deliveries) -> Result<(), Close> {
    cx.flush();
    let progress = inspect_consumers(cx).await?;
    let groups = deliveries.groups.reset();
    resume(cx, deliveries, Vec::new(), groups, &progress).await
}

async fn resume(
    cx: &mut Context,
    deliveries: &mut Deliveries,
    subjects: Vec<String>,
    mut groups: Vec<Group>,
    progress: &HashMap<String, Progress>,
) -> Result<(), Close> {
    let (mut active, mut refusals) = (BTreeSet::new(), Refusals::default());
    for subject in subjects {
        let has_consumers = sids(&subject).all(|(sid, _)| cx.record.cons.of(&sid).is_some());
        let options = cx.record.options(&subject);
        match listen(cx, &subject, None, has_consumers, options) {
            Ok(()) => active.extend(sids(&subject).map(|(sid, _)| sid)),
            // The consumer stays, so that a mistake in the permissions loses no messages.
            Err(error) => refusals.add(&subject, &error),
        }
    }
    groups.retain(|group| {
        let options = cx.record.groups.get(group.key()).map(|own| own.options).unwrap_or_default();
        listen_in_group(cx, group, options).inspect_err(|refused| refusals.add(group.key(), refused)).is_ok()
    });
    cx.flush();
    cx.client.out.flush();
    for (group, refused) in deliveries.groups.attach(cx, groups).await? {
        refusals.add(group.key(), &refused);
    }
    refusals.log(cx, "resume");
    request_unacknowledged(cx, &deliveries.outbox, &active, progress).await?;
    for sid in active {
        deliveries.attach_consumer(cx, &sid);
    }
    cx.last_input = clock::now();
    Ok(())
}

/// Makes the consumers of a resumed session repeat its unacknowledged messages first, instead of after `ack_wait`.
///
/// Consumer info gives the number of those messages and their range, but not their sequences. The record names the
/// ones that were in flight when the last connection ended. If there are more, they are looked up.
async fn request_unacknowledged(
    cx: &mut Context,
    outbox: &Outbox,
    sids: &BTreeSet<String>,
    progress: &HashMap<String, Progress>,
) -> Result<(), Close> {
    let (mut names, mut cursors, mut budget) = (Vec::new(), Vec::new(), ACKNOWLEDGED_MAX);
    let is_resumed = |own: &&Consumer| own.sids.iter().any(|sid| sids.contains(sid));
    let consumers: Vec<_> = cx.record.cons.iter().filter(is_resumed).cloned().collect();
    for consumer in consumers {
        let name = consumer.durable_name.clone();
        let Some(own) = progress.get(&name).filter(|own| own.num_ack_pending > 0) else { continue };
        let (first, last) = (own.ack_floor.stream_seq.saturating_add(1), own.delivered.stream_seq);
        let pending = own.num_ack_pending.min(u16::MAX.into());
        let known: BTreeSet<u64> = outbox.parked(&name).collect();
        if known.len() as u64 >= pending {
            request_again(cx, &name, known);
        } else if last.saturating_sub(first) < DENSE_RANGE * pending {
            request_again(cx, &name, first..=last);
        } else {
            cursors.extend(consumer.filters().map(|filter| Cursor { filter, first, last, is_single: false }));
            names.resize(cursors.len(), name);
            budget += pending;
        }
    }
    let (mut reader, mut start) = (Reader::new(&cx.account, store::MESSAGES), 0);
    while start < cursors.len() && budget > 0 {
        let page = reader.page(&cursors[start..], PAGE_MESSAGES).await?;
        budget = budget.saturating_sub(page.messages.len() as u64);
        for (index, stored) in page.messages {
            request_again(cx, &names[start + index], [stored.seq]);
        }
        let Some(next) = page.next else { break };
        start += next.cursor;
        cursors[start].first = next.sequence;
    }
    Ok(())
}

/// The consumer ignores the sequences that are not pending.
fn request_again(cx: &mut Context, consumer: &str, sequences: impl IntoIterator<Item = u64>) {
    for sequence in sequences {
        let subject = store::ack_subject(consumer, sequence);
        cx.notify(subject.as_bytes(), b"-NAK");
    }
    cx.publisher.flush();
}
