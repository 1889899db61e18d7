//! Decides what the copy of a stream should be, and what prevents it.

use std::collections::BTreeMap;

use api::error::jetstream::ErrorCode;
use api::jetstream::account::AccountStats;
use api::jetstream::consumer::{AckPolicy, ConsumerConfig, ConsumerInfo, SequenceInfo};
use api::jetstream::limits::tier_name;
use api::jetstream::staging::{ImportedConsumer, STAGED};
use api::jetstream::stream::{
    Retention, Storage, StreamConfig, StreamInfo, StreamSource, StreamSourceInfo, StreamState, unsealed,
};
use subject::Patterns;

use super::options::Selection;
use super::snapshot::Snapshot;

pub(super) const WAS_RESET: &str = "it was recreated or has lost messages, so its copy may hold the only ones \
                                    left; add --prune to delete the copy and start again";

/// Facts about the target.
#[derive(Debug, Default)]
pub(super) struct Target {
    pub(super) cluster: Option<String>,
    pub(super) account: AccountStats,
}

/// The next step for a stream of the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Create,
    Resume,
    /// The copy is of an earlier stream of that name, or the source has lost messages.
    Recreate,
    /// The copy is active.
    Done,
}

/// The copy must be read before the source, or a second migration process could make it appear to be ahead.
pub(super) fn step(source: &Snapshot, copy: Option<&Snapshot>, may_prune: bool) -> Result<Step, String> {
    let name = &source.info.config.name;
    if let Some(unknown) = source.unknown.first() {
        return Err(format!("{unknown}; remove that setting, or add --exclude {name}"));
    }
    if source.is_staged() {
        return Err("it is a staged copy itself; check that --from and --to are not swapped".to_owned());
    }
    let Some(copy) = copy else { return Ok(Step::Create) };
    let (offered, held) = (&source.info.state, &copy.info.state);
    let is_same = copy.info.created == source.info.created;
    match (copy.is_staged(), is_same) {
        (true, true) if held.last_seq <= offered.last_seq && !is_reset(offered, held) => Ok(Step::Resume),
        (true, _) if may_prune => Ok(Step::Recreate),
        (true, _) => Err(WAS_RESET.to_owned()),
        (false, true) if source.is_closed() => Ok(Step::Done),
        (false, true) => Err(format!(
            "its copy is active, but the source is in use again; add --exclude {name}, or, if --from and --to \
             are different systems, delete the copy with everything published to it"
        )),
        (false, false) => {
            Err(format!("the target has another stream of this name; delete that, or add --exclude {name}"))
        }
    }
}

/// Whether the source has used sequences of the copy again, as a memory stream does after a restart. A leader that
/// only lags has nothing newer than the copy.
pub(super) fn is_reset(source: &StreamState, copy: &StreamState) -> bool {
    let has_same_start = (source.first_seq, source.first_ts) == (copy.first_seq, copy.first_ts);
    let overlaps = source.messages > 0 && source.first_seq <= copy.last_seq;
    overlaps && !has_same_start && source.first_ts > copy.last_ts
        || (1..copy.last_seq).contains(&source.last_seq) && source.last_ts > copy.last_ts
}

/// The configuration of the copy after the cutover.
pub(super) fn active_config(source: &Snapshot, selection: &Selection) -> StreamConfig {
    let mut config = source.info.config.clone();
    config.num_replicas = selection.replicas.unwrap_or(config.num_replicas);
    config.placement.take_if(|placement| selection.no_placement || placement.is_empty());
    config
}

/// The update that gives a staged copy its [`active_config`].
pub(super) fn activation(source: &Snapshot, selection: &Selection) -> StreamConfig {
    StreamConfig { sealed: source.info.config.sealed, ..unsealed(active_config(source, selection)) }
}

/// The configuration of the copy until the cutover.
pub(super) fn staged_config(source: &Snapshot, selection: &Selection) -> StreamConfig {
    // A stream cannot be created sealed, and imports set the first sequence.
    let mut config = StreamConfig { first_seq: 0, ..unsealed(active_config(source, selection)) };
    config.metadata.insert(STAGED.to_owned(), source.info.created.to_string());
    config
}

/// The subjects of the target's streams that are no copies.
pub(super) struct TakenSubjects<'a> {
    subjects: Patterns,
    /// The stream of each.
    streams: Vec<&'a str>,
}

