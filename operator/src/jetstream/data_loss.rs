//! Detects that a stream has vanished or restarted its sequence, by comparing it with its last status and with
//! the losses that its NatsCluster reports.
//!
//! The loss is written to the status before the stream is recreated, so a crash of the operator cannot hide it.

use api::jetstream::stream::Storage;
use crd::annotation::ACKNOWLEDGE_DATA_LOSS;
use crd::conditions::{self, ConditionType, Reason, finding};
use crd::jetstream::status::StreamState;
use crd::nats_cluster::status::Loss;
use k8s_openapi::jiff::Timestamp;
use kube::Resource;
use kube::runtime::events::{Event, EventType};

use super::apply::Site;
use super::asset::{Asset, Found, Status, Target};
use super::resource::Reconciler;
use super::{report, volume_losses};
use crate::connection::problem::Problem;
use crate::events;
use crate::restore::REPEAT_PREFIX;

/// Reports a loss, if `found` shows one. A memory stream is expected to lose its messages with its servers, so it
/// gets the events but no condition that has to be acknowledged.
///
/// # Errors
/// If the server does not answer or the status cannot be written.
pub async fn check<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    site: &Site<'_>,
    (target, storage): (&Target, Storage),
    (found, status): (&mut Option<Found>, &mut K::Status),
) -> Result<(), Problem> {
    let before = status.clone();
    // A resource that never owned the stream has lost nothing.
    let Some(old) = before.stream_state().filter(|_| before.managed()) else { return Ok(()) };
    let is_durable = storage != Storage::Memory;
    let observe = |found: Option<&Found>| {
        let mut current = before.clone();
        current.observe(target, found);
        (loss(old, current.stream_state()).filter(|_| has_leader(found)), current)
    };
    let replaced = replaced_volume(reconciler, &before, found.as_ref()).filter(|_| is_durable);
    if replaced.is_none() && ((!is_durable && old.messages == 0) || observe(found.as_ref()).0.is_none()) {
        return Ok(());
    }
    // A cached listing can be older than the status.
    *found = site.shared.fetch(&site.js, &reconciler.state.index, target, true).await?;
    let (seen, current) = observe(found.as_ref());
    let (reason, note) = match (seen, replaced) {
        (Some((reason, cause)), _) => {
            let (stream, messages, last) = (&target.stream, old.messages, old.last_seq);
            (
                reason,
                format!("stream `{stream}` {cause}; it last had {messages} messages, up to sequence {last}"),
            )
        }
        (None, Some(note)) => (Reason::StreamReset, note),
        (None, None) => return Ok(()),
    };
    *status = current;
    if is_durable {
        set_condition(reconciler, status, reason, &note);
    }
    reconciler.write_now(status).await?;
    let event = events::event(EventType::Warning, reason, ConditionType::DataLost, note);
    reconciler.state.publish(&reconciler.object.object_ref(&()), &event).await;
    if seen.is_some() {
        Box::pin(notify_cluster(reconciler, event)).await;
    }
    Ok(())
}

/// Describes the loss of the PVC that held the stream's only replica, unless `status` has shown a loss since.
fn replaced_volume<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    status: &K::Status,
    found: Option<&Found>,
) -> Option<String> {
    let Some(Found::Stream(info)) = found else { return None };
    let state = reconciler.state;
    let losses = state.volume_losses.of(&state.index.cluster_of(&reconciler.key)?);
    let shown = conditions::find(&status.report().conditions, ConditionType::DataLost);
    let servers = [status.leader(), info.cluster.as_ref().map(|cluster| cluster.leader.as_str())];
    let applies = |loss: &&Loss| {
        info.config.num_replicas <= 1
            && servers.contains(&Some(loss.server.as_str()))
            && info.created.unix_nanos() < loss.time.0.as_nanosecond()
            && shown.is_none_or(|shown| shown.last_transition_time.0 < loss.time.0)
    };
    losses.iter().filter(applies).find_map(|loss| volume_losses::describe(loss, &info.config.name))
}

