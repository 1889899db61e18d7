//! The receiving ends of JetStream's subscriptions. They run on the publisher's thread and only queue input.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::jetstream::consumer::{AckPolicy, ConsumerConfig};
use bytes::Bytes;
use jetstream::consumer::AckSubject;
use jetstream::stream::Publish;
use multiraft::GroupId;
use protocol::peer::server_reply;

use crate::base::host::{Handler, Outgoing, Preview, PreviewReply, Subscription};
use crate::base::message::{Ack, Inbound, Message};
use crate::catalogue::Asset;
use crate::directory::{AccountEntry, StreamEntry};
use crate::peer::cluster::ClusterView;
use crate::peer::request::{ApiRequest, Itinerary};
use crate::runtime::input::{ClientInput, ShardInput};
use crate::runtime::shards::Shards;
use crate::runtime::shared::Shared;

const API: &str = "$JS.API.";
const NEXT: &[u8] = b"CONSUMER.MSG.NEXT.";
const DIRECT: &[u8] = b"DIRECT.GET.";
/// The endpoints that exist under a domain's prefix.
const ROOTS: [&[u8]; 9] = [
    b"INFO",
    b"PROBLEMS",
    b"BACKUP.",
    b"STREAM.",
    b"CONSUMER.",
    b"DIRECT.",
    b"META.",
    b"SERVER.",
    b"ACCOUNT.",
];
/// Bucket subjects, which clients may also publish to under a domain's prefix.
pub(crate) const BUCKETS: [&str; 2] = ["$KV.", "$OBJ."];

/// The API's subject prefixes: the plain one, then the domain's.
pub(crate) fn api_prefixes(shared: &Shared) -> impl Iterator<Item = String> {
    std::iter::once(API.to_owned())
        .chain(shared.config.domain.iter().map(|domain| format!("$JS.{domain}.API.")))
}

pub(crate) fn takes_acks(config: &ConsumerConfig) -> bool {
    matches!(config.ack_policy, AckPolicy::All | AckPolicy::Explicit)
}

/// The number of the stream's consumer with this name, if it takes acks.
fn acknowledged_consumer(stream: &StreamEntry, name: &str) -> Option<u64> {
    Some(stream.consumers.read().get(name).filter(|known| takes_acks(&known.config))?.number)
}

/// Turns a [`ClientInput::EarlyAck`] into an ack, now that the consumers are known.
pub(crate) fn resolve_ack(stream: &StreamEntry, message: &mut Inbound) -> Option<Ack> {
    let AckSubject { consumer, tokens, .. } = AckSubject::parse(&message.subject)?;
    let (consumer, tokens) = (acknowledged_consumer(stream, consumer)?, tokens?);
    Some(Ack { consumer, tokens, reply: message.reply.take().into(), body: message.payload.clone() })
}

/// Whether a stream can answer direct gets in this cluster, so that its mirrors need not. That takes a majority.
pub(crate) fn answers_direct_gets(origin: &Asset, view: &ClusterView) -> bool {
    let replicas = &origin.assignment.replicas;
    let online = replicas.iter().filter(|id| view.is_online(id.node())).count();
    origin.config.allow_direct
        && view.cluster_of_stream(&origin.assignment) == view.name
        && 2 * online > replicas.len()
}

/// A set of subscriptions that is updated by comparing it with the wanted subjects.
#[derive(Default)]
pub(crate) struct Subscriptions(Vec<(Box<str>, Subscription)>);

impl Subscriptions {
    pub(crate) fn update(
        &mut self,
        outgoing: &mut Outgoing,
        account: &str,
        mut wanted: Vec<String>,
        queue: Option<&[u8]>,
        handler: impl FnOnce() -> Arc<dyn Handler>,
    ) {
        wanted.sort_unstable();
        wanted.dedup();
        let is_wanted = |subject: &str| wanted.binary_search_by(|own| own.as_str().cmp(subject)).is_ok();
        for (_, subscription) in self.0.extract_if(.., |(subject, _)| !is_wanted(subject)) {
            outgoing.unsubscribe(account, subscription);
        }
        wanted.retain(|subject| self.0.binary_search_by(|(own, _)| (**own).cmp(subject)).is_err());
        if wanted.is_empty() {
            return;
        }
        let handler = handler();
        self.0.reserve_exact(wanted.len());
        for subject in wanted {
            let subscription = outgoing.subscribe(account, subject.as_bytes(), queue, Arc::clone(&handler));
            self.0.push((subject.into(), subscription));
        }
        self.0.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    }

    /// Withdraws the subscriptions, and moves them to `withdrawn`.
    pub(crate) fn withdraw(&mut self, outgoing: &mut Outgoing, account: &str, withdrawn: &mut Self) {
        self.0.iter().for_each(|(_, subscription)| outgoing.withdraw(account, subscription));
        withdrawn.0.append(&mut self.0);
    }

