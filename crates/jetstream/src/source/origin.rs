//! Requests to the origin, and the names of the consumers that they create.

use std::collections::{BTreeMap, BTreeSet};

use api::Time;
use api::duration::Nanos;
use api::jetstream::consumer::{AckPolicy, ConsumerConfig, DeliverPolicy};
use api::jetstream::metadata::SOURCE_NAMES;
use api::jetstream::request::CreateConsumerRequest;
use api::jetstream::stream::{StreamConfig, StreamSource};
use bytes::Bytes;
use codec::header::Builder;

use super::hash;
use super::message::Kind;
use super::receipt::Receipt;
use crate::effect::Send;
use crate::facts::StreamFacts;
use crate::outside::Outside;

const API: &str = "$JS.API";
const API_LEVEL: &[u8] = b"Nats-Required-Api-Level";
/// The API level of a request for a durable consumer, and of one that expects an identity.
const API_LEVEL_SOURCING: &[u8] = b"4";
const API_LEVEL_IDENTITY: &[u8] = b"5";
/// An API level that no server has.
const API_LEVEL_REFUSED: &[u8] = b"1000000";
/// The header with the identity of the origin, in requests and responses.
pub(crate) const IDENTITY: &[u8] = b"Nats-Stream-Identity";
/// Marks a probe. Myelin answers such a request without executing, counting or auditing it.
pub const PROBE_HEADER: &[u8] = b"Nats-Source-Probe";
const HEARTBEAT: Nanos = Nanos(1_000_000_000);
/// The origin deletes the consumer after this long without a subscriber.
const INACTIVE_THRESHOLD: Nanos = Nanos(10_000_000_000);
/// The value that nats-server sends. It has no effect without acknowledgements.
const ACK_WAIT: Nanos = Nanos(22 * 3_600_000_000_000);

/// The features that a request needs. A source steps down through them until the origin accepts one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    /// Stream identities, which reveal a recreated origin.
    Identity,
    /// Durable consumers on interest and work queue origins.
    Sourcing,
    /// Neither.
    Plain,
}

/// Where a consumer starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    First,
    Sequence(u64),
    Time(Time),
}

/// A request that creates a consumer, or resets the configured one.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConsumerRequest<'a> {
    pub(super) facts: &'a StreamFacts,
    pub(super) kind: Kind,
    pub(super) source: &'a StreamSource,
    pub(super) level: Level,
    pub(super) start: Start,
    /// The last known identity of the origin; empty if there is none.
    pub(super) identity: &'a str,
    pub(super) receipt: Option<&'a Receipt>,
    /// Random suffixes for the deliver subject, and for the name if the origin does not add one.
    pub(super) unique: (&'a str, &'a str),
}

/// The name of a source that is unique in its stream. Stored headers contain it.
pub fn index_name(source: &StreamSource) -> String {
    let mut name = source.name.clone();
    if let Some(external) = &source.external {
        name.push(':');
        name.push_str(&hash::short(&external.api));
    }
    if let Some(consumer) = &source.consumer {
        name.push_str(":C=");
        name.push_str(&hash::short(&consumer.name));
    }
    let or_all = |subject: &str| if subject.is_empty() { ">".to_owned() } else { subject.to_owned() };
    if source.subject_transforms.is_empty() {
        return format!("{name} {} >", or_all(&source.filter_subject));
    }
    let transforms = &source.subject_transforms;
    let filters: Vec<String> = transforms.iter().map(|pair| or_all(&pair.source)).collect();
    let destinations: Vec<String> = transforms.iter().map(|pair| or_all(&pair.destination)).collect();
    format!("{name} {} {}", filters.join("\u{c}"), destinations.join("\u{c}"))
}

/// The name of a source's consumer. An origin with limits retention adds a random suffix.
pub(crate) fn consumer_name(facts: &StreamFacts, kind: Kind, source: &StreamSource) -> String {
    name_for(&facts.config, (facts.account(), facts.domain()), kind, source)
}

/// The mirror and sources of a stream, each with the name of its consumer.
pub fn consumer_names<'a>(
    config: &'a StreamConfig,
    account: &'a str,
    domain: Option<&'a str>,
) -> impl Iterator<Item = (&'a StreamSource, String)> {
    let mirror = config.mirror.iter().map(|mirror| (Kind::Mirror, mirror));
    let all = mirror.chain(config.sources.iter().map(|source| (Kind::Source, source)));
    all.map(move |(kind, source)| (source, name_for(config, (account, domain), kind, source)))
}

