//! `STREAM.SNAPSHOT`: sends a backup in chunks while the stream keeps working.
//!
//! The stream's shard packs one batch of messages per turn, and stays at most one window ahead of the client's
//! acknowledgements.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use api::error::jetstream::ErrorCode;
use api::jetstream::advisory::{SnapshotComplete, SnapshotCreate};
use api::jetstream::request::Snapshot;
use api::jetstream::response;
use jetstream::Stream;
use jetstream::snapshot::archive::MAGIC;
use jetstream::snapshot::{Entry, Packer};
use jetstream::stream::backup::Image;
use multiraft::GroupId;

use super::context::{Ctx, plain_info};
use super::transfers::{Slot, Transfer, Transfers};
use crate::base::clock::api_time;
use crate::base::host::{Handler, Now, Outgoing, Subscription};
use crate::base::message::{Message, Outbound};
use crate::runtime::advisory;
use crate::runtime::input::{ControlInput, ShardInput, Task};
use crate::runtime::shards::Shards;
use crate::runtime::shared::Shared;

/// Default, minimum and maximum size of a chunk, and of the unacknowledged chunks together.
const CHUNK_BYTES: [i64; 3] = [128 << 10, 1 << 10, 1 << 20];
const WINDOW_BYTES: [i64; 3] = [8 << 20, 1 << 10, 32 << 20];
const ACK_WITHIN: Duration = Duration::from_secs(5);
/// How long the first chunk waits for a subscriber.
const INTEREST_WITHIN: Duration = Duration::from_secs(2);
const INTEREST_POLL: Duration = Duration::from_millis(50);
/// Message bytes packed per turn.
const BATCH_BYTES: usize = 256 << 10;

pub(super) fn begin(ctx: Ctx, outgoing: &mut Outgoing, name: &str, transfers: &mut Transfers) {
    let mut check = || {
        if !ctx.has_body() {
            return Err(ErrorCode::BAD_REQUEST.into());
        }
        let (stream, request) = (ctx.stream(name)?, ctx.body::<Snapshot>()?);
        if !subject::is_literal(request.deliver_subject.as_bytes()) {
            return Err(ErrorCode::SNAPSHOT_DELIVER_SUBJECT_INVALID.into());
        }
        let slot = transfers.begin(Transfer::Backup, &ctx.request.account);
        Ok((
            stream,
            request,
            slot.ok_or_else(|| ErrorCode::STREAM_SNAPSHOT.because("too many concurrent snapshots"))?,
        ))
    };
    let (stream, request, slot) = match check() {
        Ok(checked) => checked,
        Err(error) => return ctx.answer::<response::StreamSnapshot>(outgoing, Err(error)),
    };
    let group = stream.group;
    // The backup includes everything that was sent before the request.
    ctx.ask_then(&stream, plain_info(), move |ctx, outgoing, result| match result {
        Err(error) => ctx.answer::<response::StreamSnapshot>(outgoing, Err(error)),
        Ok(_) => {
            let shared = Arc::clone(&ctx.shared);
            shared.mailboxes.post(
                group,
                ControlInput::Task(Box::new(Backup {
                    request: Some((ctx, request)),
                    sender: None,
                    _slot: slot,
                })),
            );
        }
    });
}

/// Counts acknowledged chunks.
struct Acks {
    count: AtomicU64,
    shards: Arc<Shards>,
    group: GroupId,
}

impl Handler for Acks {
    fn deliver(&self, _message: &Message<'_>, _client: Option<u64>) -> bool {
        self.count.fetch_add(1, Relaxed);
        self.shards.lock(self.group).push_optional(ShardInput::Wake);
        true
    }
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("no interest")]
    NoInterest,
    #[error("no flow response")]
    NoFlowResponse,
    #[error("{0}")]
    Unreadable(String),
}

struct Backup {
    request: Option<(Ctx, Snapshot)>,
    sender: Option<Sender>,
    _slot: Slot,
}