    pub(crate) fn clear(&mut self, outgoing: &mut Outgoing, account: &str) {
        for (_, subscription) in std::mem::take(&mut self.0) {
            outgoing.unsubscribe(account, subscription);
        }
    }
}

/// Copies a message into a shard's mailbox. Returns false if that is full.
fn enqueue(
    shards: &Shards,
    group: GroupId,
    message: &Message<'_>,
    input: impl FnOnce(Inbound) -> ClientInput,
) -> bool {
    shards
        .lock(group)
        .push_message(message.size(), || ShardInput::Stream(group, input(Inbound::copy(message)).into()))
}

/// Receives the messages published to a stream's subjects.
pub(crate) struct PublishHandler {
    pub(crate) shards: Arc<Shards>,
    pub(crate) group: GroupId,
    pub(crate) stream: Arc<StreamEntry>,
}

impl Handler for PublishHandler {
    fn preview(&self, message: &Message<'_>, done: PreviewReply) -> Option<String> {
        enqueue(&self.shards, self.group, message, |Inbound { subject, mut reply, headers, payload }| {
            // The trace answers, not the stream.
            let publish = Publish { subject, reply: reply.take(), headers, payload };
            ClientInput::Probe(Box::new(move |stream, outside| {
                let result = stream.preview(outside, &publish);
                done(result.map(|(subject, no_interest)| Preview { subject, no_interest }));
            }))
        });
        Some(self.stream.name.to_string())
    }

    fn is_congested(&self) -> bool {
        self.shards.is_congested(self.group) || self.stream.is_congested.load(Relaxed)
    }

    fn deliver(&self, message: &Message<'_>, _client: Option<u64>) -> bool {
        // Permissions were checked for the subject that a consumer delivers to. The delivery must not replace a
        // message on another of the stream's subjects.
        let is_own = |pattern: &String| subject::matches(message.subject, pattern.as_bytes());
        let is_redirected = !std::ptr::eq(message.to, message.subject)
            && message.to != message.subject
            && self.stream.config().subjects.iter().any(is_own);
        let message = &if is_redirected { message.as_routed() } else { *message };
        if !enqueue(&self.shards, self.group, message, ClientInput::Publish)
            && let Some(reply) = message.reply
        {
            let refusal = ClientInput::Refuse(Bytes::copy_from_slice(reply));
            self.shards.lock(self.group).push_optional(ShardInput::Stream(self.group, refusal.into()));
        }
        true
    }
}

/// Stands behind a subscription that holds publishers, and receives nothing.
pub(crate) struct HoldHandler;

impl Handler for HoldHandler {
    fn deliver(&self, _: &Message<'_>, _client: Option<u64>) -> bool {
        false
    }
}

/// Receives for a mirror or source. After a dropped message the stream sees the gap and asks again.
pub(crate) struct SourceHandler {
    pub(crate) shards: Arc<Shards>,
    pub(crate) stream: Arc<StreamEntry>,
    pub(crate) number: u64,
}

impl Handler for SourceHandler {
    fn is_congested(&self) -> bool {
        self.shards.is_congested(self.stream.group) || self.stream.is_congested.load(Relaxed)
    }

    fn copies_stream(&self) -> bool {
        true
    }

    fn deliver(&self, message: &Message<'_>, _client: Option<u64>) -> bool {
        enqueue(&self.shards, self.stream.group, message, |message| {
            ClientInput::Sourced(self.number, message)
        })
    }
}

/// Receives an account's API requests, pulls, direct gets, acks and flow control replies.
pub(crate) struct ApiHandler {
    shared: Arc<Shared>,
    account: Arc<AccountEntry>,
    domain_prefix: Option<String>,
}

impl Handler for ApiHandler {
    fn deliver(&self, message: &Message<'_>, client: Option<u64>) -> bool {
        self.route(&message.as_routed(), client).is_some()
    }

    fn is_catch_all(&self) -> bool {
        true
    }
}

impl ApiHandler {
    pub(crate) fn shared(shared: &Arc<Shared>, account: &Arc<AccountEntry>) -> Arc<dyn Handler> {
        let domain_prefix = api_prefixes(shared).nth(1);
        Arc::new(Self { shared: Arc::clone(shared), account: Arc::clone(account), domain_prefix })
    }