impl<'a> TakenSubjects<'a> {
    pub(super) fn of(others: &'a [StreamConfig]) -> Self {
        let all = others.iter().flat_map(|other| other.subjects.iter().map(|own| (own, other.name.as_str())));
        let (subjects, streams): (Vec<_>, _) = all.unzip();
        Self { subjects: subjects.into_iter().collect(), streams }
    }

    fn stream_of(&self, own: &[u8], overlaps: impl Fn(&[u8], &[u8]) -> bool) -> Option<&'a str> {
        let mut found = None;
        self.subjects.any_overlapping(own, |at| {
            found = overlaps(own, &self.subjects[at]).then(|| self.streams[at]);
            found.is_some()
        });
        found
    }
}

/// Why the target would refuse a new stream.
pub(super) fn obstacle(config: &StreamConfig, target: &Target, taken: &TakenSubjects<'_>) -> Option<String> {
    if config.num_replicas > 1 && target.cluster.is_none() {
        return Some(format!("{} replicas need a cluster; add --replicas 1", config.num_replicas));
    }
    let cluster =
        config.placement.as_ref().map(|placement| &placement.cluster).filter(|name| !name.is_empty());
    if let Some(cluster) = cluster.filter(|name| target.cluster.as_ref() != Some(*name)) {
        return Some(format!(
            "it is placed in cluster {cluster:?}, which is not the target; add --no-placement"
        ));
    }
    let other = config.subjects.iter().find_map(|own| taken.stream_of(own.as_bytes(), subject::overlaps))?;
    Some(format!("its subjects overlap those of stream {other:?} on the target; change either"))
}

/// State of the source that the copy would lack, and without which it would lose or skip messages.
pub(super) fn check_cutover(source: &Snapshot) -> Result<(), String> {
    let error = source.info.mirror.as_ref().and_then(|mirror| mirror.error.as_ref());
    if let Some(error) = error.filter(|error| ErrorCode::MIRROR_CONSUMER_SETUP_FAILED.is(error)) {
        let name = &source.info.config.name;
        return Err(format!(
            "its mirror has stopped ({}); resolve that, or add --exclude {name}",
            error.description
        ));
    }
    for (name, consumer) in &source.consumers {
        if let Some(pending @ 1..) = consumer.dead_letters.as_ref().map(|letters| letters.pending) {
            return Err(format!(
                "consumer {name:?} has {pending} pending dead letters; let a stream on the source store them first"
            ));
        }
        if let Some(jobs @ 1..) = consumer.dead_letters.as_ref().map(|letters| letters.replaying) {
            return Err(format!(
                "consumer {name:?} has {jobs} replayed dead letters; let its workers finish them first"
            ));
        }
    }
    Ok(())
}

/// The limits of the target's account that these new streams, with their bytes, would exceed.
pub(super) fn exceeded_limits(new: &[(StreamConfig, u64)], account: &AccountStats) -> Vec<String> {
    let mut needs: BTreeMap<String, [u64; 3]> = BTreeMap::new();
    for (config, bytes) in new {
        let tier = if account.tiers.is_empty() { String::new() } else { tier_name(config.num_replicas) };
        let need = needs.entry(tier).or_default();
        let copies = if account.tiers.is_empty() { config.num_replicas.unsigned_abs() } else { 1 };
        need[usize::from(config.storage == Storage::File)] += bytes * copies;
        need[2] += 1;
    }
    let mut lines = Vec::new();
    for (name, need) in needs {
        let (limits, used) = match account.tiers.get(&name) {
            Some(tier) => {
                // A tier reports the bytes of all replicas, and limits those of one.
                let replicas = name[1..].parse().unwrap_or(1);
                (tier.limits, [tier.memory / replicas, tier.storage / replicas, tier.streams.unsigned_abs()])
            }
            None if name.is_empty() => {
                (account.limits, [account.memory, account.storage, account.streams.unsigned_abs()])
            }
            None => {
                lines.push(format!("the target's account has no tier {name}; add it, or use --replicas"));
                continue;
            }
        };
        let streams_max = if limits.max_streams > 0 { limits.max_streams } else { -1 };
        let all = [("memory", limits.max_memory), ("storage", limits.max_storage), ("streams", streams_max)];
        for (at, (limit, max)) in all.into_iter().enumerate() {
            let total = used[at] + need[at];
            if need[at] > 0 && u64::try_from(max).is_ok_and(|max| total > max) {
                lines.push(format!("the target's account needs a max_{limit} of {total}, but has {max}"));
            }
        }
    }
    lines
}