impl Task for Backup {
    fn poll(
        &mut self,
        mut stream: Option<&mut Stream>,
        outgoing: &mut Outgoing,
        now: Now,
    ) -> Option<Duration> {
        match (self.request.take(), stream.as_deref_mut()) {
            (Some((ctx, request)), Some(stream)) => match Image::new(stream, !request.no_consumers) {
                Ok(mut image) => {
                    image.extras.lineage = ctx.lineage_of(stream);
                    let group = GroupId(stream.facts().identity.group);
                    self.sender = Some(Sender::new(ctx, request, (group, image), outgoing, now));
                }
                Err(error) => ctx.answer::<response::StreamSnapshot>(
                    outgoing,
                    Err(ErrorCode::STREAM_SNAPSHOT.because(error)),
                ),
            },
            (Some((ctx, _)), None) => ctx.retry(),
            (None, _) => {}
        }
        match self.sender.as_mut()?.advance(stream, outgoing, now) {
            Ok(Some(next)) => return Some(next),
            result => self.sender.take()?.finish(outgoing, result.err(), now),
        }
        None
    }
}

/// The next part of the archive.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    State,
    Consumer(usize),
    /// The messages after this sequence.
    Messages(u64),
    End,
    Done,
}

struct Sender {
    shared: Arc<Shared>,
    account: Arc<str>,
    /// Published at the end.
    advisory: SnapshotComplete,
    image: Image,
    next: Part,
    packer: Packer,
    /// Packed and not yet sent.
    packed: Vec<u8>,
    deliver: String,
    ack_prefix: String,
    acks: Arc<Acks>,
    subscription: Subscription,
    chunk_bytes: usize,
    window_chunks: u64,
    sent: u64,
    sent_at: Duration,
    had_interest: bool,
}

impl Sender {
    fn new(
        ctx: Ctx,
        request: Snapshot,
        (group, image): (GroupId, Image),
        outgoing: &mut Outgoing,
        now: Now,
    ) -> Self {
        let (shared, account, client) =
            (Arc::clone(&ctx.shared), Arc::clone(&ctx.request.account.name), ctx.client());
        let (name, domain) = (image.config.name.clone(), shared.domain());
        let ack_prefix = format!("$JS.SNAPSHOT.ACK.{name}.{}", shared.unique_id());
        let acks = Arc::new(Acks { count: 0.into(), shards: Arc::clone(&shared.mailboxes.shards), group });
        let subscription =
            outgoing.subscribe(&account, format!("{ack_prefix}.>").as_bytes(), None, acks.clone());
        ctx.answer(
            outgoing,
            Ok(response::StreamSnapshot {
                config: Some(image.config.clone()),
                state: Some(image.state.clone()),
            }),
        );
        let created = SnapshotCreate {
            stream: name.clone(),
            state: image.state.clone(),
            client: client.clone(),
            domain: domain.clone(),
        };
        advisory::publish(
            &shared,
            outgoing,
            &account,
            &format!("ADVISORY.STREAM.SNAPSHOT_CREATE.{name}"),
            created,
        );
        let size = |asked: i64, [default, min, max]: [i64; 3]| {
            if asked == 0 { default } else { asked.clamp(min, max) }
        };
        let (chunk, start) = (size(request.chunk_size, CHUNK_BYTES), api_time(now.wall));
        Self {
            advisory: SnapshotComplete {
                stream: name,
                start,
                end: start,
                client,
                domain,
                error: String::new(),
            },
            next: Part::State,
            packer: Packer::default(),
            packed: Vec::new(),
            deliver: request.deliver_subject,
            chunk_bytes: chunk as usize,
            window_chunks: (size(request.window_size, WINDOW_BYTES) / chunk).max(1) as u64,
            sent: 0,
            sent_at: now.monotonic,
            had_interest: false,
            shared,
            account,
            image,
            ack_prefix,
            acks,
            subscription,
        }
    }

