//! Resumes the subscriptions of a session: after CONNECT, a change of permissions, or the loss of their consumers.

use std::collections::BTreeSet;

use hashbrown::{HashMap, HashSet};

use super::context::Context;
use super::deliver::Deliveries;
use super::filters::{Refusals, listen};
use super::groups::{listen_in_group, may_join};
use crate::base::clock;
use crate::mqtt::close::Close;
use crate::mqtt::group::Group;
use crate::mqtt::outbox::Outbox;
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

/// The positions of the session's consumers, by name. Missing consumers are created again, and the thresholds of
/// the others are updated.
pub(super) async fn inspect_consumers(cx: &Context) -> Result<HashMap<String, Progress>, Close> {
    let (store, mut calls) = (&cx.account.store, Vec::new());
    for consumer in cx.record.cons.values() {
        calls.push(async move {
            let name = &consumer.durable_name;
            let progress = store.progress(name).await?;
            match &progress {
                None => store.put_consumer(name, consumer).await?,
                Some(own) if consumer.follows_expiry => {
                    store.set_inactive_threshold(name, &own.config, consumer.inactive_threshold).await?;
                }
                Some(_) => {}
            }
            Ok::<_, StoreError>(progress.map(|progress| (consumer.durable_name.clone(), progress)))
        });
    }
    Ok(store.requests.join(calls).await?.into_iter().flatten().collect())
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
            || (cx.record.cons.contains_key(&sid) && !deliveries.is_attached(&sid))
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
    let (mut active, mut refusals) = (Vec::new(), Refusals::default());
    for subject in subjects {
        let has_consumers = sids(&subject).all(|(sid, _)| cx.record.cons.contains_key(&sid));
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
    sids: &[String],
    progress: &HashMap<String, Progress>,
) -> Result<(), Close> {
    let (mut names, mut cursors, mut budget) = (Vec::new(), Vec::new(), ACKNOWLEDGED_MAX);
    let consumers: Vec<_> = sids.iter().filter_map(|sid| cx.record.cons.get(sid).cloned()).collect();
    for consumer in consumers {
        let name = consumer.durable_name;
        let Some(own) = progress.get(&name).filter(|own| own.num_ack_pending > 0) else { continue };
        let (first, last) = (own.ack_floor.stream_seq.saturating_add(1), own.delivered.stream_seq);
        let pending = own.num_ack_pending.min(u16::MAX.into());
        let known: BTreeSet<u64> = outbox.parked(&name).collect();
        if known.len() as u64 >= pending {
            request_again(cx, &name, known);
        } else if last.saturating_sub(first) < DENSE_RANGE * pending {
            request_again(cx, &name, first..=last);
        } else {
            cursors.push(Cursor { filter: consumer.filter_subject, first, last, is_single: false });
            names.push(name);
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