/// What the user should know about a stream before the cutover.
pub(super) fn warnings(source: &Snapshot, selection: &Selection) -> Vec<String> {
    let config = &source.info.config;
    let origins = config.mirror.iter().chain(&config.sources);
    let foreign = origins.filter(|origin| origin.external.is_some() || !selection.includes(&origin.name));
    let advice = "which is not copied; make it reachable from the target, and disconnect it from the source \
                  before the cutover";
    let mut lines =
        Vec::from_iter(foreign.map(|origin| format!("it reads from {:?}, {advice}", origin.name)));
    if config.allow_msg_schedules {
        lines.push("a schedule that fires during the cutover may fire on both sides".to_owned());
    }
    lines
}

pub(super) fn has_pending(consumer: &ConsumerInfo) -> bool {
    consumer.num_ack_pending > 0
        || consumer.num_parked > 0
        || consumer.subjects_ack_pending.as_ref().is_some_and(|keys| keys.held_back > 0)
}

/// Whether the stream may keep messages that have reached `max_deliver`. They count as redelivered, unless that is one.
pub(super) fn may_have_exhausted(consumer: &ConsumerInfo, stream: &StreamInfo) -> bool {
    let may_give_up = |config: &ConsumerConfig| {
        // A limit that was lifted shows only in the counts.
        let pending = if config.max_deliver > 0 { 0 } else { consumer.num_ack_pending };
        config.ack_policy != AckPolicy::None
            && (config.max_deliver == 1 || consumer.num_redelivered > pending)
    };
    stream.config.retention != Retention::Limits && consumer.config.as_ref().is_some_and(may_give_up)
}

/// Whether a consumer's position is its whole state.
pub(super) fn is_settled(consumer: &ConsumerInfo, stream: &StreamInfo) -> bool {
    !has_pending(consumer) && !may_have_exhausted(consumer, stream)
}

pub(super) fn is_last_delivery(config: &ConsumerConfig, count: u32) -> bool {
    (1..=i64::from(count)).contains(&config.max_deliver)
}

fn done(consumer: &ConsumerInfo) -> SequenceInfo {
    if has_pending(consumer) { consumer.ack_floor } else { consumer.delivered }
}

/// The sequence up to which a consumer will deliver nothing, as far as its info shows.
pub(super) fn position(consumer: &ConsumerInfo, stream: &StreamInfo) -> u64 {
    consumer.config.as_ref().map_or(0, |config| clamp_position(done(consumer).stream_seq, config, stream))
}

pub(super) fn clamp_position(position: u64, config: &ConsumerConfig, stream: &StreamInfo) -> u64 {
    let start = if config.sourcing { 0 } else { config.opt_start_seq };
    position.min(stream.state.last_seq).max(start.max(stream.state.first_seq).saturating_sub(1))
}

/// A stream's consumers by name, each at its [`position`].
pub(super) fn positions(stream: &Snapshot) -> BTreeMap<String, ImportedConsumer> {
    let summary = |info: &ConsumerInfo| ImportedConsumer {
        config: info.config.clone().unwrap_or_default(),
        created: info.created,
        stream_seq: position(info, &stream.info),
        consumer_seq: done(info).consumer_seq,
        ..ImportedConsumer::default()
    };
    stream.consumers.iter().map(|(name, info)| (name.clone(), summary(info))).collect()
}

/// New names for the consumers that migrated mirrors and sources keep on work queues and interest streams.
///
/// Such a name depends on the domain. Under its old name, the consumer would never be used again.
pub(super) struct Renames<'a> {
    /// The migrated streams that have origins.
    pub(super) readers: &'a BTreeMap<String, StreamConfig>,
    pub(super) domain: &'a str,
}

impl Renames<'_> {
    fn find(&self, origin: &str, consumer: &ConsumerConfig) -> Option<String> {
        let field = |name: &str| {
            let mut keys = ["src", "mirror"].map(|kind| format!("_nats.{kind}.{name}")).into_iter();
            keys.find_map(|key| consumer.metadata.get(&key)).map(String::as_str)
        };
        let (reader, account) = (field("stream")?, field("acc")?);
        let reader = self.readers.get(reader)?;
        let old = jetstream::source::consumer_names(reader, account, field("domain"));
        let new =
            jetstream::source::consumer_names(reader, account, Some(self.domain).filter(|d| !d.is_empty()));
        let is_it = |(source, name): &(&StreamSource, String)| {
            source.external.is_none() && source.name == origin && *name == consumer.name
        };
        old.zip(new).find(|(old, _)| is_it(old)).map(|(_, (_, name))| name)
    }
}