/// The reason and the description of a loss between two states of a stream.
fn loss(old: &StreamState, new: Option<&StreamState>) -> Option<(Reason, &'static str)> {
    let Some(new) = new else {
        return Some((
            Reason::StreamVanished,
            "has vanished from the server, or the resource now refers to another account or cluster",
        ));
    };
    // A restore goes back in time on purpose, unless the operator started it after a loss.
    if !new.restore_id.is_empty()
        && !new.restore_id.starts_with(REPEAT_PREFIX)
        && new.restore_id != old.restore_id
    {
        return None;
    }
    // Publishers may already have passed the old last sequence. A sequence then belongs to a later message.
    let first_time =
        |state: &StreamState| state.first_time.parse::<Timestamp>().ok().filter(|_| state.messages > 0);
    let is_reused = new.first_seq <= old.first_seq
        && first_time(old).zip(first_time(new)).is_some_and(|(old, new)| new > old);
    (new.last_seq < old.last_seq || is_reused)
        .then_some((Reason::StreamReset, "has lost messages and reuses their sequences"))
}

/// A replica that answers without a leader may be behind.
fn has_leader(found: Option<&Found>) -> bool {
    let Some(Found::Stream(info)) = found else { return true };
    info.cluster.as_ref().is_none_or(|cluster| cluster.replicas.is_empty() || !cluster.leader.is_empty())
}

fn set_condition<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    status: &mut K::Status,
    reason: Reason,
    note: &str,
) {
    let all = &mut status.report_mut().conditions;
    // Each loss has its own transition time, which is the value that acknowledges it.
    let previous =
        conditions::find(all, ConditionType::DataLost).map(|old| old.last_transition_time.0.as_second());
    let second = reconciler.now.as_second().max(previous.map_or(0, |previous| previous + 1));
    all.retain(|condition| condition.type_ != ConditionType::DataLost.as_str());
    let key = &reconciler.key;
    let message = format!(
        "{note}. Stop its publishers before you restore a backup. To clear this condition: kubectl -n {} annotate \
         --overwrite {} {} {ACKNOWLEDGE_DATA_LOSS}={second}",
        key.namespace,
        key.kind.to_lowercase(),
        key.name
    );
    let generation = reconciler.object.meta().generation.unwrap_or_default();
    let time = Timestamp::from_second(second).unwrap_or(reconciler.now);
    report::merge(all, &[finding(ConditionType::DataLost, true, reason, message)], generation, time);
}

/// Repeats the event on the NatsCluster that has the stream, if the resource refers to one.
async fn notify_cluster<K: Asset>(reconciler: &Reconciler<'_, K>, event: Event) {
    let (state, object) = (reconciler.state, reconciler.object);
    if let Some(cluster) = state.cluster_of(&reconciler.key).await {
        state
            .publish(&cluster.object_ref(&()), &Event { secondary: Some(object.object_ref(&())), ..event })
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stream with these sequences whose first message was stored in this minute.
    fn state(first_seq: i64, last_seq: i64, minute: u8) -> StreamState {
        let first_time = format!("2026-01-01T00:{minute:02}:00.5Z");
        StreamState {
            messages: last_seq + 1 - first_seq,
            first_seq,
            last_seq,
            first_time,
            ..StreamState::default()
        }
    }

    #[test]
    fn only_a_missing_stream_or_a_reused_sequence_is_a_loss() {
        let reason =
            |new: Option<StreamState>| loss(&state(5, 10, 1), new.as_ref()).map(|(reason, _)| reason);
        assert_eq!(reason(None), Some(Reason::StreamVanished));
        assert_eq!(reason(Some(state(1, 0, 0))), Some(Reason::StreamReset));
        assert_eq!(
            reason(Some(state(1, 50, 2))),
            Some(Reason::StreamReset),
            "publishers passed the old sequence"
        );
        let (grown, expired, purged, slower_replica) =
            (state(5, 20, 1), state(8, 10, 2), state(11, 10, 3), state(4, 10, 0));
        for intact in [grown, expired, purged, slower_replica] {
            assert_eq!(reason(Some(intact)), None);
        }
        let restored = |last_seq| StreamState { restore_id: "r".to_owned(), ..state(1, last_seq, 0) };
        assert_eq!(reason(Some(restored(3))), None);
        let recovered = StreamState { restore_id: format!("{REPEAT_PREFIX}1"), ..restored(3) };
        assert_eq!(reason(Some(recovered)), Some(Reason::StreamReset));
        assert!(loss(&restored(3), Some(&restored(2))).is_some());
    }
}
