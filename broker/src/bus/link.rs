//! The shared write handle of a connection to another server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering, Ordering::Relaxed};
use std::time::{Duration, Instant};

use config::options::Compression;
use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use protocol::peer::encode::{self, Target};
use protocol::peer::{FRAME_BYTES_MAX, Link as LinkKind, ack_reply};
use routing::interest::Announce;
use routing::permission::Permissions;

use super::congestion::PAUSED_MAX;
use super::frames::Lane;
use super::layout::{Layout, Slot};
use crate::base::clock;
use crate::bus::{Account, Message, Received, Subscription};
use crate::transport::outbound::{Appended, Outbound};

/// Interest of the peer as this connection brought it, by what its lines name.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct InterestKey {
    /// Origin cluster of a leafnode's interest.
    pub origin: Option<Box<[u8]>>,
    /// Account.
    pub account: Box<[u8]>,
    /// Subject.
    pub subject: Box<[u8]>,
    /// Queue group.
    pub queue: Option<Box<[u8]>>,
}

/// Interest of the peer, with the account it was entered in.
pub type RemoteInterest = HashMap<InterestKey, (Arc<Account>, Arc<Subscription>)>;

/// An account and a subject, which may have wildcards.
type Paused = (Box<[u8]>, Box<[u8]>);

/// Parameters negotiated in the handshake.
#[derive(Debug, Clone)]
pub struct Agreement {
    /// Server id of the peer.
    pub peer_id: String,
    /// Server name of the peer.
    pub peer_name: String,
    /// This connection's slot.
    pub slot: Slot,
    /// How accounts are spread over the connections of the pair.
    pub layout: Layout,
    /// The peer understands headers.
    pub headers: bool,
    /// The peer supports message tracing.
    pub traces: bool,
    /// The peer understands the origin in `LS-`.
    pub origin_unsub: bool,
    /// Negotiated version of peer frames.
    pub frame_version: Option<u32>,
    /// Whether the connection uses TLS.
    pub tls: bool,
}

/// A registered connection to a peer.
#[derive(Debug)]
pub struct Link {
    /// Number among the connections.
    pub id: u64,
    /// Address of the peer's end.
    pub peer: SocketAddr,
    /// This server dialled.
    pub solicited: bool,
    /// The configuration names the peer.
    pub configured: bool,
    /// Start time.
    pub started: Instant,
    /// Start time in Unix nanoseconds.
    pub started_unix: i64,
    /// Negotiated parameters.
    pub agreement: Agreement,
    /// The level of outgoing compression, or the reason why there is none.
    pub compression: Mutex<Compression>,
    /// The write side.
    pub out: Arc<Outbound>,
    /// Inbound counters.
    pub received: Received,
    /// The peer's subscriptions.
    pub interest: Mutex<RemoteInterest>,
    /// Import (`publish`) and export (`subscribe`) permissions.
    permissions: RwLock<Option<Arc<Permissions>>>,
    /// Subjects whose receivers on the peer are congested.
    paused: RwLock<Vec<Paused>>,
    has_paused: AtomicBool,
    announced: AtomicBool,
    ready: AtomicBool,
    rtt_nanos: AtomicU64,
    active_millis: AtomicU64,
    reads: AtomicU64,
    pings_out: AtomicU32,
}

impl Link {
    /// A connection whose handshake is done.
    pub fn new(id: u64, peer: SocketAddr, out: Arc<Outbound>, agreement: Agreement) -> Self {
        Self {
            id,
            peer,
            solicited: false,
            configured: false,
            started: clock::now(),
            started_unix: clock::unix_nanos(),
            agreement,
            compression: Mutex::new(Compression::Off),
            out,
            received: Received::default(),
            interest: Mutex::default(),
            permissions: RwLock::default(),
            paused: RwLock::default(),
            has_paused: AtomicBool::new(false),
            announced: AtomicBool::new(false),
            ready: AtomicBool::new(false),
            rtt_nanos: AtomicU64::new(0),
            active_millis: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            pings_out: AtomicU32::new(0),
        }
    }

    /// Whether this connection carries the account.
    pub fn carries(&self, account: &str) -> bool {
        self.agreement.layout.slot(account) == self.agreement.slot
    }

    /// The account it is for alone: lines then do not name it.
    pub fn account(&self) -> Option<&str> {
        match &self.agreement.slot {
            Slot::Account(name) => Some(name),
            Slot::Pool(_) => None,
        }
    }

    /// Restricts what interest crosses the link.
    pub fn set_permissions(&self, permissions: Option<Arc<Permissions>>) {
        *self.permissions.write() = permissions;
    }

    /// Whether interest in this subject may be announced to the peer.
    pub fn may_import(&self, subject: &[u8]) -> bool {
        self.permissions.read().as_ref().is_none_or(|permissions| permissions.can_publish(subject))
    }

    /// Whether the peer's interest in this subject is accepted.
    pub fn may_export(&self, subject: &[u8]) -> bool {
        self.permissions.read().as_ref().is_none_or(|permissions| permissions.can_subscribe(subject, None))
    }

