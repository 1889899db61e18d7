//! The traits that let one reconciler handle Streams, Consumers, KeyValues and ObjectStores.

use std::collections::BTreeMap;
use std::fmt;

use api::jetstream::cluster::ClusterInfo;
use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::health::{self, Severity};
use api::jetstream::metadata::RESTORE_ID;
use api::jetstream::stream::StreamInfo;
use crd::conditions;
use crd::conditions::ConditionType;
use crd::conditions::Reason;
use crd::jetstream::options::AssetOptions;
use crd::jetstream::status::{
    BucketState, ConsumerState, ConsumerStatus, EffectiveConfig, LIST_MAX, Peer, RETAINED_MAX, Replication,
    Report, Retained, SourceState, StreamState, StreamStatus,
};
use crd::jetstream::{Consumer, KeyValue, ObjectStore, Stream, finalizer};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::desired::{self, Desired, SpecProblem, is_token};
use crate::connection::jetstream::Js;
use crate::connection::problem::Problem;
use crate::kubernetes::writer::Object;
use crate::status_value::{count, subjects_column, whole_seconds};

/// What was found on the server.
#[derive(Clone, Debug)]
pub enum Found {
    /// A stream.
    Stream(Box<StreamInfo>),
    /// A consumer.
    Consumer(Box<ConsumerInfo>),
}

impl Found {
    /// Its metadata.
    #[must_use]
    pub fn metadata(&self) -> Option<&BTreeMap<String, String>> {
        match self {
            Self::Stream(info) => Some(&info.config.metadata),
            Self::Consumer(info) => info.config.as_ref().map(|config| &config.metadata),
        }
    }

    /// The worst of its own problems that needs attention. Only Myelin reports them.
    pub(super) fn worst_problem(&self) -> Option<&health::Problem> {
        let needs_attention = |own: &&health::Problem| own.severity != Severity::Info;
        match self {
            Self::Stream(info) => info
                .health
                .as_ref()?
                .problems
                .iter()
                .filter(needs_attention)
                .find(|own| own.consumer.is_empty()),
            Self::Consumer(info) => info.health.as_ref()?.problems.iter().find(needs_attention),
        }
    }

    /// Its values of the settings that a spec can omit.
    pub(super) fn config(&self) -> EffectiveConfig {
        match self {
            Self::Stream(info) => desired::omitted::of_stream(&info.config),
            Self::Consumer(info) => {
                info.config.as_ref().map(desired::omitted::of_consumer).unwrap_or_default()
            }
        }
    }

    pub(super) fn created(&self) -> api::Time {
        match self {
            Self::Stream(info) => info.created,
            Self::Consumer(info) => info.created,
        }
    }

    /// Whether a stream has no messages, or a consumer has none left to process.
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Stream(info) => info.state.messages == 0,
            Self::Consumer(info) => info.num_pending == 0 && info.num_ack_pending == 0,
        }
    }

    /// Without clustering, a server names a leader only in some responses. Sets the leader to the `answering` server in
    /// all of them, so the status is stable.
    pub fn settle_leader(&mut self, answering: Option<&str>) {
        let cluster = match self {
            Self::Stream(info) => &mut info.cluster,
            Self::Consumer(info) => &mut info.cluster,
        };
        if cluster.as_ref().is_none_or(|cluster| cluster.name.is_empty()) {
            *cluster =
                answering.map(|name| ClusterInfo { leader: name.to_owned(), ..ClusterInfo::default() });
        }
    }
}

/// Names on the server.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Target {
    /// The stream, or the consumer's stream.
    pub stream: String,
    /// The consumer.
    pub consumer: Option<String>,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.consumer {
            None => write!(f, "stream `{}`", self.stream),
            Some(name) => write!(f, "consumer `{name}` of stream `{}`", self.stream),
        }
    }
}

impl Target {
    /// A stream, or a consumer of it.
    #[must_use]
    pub fn new(stream: &str, consumer: Option<&str>) -> Self {
        Self { stream: stream.to_owned(), consumer: consumer.map(str::to_owned) }
    }