fn name_for(
    config: &StreamConfig,
    (account, domain): (&str, Option<&str>),
    kind: Kind,
    source: &StreamSource,
) -> String {
    let mut id = format!("{} {account}", config.name);
    if let Some(domain) = domain {
        id.push(' ');
        id.push_str(domain);
    }
    let id = hash::short(&id);
    if kind == Kind::Mirror {
        return format!("JS_MIRROR_{id}");
    }
    let id = if has_long_name(config, source) { format!("{id} {}", index_name(source)) } else { id };
    format!("JS_SRC_{}", hash::short(&id))
}

/// Whether the name of a source's consumer covers its index name. As on nats-server, it does if the stream has another
/// source of the same name. [`SOURCE_NAMES`] lists the exceptions.
fn has_long_name(config: &StreamConfig, source: &StreamSource) -> bool {
    let has_namesake = config.sources.iter().filter(|other| other.name == source.name).nth(1).is_some();
    let is_exception = config.metadata.get(SOURCE_NAMES).is_some_and(|exceptions| {
        let own = hash::short(&index_name(source));
        exceptions.split(' ').any(|other| other == own)
    });
    has_namesake != is_exception
}

/// Changes the metadata of an update so that the sources which stay keep their consumers. An origin may be holding
/// messages for those.
pub fn keep_consumer_names(old: &StreamConfig, new: &mut StreamConfig) {
    new.metadata.remove(SOURCE_NAMES);
    let earlier = BTreeSet::from_iter(old.sources.iter().map(index_name));
    let renamed = new.sources.iter().filter(|own| has_long_name(old, own) != has_long_name(new, own));
    let staying = renamed.map(index_name).filter(|index| earlier.contains(index));
    let exceptions = Vec::from_iter(staying.map(|index| hash::short(&index)));
    if !exceptions.is_empty() {
        new.metadata.insert(SOURCE_NAMES.to_owned(), exceptions.join(" "));
    }
}

/// Subject of the request that deletes a consumer. `None` if the source has a configured one.
pub fn delete_subject(source: &StreamSource, name: &str) -> Option<Bytes> {
    source.consumer.is_none().then(|| api_subject(source, &format!("CONSUMER.DELETE.{}.{name}", source.name)))
}

/// The subject of the request for a consumer, if no link leads to it. A link that goes down takes its queue with it.
pub(super) fn unreachable_subject(
    facts: &StreamFacts,
    outside: &dyn Outside,
    kind: Kind,
    source: &StreamSource,
) -> Option<Bytes> {
    source.external.as_ref()?;
    Some(request_subject(source, &consumer_name(facts, kind, source)))
        .filter(|subject| !outside.has_interest(subject))
}

/// A request without effect that the origin's leader answers. For an external origin it uses the subject of the
/// request for a consumer, because exports and permissions may allow no other.
pub(super) fn probe(facts: &StreamFacts, kind: Kind, source: &StreamSource, reply: Bytes) -> Send {
    let name = consumer_name(facts, kind, source);
    let subject = request_subject(source, &name);
    let mut probe = Send { subject, reply: Some(reply), headers: Bytes::new(), payload: Bytes::new() };
    let mut headers = Builder::new(64);
    headers.line(PROBE_HEADER, b"1");
    match (&source.consumer, &source.external) {
        // Every server refuses a direct consumer without a deliver subject.
        (None, _) => {
            let filter_subject = single_filter(source).to_owned();
            let config = ConsumerConfig { name, filter_subject, direct: true, ..ConsumerConfig::default() };
            probe.payload = create_body(source, config);
        }
        (Some(consumer), None) => {
            probe.subject = api_subject(source, &format!("CONSUMER.INFO.{}.{}", source.name, consumer.name));
        }
        // Every server that can reset a consumer also checks this header.
        (Some(_), Some(_)) => {
            headers.line(API_LEVEL, API_LEVEL_REFUSED);
        }
    }
    probe.headers = headers.finish().into();
    probe
}

/// Whether the reader would continue after its own last sequence in a recreated stream. A source expects an
/// identity, and starts again if that has changed. A configured consumer has its own position.
pub(crate) fn keeps_position(request_headers: &[u8]) -> bool {
    let find = |name| codec::header::find(request_headers, name);
    find(IDENTITY).is_none() || find(API_LEVEL) == Some(API_LEVEL_SOURCING)
}