    /// Returns `None` if the message has no receiver.
    fn route(&self, message: &Message<'_>, client: Option<u64>) -> Option<()> {
        if message.reply.is_some_and(server_reply::matches) {
            return None;
        }
        let subject = message.subject;
        if subject.starts_with(b"$JS.ACK.") {
            return self.ack(message);
        }
        if let Some(rest) = subject.strip_prefix(b"$JS.FC.") {
            // The long form starts with the domain and an account hash.
            let skip = if subject::tokens(rest).count() > 3 { 2 } else { 0 };
            let stream = self.account.stream(subject::tokens(rest).nth(skip)?)?;
            return self.pass_reserved(stream.group, message, ClientInput::FlowControl);
        }
        let in_domain =
            self.domain_prefix.as_ref().and_then(|prefix| subject.strip_prefix(prefix.as_bytes()));
        if let Some(rest) = in_domain.filter(|_| self.account.is_enabled()) {
            if BUCKETS.iter().any(|bucket| rest.starts_with(bucket.as_bytes())) {
                return self.publish(&Message { subject: rest, ..*message });
            }
            ROOTS.iter().find(|root| rest.starts_with(root))?;
        }
        let path = subject.strip_prefix(API.as_bytes()).or(in_domain)?;
        if message.reply.is_none() {
            // It may say that a worker has left.
            return self.pull(path.strip_prefix(NEXT).filter(|_| !self.account.is_system)?, message);
        }
        if self.account.is_system {
            // A standalone server answers only its own clients in the system account, or those that name its domain.
            if client.is_none() && in_domain.is_none() && !self.shared.config.clustered {
                return None;
            }
        } else if let Some(rest) = path.strip_prefix(NEXT) {
            return self.pull(rest, message);
        } else if let Some(rest) = path.strip_prefix(DIRECT) {
            return self.direct_get(rest, message);
        } else if path == b"DIRECT.GET" {
            return None;
        }
        let itinerary =
            Itinerary { path: String::from_utf8_lossy(path).into_owned(), ..Itinerary::default() };
        let now = self.shared.host.now().monotonic;
        let mut request = ApiRequest::new(Arc::clone(&self.account), itinerary, Inbound::copy(message), now);
        request.connection = client;
        self.shared.submit(request);
        Some(())
    }

    fn publish(&self, message: &Message<'_>) -> Option<()> {
        let stores = |stream: &&Arc<StreamEntry>| {
            stream
                .config()
                .subjects
                .iter()
                .any(|pattern| subject::matches(message.subject, pattern.as_bytes()))
        };
        let stream = self.account.streams.read().values().find(stores).cloned()?;
        self.pass(&stream, message, ClientInput::Publish)
    }

    fn ack(&self, message: &Message<'_>) -> Option<()> {
        let AckSubject { stream, consumer, tokens } = AckSubject::parse(message.subject)?;
        let stream = self.account.stream(stream.as_bytes())?;
        if stream.is_opening() {
            return self.pass_reserved(stream.group, message, ClientInput::EarlyAck);
        }
        let consumer = acknowledged_consumer(&stream, consumer)?;
        if let Some(tokens) = tokens {
            let copy = || {
                ShardInput::Stream(
                    stream.group,
                    ClientInput::Ack(Ack::copy(consumer, tokens, message)).into(),
                )
            };
            self.shared.mailboxes.shard(stream.group).push_reserved(Ack::size_of(message), copy);
        }
        Some(())
    }

    fn pull(&self, names: &[u8], message: &Message<'_>) -> Option<()> {
        let (stream, consumer) = std::str::from_utf8(names).ok()?.split_once('.')?;
        let stream = self.account.stream(stream.as_bytes())?;
        if !stream.is_opening() {
            stream.consumers.read().get(consumer)?;
        }
        self.pass_reserved(stream.group, message, ClientInput::Pull)
    }

    fn direct_get(&self, rest: &[u8], message: &Message<'_>) -> Option<()> {
        let name = subject::tokens(rest).next()?;
        let own = self.account.stream(name).filter(|stream| stream.asset.load().config.allow_direct);
        let stream = match own.filter(|stream| stream.is_local()) {
            Some(own)
                if own.leader().is_none()
                    && self.shared.config.clustered
                    && !answers_direct_gets(&own.asset.load(), &self.shared.cluster.load()) =>
            {
                self.account.mirror_of(name).unwrap_or(own)
            }
            Some(own) => own,
            None => self.account.mirror_of(name)?,
        };
        self.pass(&stream, message, ClientInput::DirectGet)
    }

    /// Like `pass`, but may use the room that is reserved for consumers.
    fn pass_reserved(
        &self,
        group: GroupId,
        message: &Message<'_>,
        input: impl FnOnce(Inbound) -> ClientInput,
    ) -> Option<()> {
        self.account.is_enabled().then(|| {
            let copy = || ShardInput::Stream(group, input(Inbound::copy(message)).into());
            self.shared.mailboxes.shard(group).push_reserved(message.size(), copy);
        })
    }

    /// A full mailbox drops the message, and the client times out.
    fn pass(
        &self,
        stream: &StreamEntry,
        message: &Message<'_>,
        input: fn(Inbound) -> ClientInput,
    ) -> Option<()> {
        self.account.is_enabled().then(|| {
            enqueue(&self.shared.mailboxes.shards, stream.group, message, input);
        })
    }
}