    /// Reads the stream or consumer from the server; `None` if it or its stream does not exist.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn fetch(&self, js: &Js<'_>) -> Result<Option<Found>, Problem> {
        Ok(match &self.consumer {
            None => js.stream_with_health(&self.stream).await?.map(|info| Found::Stream(Box::new(info))),
            Some(name) => js.consumer(&self.stream, name).await?.map(|info| Found::Consumer(Box::new(info))),
        })
    }

    /// Checks a stream that may be deleted only because it has no messages. Its info does not count the replayed dead
    /// letters that its consumers hold.
    ///
    /// # Errors
    /// If there are any, or the request fails.
    pub async fn confirm_empty(&self, js: &Js<'_>) -> Result<(), Problem> {
        if self.consumer.is_some() {
            return Ok(());
        }
        let (stream, info) = (&self.stream, js.stream_with_health(&self.stream).await?);
        let jobs = info.and_then(|info| info.health).map_or(0, |health| health.replaying);
        if jobs == 0 {
            return Ok(());
        }
        let text = format!(
            "stream `{stream}` is not empty: it has {jobs} replayed jobs; let its workers finish them"
        );
        Err(Problem::transient(Reason::Protected, text))
    }

    /// The target, if both names are valid subject tokens.
    fn checked(stream: String, consumer: Option<String>) -> Option<Self> {
        let valid = is_token(&stream) && consumer.as_deref().is_none_or(is_token);
        valid.then_some(Self { stream, consumer })
    }
}

/// A status of one of the kinds.
pub trait Status: Clone + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync {
    /// The common fields.
    fn report(&self) -> &Report;
    /// The common fields, mutably.
    fn report_mut(&mut self) -> &mut Report;
    /// Whether the stream or consumer has been seen on the server.
    fn existed(&self) -> bool;
    /// Forgets that it existed, before the operator itself deletes it.
    fn forget(&mut self);
    /// The last known counters of a stream.
    fn stream_state(&self) -> Option<&StreamState> {
        None
    }
    /// Whether the resource was ever applied or Ready, under this controller or another.
    fn managed(&self) -> bool {
        let report = self.report();
        let ready = conditions::find(&report.conditions, ConditionType::Ready);
        !report.last_applied_hash.is_empty() || ready.is_some_and(|ready| ready.status == "True")
    }
    /// The name of the Raft leader.
    fn leader(&self) -> Option<&str>;
    /// Updates the status from the server's info.
    fn observe(&mut self, target: &Target, found: Option<&Found>);
    /// The number of consumers, whose changes advisories announce.
    fn consumers(&self) -> Option<i64> {
        None
    }
    /// The sequence at which a recreated consumer resumes.
    fn resume_at(&self) -> Option<u64> {
        None
    }
    /// Sets that sequence.
    fn set_resume_at(&mut self, _: Option<u64>) {}
    /// The last known values of the settings that a spec can omit. They outlast the stream or consumer, so that it is
    /// created again with them.
    fn config(&self) -> EffectiveConfig;
    /// Sets those values.
    fn set_config(&mut self, config: EffectiveConfig);
    /// The consumers of a stream whose resources were deleted.
    fn retained(&self) -> &[Retained] {
        &[]
    }
    /// Sets those consumers.
    fn set_retained(&mut self, _: Vec<Retained>) {}
}

/// An object of one of the kinds.
pub trait Asset: Object + 'static {
    /// Name of the kind.
    const KIND: &'static str;
    /// Its finalizer.
    const FINALIZER: &'static str;
    /// Its status.
    type Status: Status;

    /// The connection settings and policies.
    fn options(&self) -> &AssetOptions;
    /// Whether the spec has `replicas`.
    fn has_replicas(&self) -> bool;
    /// The desired configuration, with the `present` values of the settings that the spec omits.
    ///
    /// # Errors
    /// If the spec is invalid.
    fn desired(&self, present: EffectiveConfig) -> Result<Desired, SpecProblem>;
    /// The names on the server; `None` if they are invalid.
    fn target(&self) -> Option<Target>;
    /// Its status.
    fn status(&self) -> Option<&Self::Status>;
}