/// Subject of the request that creates the consumer of this name, or resets the configured one.
fn request_subject(source: &StreamSource, name: &str) -> Bytes {
    let stream = &source.name;
    let rest = match (&source.consumer, single_filter(source)) {
        (Some(consumer), _) => format!("CONSUMER.RESET.{stream}.{}", consumer.name),
        (None, "") => format!("CONSUMER.CREATE.{stream}"),
        (None, filter) => format!("CONSUMER.CREATE.{stream}.{name}.{filter}"),
    };
    api_subject(source, &rest)
}

fn api_subject(source: &StreamSource, rest: &str) -> Bytes {
    let prefix = source.external.as_ref().map_or(API, |external| external.api.as_str());
    format!("{prefix}.{rest}").replace("..", ".").into()
}

/// The source's filter; empty if it has none or several.
fn single_filter(source: &StreamSource) -> &str {
    match source.subject_transforms.as_slice() {
        [] => &source.filter_subject,
        [one] => &one.source,
        _ => "",
    }
}

fn create_body(source: &StreamSource, config: ConsumerConfig) -> Bytes {
    let stream_name = source.name.clone();
    let request = CreateConsumerRequest { stream_name, config, ..CreateConsumerRequest::default() };
    let Ok(body) = serde_json::to_vec(&request) else { unreachable!("plain data has a JSON form") };
    body.into()
}

impl ConsumerRequest<'_> {
    pub(super) fn deliver_subject(&self) -> String {
        if let Some(consumer) = &self.source.consumer {
            return consumer.deliver_subject.clone();
        }
        let letter = if self.kind == Kind::Mirror { 'M' } else { 'S' };
        let external = self.source.external.as_ref().filter(|external| !external.deliver.is_empty());
        let prefix = external.map_or("$JS", |external| external.deliver.as_str());
        format!("{prefix}.{letter}.{}", self.unique.0).replace("..", ".")
    }

    pub(super) fn message(&self, reply: Bytes) -> Send {
        let config = self.config();
        let subject = request_subject(self.source, &config.name);
        let is_reset = self.source.consumer.is_some();
        let payload = if is_reset { Bytes::new() } else { create_body(self.source, config) };
        Send { subject, reply: Some(reply), headers: self.headers(), payload }
    }

    fn headers(&self) -> Bytes {
        if self.level == Level::Plain {
            return Bytes::new();
        }
        let mut built = Builder::new(96);
        if self.level == Level::Identity {
            built.line(API_LEVEL, API_LEVEL_IDENTITY).line(IDENTITY, self.identity.as_bytes());
        } else if self.kind == Kind::Source || self.source.consumer.is_none() {
            built.line(API_LEVEL, API_LEVEL_SOURCING);
        }
        if self.kind == Kind::Mirror {
            // The response to a reset, and any response of nats-server, has the identity only on request.
            built.line(IDENTITY, b"");
        }
        self.receipt.into_iter().for_each(|receipt| receipt.write(&mut built));
        built.finish().into()
    }

    fn config(&self) -> ConsumerConfig {
        let facts = self.facts;
        let mut name = consumer_name(facts, self.kind, self.source);
        if self.level == Level::Plain {
            name = format!("{name}_{}", self.unique.1);
        }
        let prefix = if self.kind == Kind::Mirror { "_nats.mirror" } else { "_nats.src" };
        let mut metadata = BTreeMap::from([
            (format!("{prefix}.stream"), facts.name().to_owned()),
            (format!("{prefix}.acc"), facts.account().to_owned()),
        ]);
        if let Some(domain) = facts.domain() {
            metadata.insert(format!("{prefix}.domain"), domain.to_owned());
        }
        let mut config = ConsumerConfig {
            name,
            filter_subject: single_filter(self.source).to_owned(),
            deliver_subject: self.deliver_subject(),
            deliver_policy: DeliverPolicy::All,
            ack_policy: AckPolicy::None,
            ack_wait: ACK_WAIT,
            max_deliver: 1,
            idle_heartbeat: HEARTBEAT,
            flow_control: true,
            direct: true,
            sourcing: self.level != Level::Plain,
            inactive_threshold: INACTIVE_THRESHOLD,
            metadata,
            ..ConsumerConfig::default()
        };
        match self.start {
            Start::First => {}
            Start::Sequence(sequence) => {
                config.deliver_policy = DeliverPolicy::ByStartSequence;
                config.opt_start_seq = sequence;
            }
            Start::Time(time) => {
                config.deliver_policy = DeliverPolicy::ByStartTime;
                config.opt_start_time = Some(time);
            }
        }
        if let transforms @ [_, _, ..] = self.source.subject_transforms.as_slice() {
            config.filter_subjects = transforms.iter().map(|pair| pair.source.clone()).collect();
        }
        config
    }
}
