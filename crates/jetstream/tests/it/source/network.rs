//! The streams of one account with their subscriptions, the consumer API, a clock and injectable faults.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use api::jetstream::consumer::ConsumerAction;
use api::jetstream::request::CreateConsumerRequest;
use api::jetstream::stream::{StreamConfig, StreamInfo, StreamSourceInfo};
use bytes::Bytes;
use jetstream::effect::{Deliver, Effect, Effects, Send};
use jetstream::facts::Identity;
use jetstream::limits::Limits;
use jetstream::snapshot::archive::MAGIC;
use jetstream::snapshot::{Entry, Packer};
use jetstream::source::{Sourced, identity};
use jetstream::stream::backup::Image;
use jetstream::stream::restore::Restore;
use jetstream::stream::{Incoming, Input, Publish};
use jetstream::{Outside, Request, Response, Stream, Token};
use store::Timestamp;
use store::stream::{Filter, MemoryStore, Message, Recovered};

use crate::source::link::Link;

/// 2026-01-01.
pub(crate) const START: i64 = 1_767_225_600_000_000_000;
pub(crate) const SECOND: i64 = 1_000_000_000;
/// More steps than this indicate a livelock.
const STEPS_MAX: usize = 1_000_000;

struct World {
    now: i64,
    interest: BTreeSet<Vec<u8>>,
    random: u64,
    limits: Limits,
}

impl Outside for World {
    fn now(&self) -> Timestamp {
        Timestamp(self.now)
    }

    fn has_receiver(&self, subject: &[u8], _group: &[u8]) -> bool {
        self.has_interest(subject)
    }

    fn has_interest(&self, subject: &[u8]) -> bool {
        self.interest.contains(subject)
    }

    fn random(&mut self) -> u64 {
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.random >> 3
    }

    fn limits(&self) -> &Limits {
        &self.limits
    }
}

struct Node {
    stream: Stream,
    effects: Effects,
    /// Committed entries.
    log: Vec<Bytes>,
    config: StreamConfig,
    created: Timestamp,
}

/// A message in transit.
#[derive(Debug, Clone)]
pub(crate) struct Wire {
    to: Bytes,
    subject: Bytes,
    reply: Option<Bytes>,
    headers: Bytes,
    payload: Bytes,
}

/// The network.
pub(crate) struct Network {
    world: World,
    nodes: BTreeMap<String, Node>,
    /// Stream and number of its subscription, by subject.
    subscriptions: BTreeMap<(Bytes, String, u64), ()>,
    wires: VecDeque<Wire>,
    replies: BTreeMap<Token, Bytes>,
    next_token: u64,
    /// One in this many messages is lost; zero for none.
    pub(crate) loss: u64,
    /// Carries everything that streams whose name begins with `O` send.
    pub(crate) link: Option<Link<Wire>>,
    pub(crate) loses_flow_control: bool,
    /// Answers describe a consumer after it has delivered everything, as those of nats-server may.
    pub(crate) answers_late: bool,
    /// The operation and subject of each API request, in order.
    pub(crate) requests: Vec<(String, String)>,
    /// Every message that a stream has published, apart from deliveries.
    pub(crate) sent: Vec<Send>,
    /// Streams whose proposals are not committed for now.
    pub(crate) held: BTreeSet<String>,
}