macro_rules! asset {
    ($kind:ident, $name:literal, $finalizer:expr, $status:ty, $desired:expr, $target:expr) => {
        impl Asset for $kind {
            const KIND: &'static str = $name;
            const FINALIZER: &'static str = $finalizer;
            type Status = $status;

            fn options(&self) -> &AssetOptions {
                &self.spec.options
            }

            fn has_replicas(&self) -> bool {
                self.spec.replicas.is_some()
            }

            fn desired(&self, present: EffectiveConfig) -> Result<Desired, SpecProblem> {
                $desired(&self.spec, present)
            }

            fn target(&self) -> Option<Target> {
                $target(&self.spec)
            }

            fn status(&self) -> Option<&Self::Status> {
                self.status.as_ref()
            }
        }
    };
}

asset!(
    Stream,
    "Stream",
    finalizer::STREAM,
    StreamStatus,
    |spec, present| desired::stream(spec, present).map(|config| Desired::Stream(Box::new(config))),
    |spec: &crd::jetstream::StreamSpec| Target::checked(spec.name.clone(), None)
);
asset!(
    KeyValue,
    "KeyValue",
    finalizer::KEY_VALUE,
    StreamStatus,
    |spec, present| desired::key_value(spec, present).map(|config| Desired::Stream(Box::new(config))),
    |spec: &crd::jetstream::KeyValueSpec| Target::checked(format!("KV_{}", spec.bucket), None)
);
asset!(
    ObjectStore,
    "ObjectStore",
    finalizer::OBJECT_STORE,
    StreamStatus,
    |spec, present| desired::object_store(spec, present).map(|config| Desired::Stream(Box::new(config))),
    |spec: &crd::jetstream::ObjectStoreSpec| Target::checked(format!("OBJ_{}", spec.bucket), None)
);
asset!(
    Consumer,
    "Consumer",
    finalizer::CONSUMER,
    ConsumerStatus,
    |spec, present| desired::consumer(spec, present).map(|consumer| Desired::Consumer(Box::new(consumer))),
    |spec: &crd::jetstream::ConsumerSpec| Target::checked(
        spec.stream_name.clone(),
        Some(spec.consumer_name().to_owned())
    )
);

/// Formats a time. The zero time, as of an empty stream, gives an empty string.
fn time_text(time: api::Time) -> String {
    if time.is_zero() { String::new() } else { time.to_string() }
}

/// Shortens a server's text and removes control characters.
fn text(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(256).collect()
}

fn replication(cluster: &ClusterInfo) -> Replication {
    Replication {
        leader: text(&cluster.leader),
        peers: cluster
            .replicas
            .iter()
            .take(LIST_MAX)
            .map(|peer| Peer {
                name: text(&peer.name),
                current: peer.current,
                offline: peer.offline,
                lag: count(peer.lag),
            })
            .collect(),
    }
}

/// A source counts as active if it was heard from recently.
fn source(info: &api::jetstream::stream::StreamSourceInfo) -> SourceState {
    const LATELY: i64 = 60_000_000_000;
    SourceState {
        name: text(&info.name),
        lag: count(info.lag),
        active: (0..LATELY).contains(&info.active.0),
        error: info.error.as_ref().map(|error| text(&error.description)).unwrap_or_default(),
    }
}

impl Status for StreamStatus {
    fn report(&self) -> &Report {
        &self.report
    }

    fn report_mut(&mut self) -> &mut Report {
        &mut self.report
    }

    fn leader(&self) -> Option<&str> {
        self.cluster.as_ref().map(|cluster| cluster.leader.as_str())
    }

    fn existed(&self) -> bool {
        self.created.is_some()
    }

    fn forget(&mut self) {
        (self.created, self.state) = (None, None);
    }

    fn stream_state(&self) -> Option<&StreamState> {
        self.state.as_ref()
    }

    fn consumers(&self) -> Option<i64> {
        self.state.as_ref().map(|state| state.consumers)
    }

    fn config(&self) -> EffectiveConfig {
        self.config.unwrap_or_default()
    }