    /// Returns the time of the next call, or `None` when everything is sent.
    fn advance(
        &mut self,
        stream: Option<&mut Stream>,
        outgoing: &mut Outgoing,
        now: Now,
    ) -> Result<Option<Duration>, Failure> {
        // A client's wildcard inbox exists long before it subscribes to the deliver subject.
        let has_interest = outgoing.has_literal_interest(&self.account, self.deliver.as_bytes());
        if std::mem::replace(&mut self.had_interest, has_interest) && !has_interest {
            return Err(Failure::NoInterest);
        }
        let later = Ok(Some(now.monotonic + INTEREST_POLL));
        if self.next == Part::State && !has_interest && now.monotonic < self.sent_at + INTEREST_WITHIN {
            return later;
        }
        if self.packed.len() < self.chunk_bytes {
            self.pack(stream, now).map_err(|error| Failure::Unreadable(error.to_string()))?;
        }
        let room = self.window_chunks.saturating_sub(self.sent.saturating_sub(self.acks.count.load(Relaxed)));
        let bytes = (self.packed.len() / self.chunk_bytes).min(room as usize) * self.chunk_bytes;
        for chunk in self.packed.drain(..bytes).as_slice().chunks(self.chunk_bytes) {
            (self.sent, self.sent_at) = (self.sent + 1, now.monotonic);
            let reply = format!("{}.{}.{}", self.ack_prefix, self.chunk_bytes, self.sent);
            let message = Outbound::new(self.deliver.as_bytes(), b"", chunk);
            outgoing.send(&self.account, &Outbound { reply: Some(reply.as_bytes()), ..message });
        }
        if self.packed.len() < self.chunk_bytes {
            Ok((self.next != Part::Done).then_some(now.monotonic))
        } else if now.monotonic < self.sent_at + ACK_WITHIN {
            later
        } else {
            Err(Failure::NoFlowResponse)
        }
    }

    fn pack(&mut self, stream: Option<&mut Stream>, now: Now) -> Result<(), Box<dyn std::error::Error>> {
        self.next = match self.next {
            Part::State => {
                self.packer.write(MAGIC, &mut self.packed);
                self.put(&self.image.state_entry(now.wall.0)?);
                Part::Consumer(0)
            }
            Part::Consumer(number) if number < self.image.consumers() => {
                self.put(&self.image.consumer_entry(number, now.wall.0)?);
                Part::Consumer(number + 1)
            }
            Part::Consumer(_) => Part::Messages(0),
            Part::Messages(after) => {
                let failed = |cause: String| format!("couldn't load next message after seq {after}: {cause}");
                let stream = stream.ok_or_else(|| failed("store is closed".to_owned()))?;
                let batch = self
                    .image
                    .next_messages(stream, BATCH_BYTES)
                    .map_err(|error| failed(error.to_string()))?;
                batch.iter().for_each(|entry| self.put(entry));
                batch.last().map_or(Part::End, |entry| Part::Messages(entry.sequence))
            }
            Part::End => {
                self.put(&Entry::default());
                self.packer.flush(&mut self.packed);
                Part::Done
            }
            Part::Done => Part::Done,
        };
        Ok(())
    }

    fn put(&mut self, entry: &Entry) {
        entry.pack(&mut self.packer, &mut self.packed);
    }

    fn finish(mut self, outgoing: &mut Outgoing, failure: Option<Failure>, now: Now) {
        let (account, deliver, name) = (&self.account, self.deliver.as_bytes(), &self.image.config.name);
        if failure.is_none() && !self.packed.is_empty() {
            outgoing.send(account, &Outbound::new(deliver, b"", &self.packed));
        }
        let status = match &failure {
            Some(Failure::NoInterest) => "NATS/1.0 408 No Interest\r\n\r\n".to_owned(),
            Some(Failure::NoFlowResponse) => "NATS/1.0 408 No Flow Response\r\n\r\n".to_owned(),
            Some(Failure::Unreadable(reason)) => format!("NATS/1.0 500 {reason}\r\n\r\n"),
            // As on nats-server, a backup smaller than one chunk ends without a status.
            None if self.sent == 0 => String::new(),
            None => "NATS/1.0 204\r\n\r\n".to_owned(),
        };
        outgoing.send(account, &Outbound::new(deliver, status.as_bytes(), b""));
        outgoing.unsubscribe(account, self.subscription);
        if let Some(failure) = failure {
            tracing::warn!("JetStream snapshot of '{account} > {name}': {failure}");
            self.advisory.error = failure.to_string();
        }
        self.advisory.end = api_time(now.wall);
        advisory::publish(
            &self.shared,
            outgoing,
            account,
            &format!("ADVISORY.STREAM.SNAPSHOT_COMPLETE.{name}"),
            self.advisory,
        );
    }
}