/// The consumers of the copy, by name.
pub(super) fn consumers(
    stream: &str,
    originals: BTreeMap<String, ImportedConsumer>,
    selection: &Selection,
    renames: &Renames<'_>,
) -> BTreeMap<String, ImportedConsumer> {
    let copy = |mut consumer: ImportedConsumer| {
        let config = &mut consumer.config;
        if selection.replicas.is_some() {
            config.num_replicas = 0;
        }
        if let Some(name) = renames.find(stream, config) {
            (config.durable_name, config.name) = (name.clone(), name);
        }
        (config.name.clone(), consumer)
    };
    originals.into_values().map(copy).collect()
}

/// How far each source of a stream is. Servers that do not report it leave the copy to use its stored headers.
/// `is_reported` says that the server always does, so that zero is a position too.
pub(super) fn source_positions(info: &StreamInfo, is_reported: bool) -> Vec<(StreamSource, u64)> {
    let describes = |state: &StreamSourceInfo, source: &StreamSource| {
        let api = |external: &api::jetstream::stream::External| external.api.clone();
        let transforms = state.subject_transforms.iter().zip(&source.subject_transforms);
        state.name == source.name
            && state.external.as_ref().map(api) == source.external.as_ref().map(api)
            && state.filter_subject == source.filter_subject
            && state.subject_transforms.len() == source.subject_transforms.len()
            && transforms.into_iter().all(|(shown, set)| {
                shown.source == set.source
                    && (shown.destination.is_empty() || shown.destination == set.destination)
            })
    };
    let position = |source: &StreamSource| {
        let mut states = info.sources.iter().filter(|state| describes(state, source));
        // Sources that differ only in their durable consumer cannot be told apart.
        let state =
            states.next().filter(|state| (is_reported || state.seq > 0) && states.next().is_none())?;
        Some((source.clone(), state.seq))
    };
    info.config.sources.iter().filter_map(position).collect()
}