    fn set_config(&mut self, config: EffectiveConfig) {
        self.config = Some(config).filter(|it| *it != EffectiveConfig::default());
    }

    fn retained(&self) -> &[Retained] {
        &self.retained
    }

    fn set_retained(&mut self, mut retained: Vec<Retained>) {
        retained.truncate(RETAINED_MAX);
        self.retained = retained;
    }

    fn observe(&mut self, target: &Target, found: Option<&Found>) {
        self.stream_name.clone_from(&target.stream);
        let Some(Found::Stream(info)) = found else {
            *self = Self {
                report: self.report.clone(),
                stream_name: self.stream_name.clone(),
                created: self.created.clone(),
                config: self.config,
                ..Self::default()
            };
            return;
        };
        let (config, state) = (&info.config, &info.state);
        self.created = whole_seconds(info.created);
        self.config = found.map(Found::config);
        self.subjects = subjects_column(&config.subjects);
        self.state = Some(StreamState {
            messages: count(state.messages),
            bytes: count(state.bytes),
            first_seq: count(state.first_seq),
            last_seq: count(state.last_seq),
            first_time: time_text(state.first_ts),
            last_time: time_text(state.last_ts),
            subjects: state.num_subjects,
            consumers: state.consumer_count,
            deleted: state.num_deleted,
            lost: state.lost.as_ref().map_or(0, |lost| count(lost.msgs.len() as u64)),
            restore_id: config.metadata.get(RESTORE_ID).cloned().unwrap_or_default(),
        });
        self.cluster = info.cluster.as_ref().map(replication);
        self.mirror = info.mirror.as_ref().map(source);
        self.sources = info.sources.iter().take(LIST_MAX).map(source).collect();
        let is_bucket = target.stream.starts_with("KV_") || target.stream.starts_with("OBJ_");
        self.bucket = is_bucket.then(|| BucketState {
            values: count(state.messages),
            bytes: count(state.bytes),
            history: config.max_msgs_per_subject.max(0),
            ttl: if config.max_age.is_zero() { String::new() } else { config.max_age.to_string() },
        });
    }
}

impl Status for ConsumerStatus {
    fn report(&self) -> &Report {
        &self.report
    }

    fn report_mut(&mut self) -> &mut Report {
        &mut self.report
    }

    fn leader(&self) -> Option<&str> {
        self.cluster.as_ref().map(|cluster| cluster.leader.as_str())
    }

    fn existed(&self) -> bool {
        self.created.is_some()
    }

    fn forget(&mut self) {
        self.created = None;
    }

    fn observe(&mut self, target: &Target, found: Option<&Found>) {
        self.stream_name.clone_from(&target.stream);
        self.consumer_name = target.consumer.clone().unwrap_or_default();
        let Some(Found::Consumer(info)) = found else {
            self.state = None;
            self.cluster = None;
            return;
        };
        self.created = whole_seconds(info.created);
        self.config = found.map(Found::config);
        let worst = found.and_then(Found::worst_problem);
        self.state = Some(ConsumerState {
            problem: worst.map(|problem| problem.kind.as_str().to_owned()).unwrap_or_default(),
            problem_detail: worst.map(|problem| text(&problem.detail)).unwrap_or_default(),
            pending: count(info.num_pending),
            ack_pending: info.num_ack_pending,
            redelivered: info.num_redelivered,
            waiting: info.num_waiting,
            delivered: count(info.delivered.stream_seq),
            ack_floor: count(info.ack_floor.stream_seq),
            paused: info.paused,
            push_bound: info.push_bound,
            pinned_client: info
                .priority_groups
                .first()
                .map(|group| text(&group.pinned_client_id))
                .unwrap_or_default(),
        });
        self.cluster = info.cluster.as_ref().map(replication);
    }

    fn resume_at(&self) -> Option<u64> {
        self.resume_at.and_then(|sequence| u64::try_from(sequence).ok())
    }

    fn set_resume_at(&mut self, sequence: Option<u64>) {
        self.resume_at = sequence.map(count);
    }

    fn config(&self) -> EffectiveConfig {
        self.config.unwrap_or_default()
    }