    /// Whether interest changes were buffered since the last call.
    pub fn take_announced(&self) -> bool {
        self.announced.load(Relaxed) && self.announced.swap(false, Ordering::AcqRel)
    }

    /// Buffers a message for the peer. Stored messages use the encoding of [`ack_reply`].
    pub fn send(&self, account: &str, message: &Message<'_>, routed_by: &[u8], queues: &[&[u8]]) -> Appended {
        let header_len = if self.agreement.headers { message.header_len } else { 0 };
        let payload =
            if self.agreement.headers { message.payload } else { &message.payload[message.header_len..] };
        self.out.append_message(payload, |buffer| {
            let is_stored = message.reply.is_some_and(|reply| reply.starts_with(ack_reply::PREFIX))
                && routed_by != message.subject;
            let envelope = encode::Envelope {
                subject: routed_by,
                reply: message.reply,
                stored_subject: is_stored.then_some(message.subject),
                header_len,
                total_len: payload.len(),
            };
            encode::message(buffer, self.line(account), &envelope, queues.iter().copied());
        })
    }

    /// Whether the peer understands `FLOW`.
    pub fn has_flow_control(&self) -> bool {
        self.agreement.frame_version.is_some_and(|version| version >= 2)
    }

    /// Records the peer's request to pause or resume a subject.
    pub fn set_paused(&self, account: &[u8], subject: &[u8], is_paused: bool) {
        let entry: Paused = (account.into(), subject.into());
        let mut paused = self.paused.write();
        paused.retain(|known| *known != entry);
        if is_paused && paused.len() < PAUSED_MAX {
            paused.push(entry);
        }
        self.has_paused.store(!paused.is_empty(), Relaxed);
    }

    /// Whether the peer has paused this literal subject.
    #[inline]
    pub(super) fn is_paused(&self, account: &str, literal: &[u8]) -> bool {
        let covers =
            |(name, pattern): &Paused| **name == *account.as_bytes() && subject::matches(literal, pattern);
        self.has_paused.load(Relaxed) && self.paused.read().iter().any(covers)
    }

    /// Marks the initial interest as sent. Frames are held back until then, so that they cannot overtake it.
    pub fn set_ready(&self) {
        self.ready.store(true, Ordering::Release);
    }

    /// Whether frames can be sent now.
    pub(super) fn accepts_frames(&self) -> bool {
        self.agreement.frame_version.is_some() && self.ready.load(Ordering::Acquire) && !self.out.is_closing()
    }

    /// Buffers a frame, unless it is too large or the backlog exceeds the lane's limit.
    pub(super) fn send_frame(&self, lane: Lane<'_>, parts: &[&[u8]]) -> bool {
        let size = parts.iter().map(|part| part.len()).sum();
        let pending_max = self.out.limits().pending_max;
        let backlog_max = if lane == Lane::Control { pending_max } else { pending_max / 2 };
        size <= FRAME_BYTES_MAX && self.out.append_frame(backlog_max, |line| encode::frame(line, size), parts)
    }

    /// Form of a line about `account`.
    fn line<'a>(&self, account: &'a str) -> Target<'a> {
        Target {
            link: LinkKind::Route,
            origin: None,
            account: self.account().is_none().then_some(account.as_bytes()),
        }
    }

    /// Something came from the peer.
    pub fn touch(&self) {
        self.reads.fetch_add(1, Relaxed);
        self.active_millis
            .store(u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX), Relaxed);
    }

    /// Number of reads from the connection so far.
    pub fn reads(&self) -> u64 {
        self.reads.load(Relaxed)
    }

    /// Time of the last traffic, since the connection began.
    pub fn last_active(&self) -> Duration {
        Duration::from_millis(self.active_millis.load(Relaxed))
    }

    /// Measured round trip, if any.
    pub fn rtt(&self) -> Option<Duration> {
        Some(self.rtt_nanos.load(Relaxed)).filter(|nanos| *nanos > 0).map(Duration::from_nanos)
    }

    /// Keeps a measured round trip.
    pub fn set_rtt(&self, rtt: Duration) {
        self.rtt_nanos.store(u64::try_from(rtt.as_nanos()).unwrap_or(u64::MAX).max(1), Relaxed);
    }

    /// PINGs that were not answered: counts `sent` more, or starts again with zero.
    pub fn count_pings(&self, sent: u32) -> u32 {
        if sent == 0 {
            self.pings_out.store(0, Relaxed);
            return 0;
        }
        self.pings_out.fetch_add(sent, Relaxed) + sent
    }
}

impl Announce for Link {
    fn interest(&self, account: &str, subject: &[u8], queue: Option<&[u8]>, count: u32) {
        if !self.carries(account) || !self.may_import(subject) {
            return;
        }
        let mut line = Vec::with_capacity(subject.len() + 64);
        if count == 0 {
            encode::unsubscribe(&mut line, self.line(account), subject, queue, self.agreement.origin_unsub);
        } else {
            encode::subscribe(&mut line, self.line(account), subject, queue.map(|queue| (queue, count)));
        }
        self.out.append(&line);
        self.announced.store(true, Ordering::Release);
    }

    fn id(&self) -> u64 {
        self.id
    }
}