/// Joins ascending sequences into inclusive ranges.
pub(super) fn ranges(sequences: impl IntoIterator<Item = u64>) -> Vec<(u64, u64)> {
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for sequence in sequences {
        match ranges.last_mut() {
            Some((_, last)) if last.checked_add(1) == Some(sequence) => *last = sequence,
            _ => ranges.push((sequence, sequence)),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use api::Time;
    use api::jetstream::account::Limits;
    use api::jetstream::consumer::SubjectsAckPending;

    use super::*;

    #[test]
    fn a_subject_is_compared_only_with_those_that_it_may_overlap() {
        let comparisons = |streams: usize| {
            let other = |number| StreamConfig {
                name: format!("S{number}"),
                subjects: vec![format!("a.{number}.*"), format!("b.{number}")],
                ..StreamConfig::default()
            };
            let (others, count) = (Vec::from_iter((0..streams).map(other)), std::cell::Cell::new(0));
            let (taken, overlaps) = (TakenSubjects::of(&others), |own: &[u8], theirs: &[u8]| {
                count.update(|count| count + 1);
                subject::overlaps(own, theirs)
            });
            let found = ["a.7.x", "*.8", "a.7", "c.>"].map(|own| taken.stream_of(own.as_bytes(), overlaps));
            assert_eq!(found, [Some("S7"), Some("S8"), None, None]);
            count.get()
        };
        assert_eq!(comparisons(10), comparisons(100));
    }

    fn stream(created: i128, last_seq: u64, is_staged: bool) -> Snapshot {
        let mut snapshot = Snapshot::default();
        (snapshot.info.created, snapshot.info.state.last_seq) = (Time::from_unix_nanos(created), last_seq);
        snapshot.info.config.metadata.extend(is_staged.then(|| (STAGED.to_owned(), String::new())));
        snapshot
    }

    #[test]
    fn only_a_staged_copy_is_ever_replaced() {
        let source = stream(1, 10, false);
        assert!(step(&source, Some(&stream(1, 11, true)), false).unwrap_err().contains("--prune"));
        let step = |source: &Snapshot, copy: Snapshot| step(source, Some(&copy), true);
        assert_eq!(step(&source, stream(1, 10, true)), Ok(Step::Resume));
        assert!(step(&stream(1, 10, true), source.clone()).unwrap_err().contains("swapped"));
        assert_eq!(step(&source, stream(1, 11, true)), Ok(Step::Recreate));
        assert_eq!(step(&source, stream(2, 3, true)), Ok(Step::Recreate));
        assert!(step(&source, stream(2, 3, false)).unwrap_err().contains("another stream"));
        assert!(step(&source, stream(1, 10, false)).unwrap_err().contains("in use again"));
        assert_eq!(step(&Snapshot { is_fenced: true, ..source }, stream(1, 12, false)), Ok(Step::Done));
    }

    #[test]
    fn a_reset_source_that_has_overtaken_its_copy_is_refused() {
        let holding = |(first_seq, first_ts), (last_seq, last_ts), is_staged| {
            let mut snapshot = stream(1, last_seq, is_staged);
            let [first_ts, last_ts] = [first_ts, last_ts].map(Time::from_unix_nanos);
            let messages = last_seq + 1 - first_seq;
            snapshot.info.state =
                StreamState { messages, first_seq, first_ts, last_seq, last_ts, ..StreamState::default() };
            snapshot
        };
        let copy = holding((3, 103), (10, 110), true);
        let step = |first| step(&holding(first, (20, 220), false), Some(&copy), false);
        for first in [(3, 103), (7, 107), (10, 110), (11, 211)] {
            assert_eq!(step(first), Ok(Step::Resume), "{first:?}");
        }
        for first in [(1, 201), (3, 203), (10, 210)] {
            assert!(step(first).unwrap_err().contains("--prune"), "{first:?}");
        }
        let is_reset = |source: Snapshot| is_reset(&source.info.state, &copy.info.state);
        assert!(is_reset(holding((5, 0), (4, 204), false)), "a drained work queue");
        assert!(!is_reset(holding((3, 103), (9, 109), false)), "a leader that lags");
    }

    #[test]
    fn a_consumer_resumes_before_its_first_pending_message() {
        let mut info = stream(1, 10, false).info;
        let mut consumer =
            ConsumerInfo { config: Some(ConsumerConfig::default()), ..ConsumerInfo::default() };
        (consumer.delivered.stream_seq, consumer.ack_floor.stream_seq) = (8, 3);
        assert_eq!(position(&consumer, &info), 8);
        consumer.subjects_ack_pending =
            Some(SubjectsAckPending { held_back: 1, ..SubjectsAckPending::default() });
        assert_eq!(position(&consumer, &info), 3);
        (consumer.subjects_ack_pending, consumer.num_ack_pending) = (None, 1);
        assert_eq!(position(&consumer, &info), 3);
        info.state.first_seq = 6;
        assert_eq!(position(&consumer, &info), 5);
        consumer.config = Some(ConsumerConfig { opt_start_seq: 20, ..ConsumerConfig::default() });
        assert_eq!(position(&consumer, &info), 19);
    }

    #[test]
    fn a_tier_limits_one_replica() {
        let mut account = AccountStats::default();
        let tier = account.tiers.entry(tier_name(3)).or_default();
        (tier.storage, tier.limits) = (30, Limits { max_storage: 100, ..Limits::UNLIMITED });
        let exceeded = |bytes| {
            exceeded_limits(&[(StreamConfig { num_replicas: 3, ..StreamConfig::default() }, bytes)], &account)
        };
        assert!(exceeded(90).is_empty());
        assert_eq!(exceeded(91), ["the target's account needs a max_storage of 101, but has 100"]);
    }

    #[test]
    fn account_limits_count_replicas_and_existing_data() {
        let limits = Limits { max_storage: 100, max_streams: 2, ..Limits::UNLIMITED };
        let account = AccountStats { storage: 10, streams: 1, limits, ..AccountStats::default() };
        let config = StreamConfig { num_replicas: 3, ..StreamConfig::default() };
        assert!(exceeded_limits(&[(config.clone(), 30)], &account).is_empty());
        assert_eq!(
            exceeded_limits(&[(config.clone(), 30), (config, 1)], &account),
            [
                "the target's account needs a max_storage of 103, but has 100",
                "the target's account needs a max_streams of 3, but has 2"
            ]
        );
    }
}