    fn set_config(&mut self, config: EffectiveConfig) {
        self.config = Some(config).filter(|it| *it != EffectiveConfig::default());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Whether a status is unchanged after a round trip and the same observation.
    fn rests<S: Status + fmt::Debug>(target: &Target, found: &Found) {
        let mut first = S::default();
        first.observe(target, Some(found));
        assert!(first.existed());
        let mut again: S = serde_json::from_str(&serde_json::to_string(&first).unwrap()).unwrap();
        again.observe(target, Some(found));
        let written: S = serde_json::from_str(&serde_json::to_string(&first).unwrap()).unwrap();
        assert_eq!(again, written);
    }

    #[test]
    fn what_does_not_change_on_the_server_does_not_change_in_a_status() {
        let created = "2024-01-02T03:04:05.123456789Z";
        let cluster = json!({ "name": "n", "leader": "a", "replicas": [{ "name": "b", "current": true, "active": 12_345 }] });
        let info = json!({
            "config": { "name": "KV_s", "max_age": 1_500_000_000_u64, "retention": "limits", "storage": "file" },
            "created": created, "ts": "2024-01-02T03:04:06.987654321Z", "cluster": cluster,
            "state": {
                "messages": 2, "bytes": 99, "first_seq": 1, "first_ts": created, "last_seq": 2, "last_ts": created,
                "consumer_count": 1,
            },
            "mirror": { "name": "m", "lag": 0, "active": 123_456_789 },
        });
        let target = Target { stream: "KV_s".to_owned(), consumer: None };
        rests::<StreamStatus>(&target, &Found::Stream(Box::new(serde_json::from_value(info).unwrap())));
        let info = json!({
            "stream_name": "KV_s", "name": "c", "created": created, "ts": created, "cluster": cluster,
            "config": { "durable_name": "c", "ack_policy": "explicit", "deliver_policy": "all", "replay_policy": "instant" },
            "delivered": { "consumer_seq": 1, "stream_seq": 1, "last_active": created },
            "ack_floor": { "consumer_seq": 1, "stream_seq": 1, "last_active": created },
            "num_ack_pending": 0, "num_redelivered": 0, "num_waiting": 1, "num_pending": 1,
        });
        let target = Target { consumer: Some("c".to_owned()), ..target };
        rests::<ConsumerStatus>(&target, &Found::Consumer(Box::new(serde_json::from_value(info).unwrap())));
    }

    #[test]
    fn a_server_that_is_not_clustered_leads_whatever_it_says() {
        let shown = |cluster: serde_json::Value, answering| {
            let cluster: Option<ClusterInfo> = serde_json::from_value(cluster).unwrap();
            let stream = StreamInfo { cluster: cluster.clone(), ..StreamInfo::default() };
            let consumer = ConsumerInfo { cluster, ..ConsumerInfo::default() };
            let all = [Found::Stream(Box::new(stream)), Found::Consumer(Box::new(consumer))];
            all.map(|mut found| {
                found.settle_leader(answering);
                let (mut stream, mut consumer) = (StreamStatus::default(), ConsumerStatus::default());
                let target = Target::new("S", None);
                stream.observe(&target, Some(&found));
                consumer.observe(&target, Some(&found));
                stream.cluster.or(consumer.cluster).map(|cluster| cluster.leader)
            })
        };
        let both = |leader: &str| [Some(leader.to_owned()), Some(leader.to_owned())];
        for said in [json!({ "leader": "a" }), json!(null)] {
            assert_eq!(shown(said.clone(), Some("a")), both("a"));
            assert_eq!(shown(said, None), [None, None]);
        }
        assert_eq!(shown(json!({ "name": "n", "leader": "b" }), Some("a")), both("b"));
        assert_eq!(shown(json!({ "name": "n" }), Some("a")), both(""));
    }

    #[test]
    fn times_of_before_1970_are_cut_to_the_second_in_which_they_are() {
        let at = |nanos| whole_seconds(api::Time::from_unix_nanos(nanos)).unwrap().0.as_second();
        assert_eq!((at(-1), at(0), at(1_999_999_999)), (-1, 0, 1));
    }
}
