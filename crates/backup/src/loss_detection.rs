//! Compares a stream with its restore points, to find a [`Loss`] and to notice its end.
//!
//! A message is lost if the stream's history has left it behind, or if it was damaged. Any other message that has gone
//! was acknowledged, purged or has expired. A mirror has lost only the messages that it has not fetched again.

use crate::capture::Capture;
use crate::loss::Loss;
use crate::manifest::Manifest;
use crate::names::PointName;

/// A stream lists at most this many damaged sequences.
const LISTED_DAMAGE_MAX: usize = 1000;

impl Loss {
    /// Compares a stream with its newest point. `reused` is a sequence of the point that now names another message.
    pub(crate) fn find(
        (name, point): (PointName, &Manifest),
        stream: &Manifest,
        capture: &Capture,
        reused: Option<u64>,
    ) -> Option<Self> {
        let last_sequence = point.state.last_seq;
        let shared = stream.shared_with(point).min(reused.map_or(u64::MAX, |first| first.saturating_sub(1)));
        let is_new_history = stream.lineage() != point.lineage();
        // The lineage of a mirror shares all sequences, because it expects their messages back.
        let shared = if is_new_history && stream.config.mirror.is_some() { 0 } else { shared };
        let (kept, same) = match stream.config.mirror {
            Some(_) => {
                let time = jetstream::timestamp(point.state.last_ts);
                (last_sequence, stream.refetched_up_to(last_sequence, time).max(shared))
            }
            None => (shared, shared),
        };
        let left_behind = point.live.count_missing(&stream.live, shared + 1..=same)
            + point.live.cursor().count(same + 1..=last_sequence);
        let has_branched = shared < last_sequence || is_new_history;
        // A replica lists its damage too, but gets the messages back from its peers.
        let is_final = has_branched
            || stream.epoch != point.epoch
            || stream.config.num_replicas.min(point.config.num_replicas) <= 1;
        let damaged = if is_final { count_damaged((name, point), stream, capture, shared) } else { 0 };
        let replaced_at = match left_behind + damaged {
            // The count of an earlier loss holds only in the history that has recorded it.
            0 if has_branched && point.loss.is_some() => 0,
            0 => return None,
            lost if kept < last_sequence => last_sequence.min(kept + lost),
            lost => kept + lost,
        };
        let (lineage, messages) = (point.lineage(), point.state.messages);
        let point = (name.serial, name.index, name.time.0);
        Some(Self { point, lineage, last_sequence, messages, replaced_at })
    }

    /// Whether `newest` lacks no message by this fault. `carrier` is the point that has the record.
    pub(crate) fn is_undone(&self, carrier: &Manifest, newest: &Manifest) -> bool {
        let continues = |own: &Manifest| {
            own.lineage().shared_with(&self.lineage, self.last_sequence) == Some(self.last_sequence)
        };
        let has_returned = continues(newest) && !continues(carrier);
        self.replaced_at == 0 || has_returned && !newest.lineage().may_have_forgotten(&carrier.lineage())
    }

    /// The messages that a stream has among the point's sequences. That number grows only when lost ones return.
    pub(crate) fn count_held(&self, stream: &Manifest) -> u64 {
        let same = stream.refetched_up_to(self.last_sequence, self.point().time);
        if self.has_left_gaps() { stream.live.cursor().count(1..=same) } else { 0 }
    }
}

/// The point's messages up to `last` that damage has taken. If the stream does not know them, any missing one may be.
fn count_damaged(
    (name, point): (PointName, &Manifest),
    stream: &Manifest,
    capture: &Capture,
    last: u64,
) -> u64 {
    let (mut saved, mut live) = (point.live.cursor(), stream.live.cursor());
    let is_lost = |own: &&u64| saved.count(**own..=**own) > live.count(**own..=**own) && **own <= last;
    let listed = capture.damaged.iter().filter(is_lost).count() as u64;
    // The stream still reports the damage that the point has recorded.
    let is_first = point.loss.is_none();
    let is_unlisted = match capture.last_loss {
        None => false,
        Some(u64::MAX) => capture.damaged.len() >= LISTED_DAMAGE_MAX && (listed > 0 || is_first),
        Some(index) => index > name.index || index == name.index && is_first,
    };
    if is_unlisted { point.live.count_missing(&stream.live, 1..=last) } else { listed }
}