fn open(config: &StreamConfig, created: Timestamp) -> Stream {
    let identity = Identity {
        account: "$G".into(),
        name: config.name.as_str().into(),
        group: 7,
        domain: None,
        created,
        early_config_version: None,
    };
    Stream::new(identity, config.clone(), Box::new(MemoryStore::new()), Recovered::default()).expect("stream")
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            world: World { now: START, interest: BTreeSet::new(), random: seed, limits: Limits::default() },
            nodes: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            wires: VecDeque::new(),
            replies: BTreeMap::new(),
            next_token: 0,
            loss: 0,
            link: None,
            loses_flow_control: false,
            answers_late: false,
            requests: Vec::new(),
            sent: Vec::new(),
            held: BTreeSet::new(),
        }
    }

    pub(crate) fn random(&mut self) -> u64 {
        self.world.random()
    }

    /// The number of requests that have created or reset a consumer, or tried to.
    pub(crate) fn consumer_requests(&self) -> usize {
        self.requests.iter().filter(|(operation, _)| matches!(&**operation, "CREATE" | "RESET")).count()
    }

    /// Gives a subject a receiver that never answers.
    pub(crate) fn add_interest(&mut self, subject: &'static str) {
        self.subscriptions.insert((subject.into(), String::new(), 0), ());
        self.refresh_interest();
    }

    pub(crate) fn now(&self) -> i64 {
        self.world.now
    }

    /// Creates a stream from a JSON configuration.
    pub(crate) fn create(&mut self, config: &str) {
        let config: StreamConfig = serde_json::from_str(config).expect("configuration");
        let created = Timestamp(self.world.now);
        let stream = open(&config, created);
        let node = Node { stream, effects: Effects::default(), log: Vec::new(), config, created };
        let name = node.config.name.clone();
        self.nodes.insert(name.clone(), node);
        self.with(&name, |stream, outside, effects| stream.lead(outside, effects));
        self.settle();
    }

    /// Deletes a stream.
    pub(crate) fn delete(&mut self, name: &str) {
        self.with(name, |stream, outside, effects| stream.delete(outside, effects));
        self.settle();
        self.nodes.remove(name);
        self.subscriptions.retain(|(_, owner, _), ()| owner != name);
        self.refresh_interest();
    }

    /// Crashes a stream and replays its log.
    pub(crate) fn restart(&mut self, name: &str) {
        self.subscriptions.retain(|(_, owner, _), ()| owner != name);
        self.refresh_interest();
        let world = &mut self.world;
        let node = self.nodes.get_mut(name).expect("stream");
        node.stream = open(&node.config, node.created);
        node.effects = Effects::default();
        for (index, entry) in (1..).zip(&node.log) {
            node.stream.apply(world, &mut Effects::default(), index, entry);
        }
        assert!(node.stream.failure().is_none(), "{:?}", node.stream.failure());
        self.with(name, |stream, outside, effects| stream.lead(outside, effects));
        self.settle();
    }

    /// The length of a stream's log, for [`Self::roll_back`].
    pub(crate) fn image(&self, name: &str) -> usize {
        self.nodes[name].log.len()
    }

    /// Restarts a stream from an earlier image of its disk.
    pub(crate) fn roll_back(&mut self, name: &str, image: usize) {
        self.nodes.get_mut(name).expect("stream").log.truncate(image);
        self.restart(name);
    }

    /// Backs a stream up and deletes it.
    pub(crate) fn archive(&mut self, name: &str) -> Vec<u8> {
        let stream = &mut self.nodes.get_mut(name).expect("stream").stream;
        let mut image = Image::new(stream, false).expect("image");
        let mut entries = vec![image.state_entry(1).expect("state")];
        let messages = image.next_messages(stream, usize::MAX).expect("messages");
        entries.extend(messages);
        entries.push(Entry::default());
        let mut content = MAGIC.to_vec();
        for entry in &entries {
            entry.encode_head(&mut content);
            content.extend_from_slice(&entry.headers);
            content.extend_from_slice(&entry.payload);
        }
        let (mut packer, mut archive) = (Packer::default(), Vec::new());
        packer.write(&content, &mut archive);
        packer.flush(&mut archive);
        self.delete(name);
        archive
    }

    /// Restores a stream from a backup.
    pub(crate) fn restore(&mut self, config: &str, archive: &[u8]) {
        let config: StreamConfig = serde_json::from_str(config).expect("configuration");
        let created = Timestamp(self.world.now);
        let mut restore = Restore::new(open(&config, created), 1 << 20);
        restore.push(archive);
        while restore.advance(&mut self.world).expect("archive") {}
        restore.finish(&mut self.world).expect("archive");
        let (stream, name) = (restore.into_stream(), config.name.clone());
        let node = Node { stream, effects: Effects::default(), log: Vec::new(), config, created };
        self.nodes.insert(name.clone(), node);
        self.with(&name, |stream, outside, effects| stream.lead(outside, effects));
        self.settle();
    }

    /// Takes the proposals of a held stream as one entry, for [`Self::commit`].
    pub(crate) fn take_entry(&mut self, name: &str) -> Bytes {
        self.nodes.get_mut(name).expect("stream").effects.proposal.split().freeze()
    }

    pub(crate) fn commit(&mut self, name: &str, entry: &Bytes) {
        let node = self.nodes.get_mut(name).expect("stream");
        node.log.push(entry.clone());
        node.stream.apply(&mut self.world, &mut node.effects, node.log.len() as u64, entry);
        self.settle();
    }

    pub(crate) fn update(&mut self, config: &str) {
        let config: StreamConfig = serde_json::from_str(config).expect("configuration");
        let name = config.name.clone();
        self.request(&name, Request::UpdateStream { config: Box::new(config), version: 0 });
    }

    pub(crate) fn request(&mut self, name: &str, request: Request) {
        self.next_token += 1;
        let token = Token::Reply(self.next_token);
        self.with(name, |stream, outside, effects| {
            stream.step(outside, effects, Input::Request(token, request))
        });
        self.settle();
    }

    pub(crate) fn publish(&mut self, stream: &str, subject: &str, headers: &[&str], payload: &str) {
        let publish = Publish {
            subject: Bytes::copy_from_slice(subject.as_bytes()),
            reply: None,
            headers: block(headers),
            payload: Bytes::copy_from_slice(payload.as_bytes()),
        };
        self.with(stream, |stream, outside, effects| stream.step(outside, effects, Input::Publish(publish)));
        self.settle();
    }

    pub(crate) fn remove(&mut self, stream: &str, sequence: u64) {
        self.request(stream, Request::DeleteMessage { sequence, erase: false });
    }

    pub(crate) fn stream(&self, name: &str) -> &Stream {
        &self.nodes[name].stream
    }

    pub(crate) fn info(&self, name: &str) -> StreamInfo {
        self.nodes[name].stream.view().info(&self.world)
    }

    pub(crate) fn mirror(&self, name: &str) -> StreamSourceInfo {
        self.info(name).mirror.expect("mirror")
    }

    /// All messages of a stream.
    pub(crate) fn messages(&self, name: &str) -> Vec<Message> {
        let store = self.nodes[name].stream.store();
        let mut messages = Vec::new();
        let mut next = 1;
        while let Some(message) = store.next(&Filter::All, next).expect("read") {
            next = message.sequence + 1;
            messages.push(message);
        }
        messages
    }

    /// The payloads of a stream's messages.
    pub(crate) fn bodies(&self, name: &str) -> Vec<String> {
        let messages = self.messages(name);
        messages.iter().map(|message| String::from_utf8_lossy(&message.payload).into_owned()).collect()
    }

    fn with<T>(
        &mut self,
        name: &str,
        work: impl FnOnce(&mut Stream, &mut dyn Outside, &mut Effects) -> T,
    ) -> Option<T> {
        let node = self.nodes.get_mut(name)?;
        Some(work(&mut node.stream, &mut self.world, &mut node.effects))
    }

    fn names(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    /// Runs until all streams are idle and only the link has messages in transit.
    pub(crate) fn settle(&mut self) {
        for _ in 0..STEPS_MAX {
            let mut idle = true;
            for name in self.names() {
                idle &= !self.turn(&name);
            }
            while let Some(wire) = self.wires.pop_front() {
                idle = false;
                self.route(&wire);
            }
            if idle {
                return;
            }
        }
        panic!("it does not come to rest");
    }

    /// One turn of one stream. True if something happened.
    fn turn(&mut self, name: &str) -> bool {
        let more = self.with(name, |stream, outside, effects| stream.poll(outside, effects, true));
        let mut worked = more.unwrap_or(false);
        let hold = self.held.contains(name);
        let world = &mut self.world;
        let Some(node) = self.nodes.get_mut(name) else { return worked };
        if !hold && !node.effects.proposal.is_empty() {
            let entry = node.effects.proposal.split().freeze();
            node.log.push(entry.clone());
            node.stream.apply(world, &mut node.effects, node.log.len() as u64, &entry);
            worked = true;
        }
        let queue: Vec<Effect> = node.effects.queue.drain(..).collect();
        worked |= !queue.is_empty();
        queue.into_iter().for_each(|effect| self.carry_out(name, effect));
        worked
    }

    fn carry_out(&mut self, name: &str, effect: Effect) {
        match effect {
            Effect::Send(send) => {
                self.sent.push(send.clone());
                let Send { subject, reply, headers, payload } = send;
                self.transmit(name, Wire { to: subject.clone(), subject, reply, headers, payload });
            }
            Effect::Deliver(Deliver { to, subject, reply, headers, payload }) => {
                self.transmit(name, Wire { to, subject, reply: Some(reply), headers, payload });
            }
            Effect::Subscribe { inbox, subject } => {
                self.subscriptions.insert((subject, name.to_owned(), inbox), ());
                self.refresh_interest();
            }
            Effect::Unsubscribe(inbox) => {
                self.subscriptions.retain(|(_, owner, number), ()| owner != name || *number != inbox);
                self.refresh_interest();
            }
            Effect::Reply(token, result) => self.reply(name, token, result),
            Effect::Damaged(damage) => panic!("{damage}"),
            _ => {}
        }
    }

    fn reply(&mut self, name: &str, token: Token, result: Result<Response, api::ApiError>) {
        let Some(to) = self.replies.remove(&token) else {
            if let Err(error) = result {
                panic!("{error}");
            }
            return;
        };
        let (document, headers) = match result {
            Ok(Response::Consumer(mut info)) => {
                if self.answers_late {
                    info.delivered.consumer_seq += info.num_pending;
                    info.delivered.stream_seq += std::mem::take(&mut info.num_pending);
                }
                let identity = format!("Nats-Stream-Identity: {}", identity(self.nodes[name].created));
                (serde_json::to_vec(&info), block(&[&identity]))
            }
            Ok(Response::Reset { info, .. }) => (serde_json::to_vec(&info), Bytes::new()),
            Ok(_) => (Ok(b"{}".to_vec()), Bytes::new()),
            Err(error) => (serde_json::to_vec(&serde_json::json!({ "error": error })), Bytes::new()),
        };
        let payload = document.expect("document").into();
        self.transmit(name, Wire { to: to.clone(), subject: to, reply: None, headers, payload });
    }

    fn refresh_interest(&mut self) {
        let now: BTreeSet<Vec<u8>> =
            self.subscriptions.keys().map(|(subject, ..)| subject.to_vec()).collect();
        let before = std::mem::replace(&mut self.world.interest, now.clone());
        for subject in before.symmetric_difference(&now) {
            for name in self.names() {
                self.with(&name, |stream, outside, effects| {
                    stream.step(outside, effects, Input::Interest(subject));
                });
            }
        }
    }

    fn transmit(&mut self, sender: &str, wire: Wire) {
        if self.loss > 0 && self.world.random().is_multiple_of(self.loss) {
            return;
        }
        let Some(link) = self.link.as_mut().filter(|_| sender.starts_with('O')) else {
            return self.wires.push_back(wire);
        };
        let parts = [&wire.to, &wire.subject, &wire.headers, &wire.payload].into_iter().chain(&wire.reply);
        link.send(self.world.now, parts.map(|part| part.len() as u64).sum(), wire);
    }

    fn route(&mut self, wire: &Wire) {
        let text = String::from_utf8_lossy(&wire.to).into_owned();
        let tokens: Vec<&str> = text.split('.').collect();
        match tokens[..] {
            ["$JS", "API", "CONSUMER", operation, stream, ..] => {
                let request = serde_json::from_slice::<CreateConsumerRequest>(&wire.payload);
                let is_probe = request.is_ok_and(|request| request.config.is_pull());
                self.requests.push((if is_probe { "PROBE" } else { operation }.to_owned(), text.clone()));
                self.serve(wire, (operation, stream, tokens.get(5).copied().unwrap_or_default()));
            }
            ["$JS", "FC", ..] if self.loses_flow_control => {}
            ["$JS", "FC", stream, ..] => {
                let answer =
                    Incoming { subject: &wire.to, reply: None, headers: &wire.headers, payload: b"" };
                self.with(stream, |stream, outside, effects| {
                    stream.step(outside, effects, Input::FlowControl(answer));
                });
            }
            _ => {
                let listeners: Vec<(String, u64)> = self
                    .subscriptions
                    .keys()
                    .filter(|(subject, ..)| *subject == wire.to)
                    .map(|(_, name, inbox)| (name.clone(), *inbox))
                    .collect();
                for (name, inbox) in listeners {
                    let Wire { subject, reply, headers, payload, .. } = wire.clone();
                    let message = Sourced { subject, reply, headers, payload };
                    self.with(&name, |stream, outside, effects| {
                        stream.step(outside, effects, Input::Sourced(inbox, message));
                    });
                }
            }
        }
    }

    /// The consumer API of a stream.
    fn serve(&mut self, wire: &Wire, what: (&str, &str, &str)) {
        let (operation, stream, consumer) = what;
        let Some(reply) = wire.reply.clone() else { return };
        let refuse = |net: &mut Self, code: u16| {
            let error = serde_json::json!({ "error": { "code": 400, "err_code": code } }).to_string();
            let (to, payload) = (reply.clone(), error.into());
            net.transmit(
                stream,
                Wire { to: to.clone(), subject: to, reply: None, headers: Bytes::new(), payload },
            );
        };
        let Some(node) = self.nodes.get(stream) else { return refuse(self, 10059) };
        let expected = header(&wire.headers, "Nats-Stream-Identity");
        if operation == "CREATE"
            && expected.is_some_and(|text| !text.is_empty() && text != identity(node.created))
        {
            return refuse(self, 10225);
        }
        let request = match operation {
            "CREATE" => {
                let request: CreateConsumerRequest = serde_json::from_slice(&wire.payload).expect("request");
                let config = Box::new(request.config);
                Request::CreateConsumer {
                    config,
                    action: ConsumerAction::default(),
                    pedantic: false,
                    if_new: None,
                }
            }
            "INFO" => Request::ConsumerInfo { consumer: consumer.into() },
            "RESET" => Request::ResetConsumer { consumer: consumer.into(), sequence: 0 },
            _ => Request::DeleteConsumer { consumer: consumer.into() },
        };
        self.next_token += 1;
        let token = Token::Reply(self.next_token);
        self.replies.insert(token, reply);
        self.with(stream, |stream, outside, effects| {
            stream.step(outside, effects, Input::Request(token, request))
        });
    }

    /// Advances the clock, running timers and delivering the link's messages.
    pub(crate) fn pass(&mut self, nanos: i64) {
        let end = self.world.now + nanos;
        self.settle();
        for _ in 0..STEPS_MAX {
            let arrival = self.link.as_ref().and_then(Link::next_arrival).map(Timestamp);
            let due = self.nodes.values().filter_map(|node| node.stream.poll_timeout()).chain(arrival).min();
            let Some(due) = due.filter(|due| due.0 <= end) else {
                self.world.now = end;
                return;
            };
            self.world.now = self.world.now.max(due.0);
            while let Some(wire) = self.link.as_mut().and_then(|link| link.receive(self.world.now)) {
                self.wires.push_back(wire);
            }
            for name in self.names() {
                self.with(&name, |stream, outside, effects| stream.step(outside, effects, Input::Timeout));
            }
            self.settle();
        }
        panic!("time does not pass");
    }
}

/// The value of a header.
pub(crate) fn header(block: &[u8], name: &str) -> Option<String> {
    let text = std::str::from_utf8(block).expect("text");
    let prefix = format!("{name}: ");
    text.lines().find_map(|line| line.strip_prefix(&prefix)).map(str::to_owned)
}

/// A header block from `name: value` parts.
pub(crate) fn block(lines: &[&str]) -> Bytes {
    if lines.is_empty() {
        return Bytes::new();
    }
    let mut block = String::from("NATS/1.0\r\n");
    for line in lines {
        block.push_str(line);
        block.push_str("\r\n");
    }
    block.push_str("\r\n");
    block.into()
}
