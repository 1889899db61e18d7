//! The shared write handle of a connection to another server.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use config::options::Compression;
use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use protocol::peer::encode::{self, Target};
use protocol::peer::{FRAME_BYTES_MAX, Link as LinkKind, ack_reply};
use routing::interest::{Announce, Line};
use routing::permission::Permissions;

use super::client::Received;
use super::link_kind::{Gateway, Kind, Leafnode};
use super::{Account, Subscription};
use crate::base::clock;
use crate::bus::reply_prefix::{self, Hash, Prefix};
use crate::bus::{Lane, Layout, Message, Slot};
use crate::transport::flush::DirtySet;
use crate::transport::outbound::{Appended, Outbound, Sent};

/// Subjects that may be paused on one route connection.
pub const PAUSED_MAX: usize = 256;
/// Room in a line for its sizes and separators.
const LINE_SYNTAX_BYTES: usize = 32;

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
    /// The peer understands the origin of a leafnode without a cluster.
    pub marks_leafnodes: bool,
    /// The peer understands `FRAME`, `FLOW` and `CREDIT`.
    pub speaks_frames: bool,
    /// The peer understands `WORKER`.
    pub names_workers: bool,
    /// The peer's stamps are valid in every account: it checks them itself, or is a remote with `trust_stamps`.
    pub keeps_stamps: bool,
    /// Whether the connection uses TLS.
    pub tls: bool,
}

impl Agreement {
    /// The parameters of a connection that is not part of a pool, with every optional feature off.
    pub fn single(peer_id: String, peer_name: String) -> Self {
        Self {
            peer_id,
            peer_name,
            slot: Slot::Pool(0),
            layout: Layout::default(),
            headers: false,
            traces: false,
            origin_unsub: false,
            marks_leafnodes: false,
            speaks_frames: false,
            names_workers: false,
            keeps_stamps: false,
            tls: false,
        }
    }
}

/// A message as it is written for a peer.
#[derive(Debug, Clone, Copy)]
pub(in crate::bus) struct Outgoing<'a> {
    pub(in crate::bus) account: &'a str,
    /// For a route, the cluster of the leafnode that published it.
    pub(in crate::bus) origin: Option<&'a [u8]>,
    /// For a route, the [client](crate::bus::worker) that has sent this pull request.
    pub(in crate::bus) worker: Option<&'a [u8]>,
    pub(in crate::bus) subject_prefix: Option<&'a Prefix>,
    pub(in crate::bus) subject: &'a [u8],
    pub(in crate::bus) reply_prefix: Option<&'a Prefix>,
    pub(in crate::bus) reply: Option<&'a [u8]>,
    /// See [`ack_reply`].
    pub(in crate::bus) stored_subject: Option<&'a [u8]>,
    pub(in crate::bus) header_len: usize,
    pub(in crate::bus) payload: &'a [u8],
}

impl<'a> Outgoing<'a> {
    #[inline]
    pub(in crate::bus) fn new(account: &'a str, message: &Message<'a>, routed_by: &'a [u8]) -> Self {
        let Message { subject, reply, header_len, payload } = *message;
        let is_stored =
            reply.is_some_and(|reply| reply.starts_with(ack_reply::PREFIX)) && routed_by != subject;
        Self {
            account,
            origin: None,
            worker: None,
            subject_prefix: None,
            subject: routed_by,
            reply_prefix: None,
            reply,
            stored_subject: is_stored.then_some(subject),
            header_len,
            payload,
        }
    }

    /// An upper bound of the line's length, without prefixes and queue groups.
    #[inline]
    fn line_len(&self) -> usize {
        let len = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
        let optional = len(self.origin) + len(self.reply) + len(self.stored_subject);
        self.account.len() + self.subject.len() + optional + LINE_SYNTAX_BYTES
    }
}

/// The links that have buffered changes of interest. A flush visits only these, however many links there are.
#[derive(Debug, Default)]
pub(in crate::bus) struct Unflushed {
    is_used: AtomicBool,
    links: Mutex<Vec<Weak<Link>>>,
}

impl Unflushed {
    pub(in crate::bus) fn is_empty(&self) -> bool {
        !self.is_used.load(Relaxed)
    }

    /// Moves the links into a set that is about to be flushed.
    #[inline]
    pub(in crate::bus) fn drain_into(&self, dirty: &mut DirtySet) {
        if !self.is_used.load(Relaxed) {
            return;
        }
        let links = {
            let mut links = self.links.lock();
            self.is_used.store(false, Relaxed);
            std::mem::take(&mut *links)
        };
        for link in links.iter().filter_map(Weak::upgrade) {
            link.announced.swap(false, Ordering::AcqRel);
            dirty.mark(&link.out);
        }
    }
}

/// A registered connection to a peer.
#[derive(Debug)]
pub struct Link {
    /// Number among the connections.
    pub id: u64,
    /// Route, leafnode or gateway.
    pub kind: Kind,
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
    /// Outbound frames, which `out` does not count.
    frames_sent: Received,
    /// The peer's subscriptions.
    pub interest: Mutex<RemoteInterest>,
    /// The description in the peer's `WORKER` line, while the message after it is delivered. Otherwise it is empty.
    pub worker: Mutex<Vec<u8>>,
    /// Set under the lock of `interest`, which then stays empty.
    pub(in crate::bus) is_detached: AtomicBool,
    /// The hash of a route's server ID or of a gateway's name, as routed replies have it.
    pub(in crate::bus) hash: Hash,
    /// The longest line that the peer is assumed to accept. A longer one would close the connection.
    pub(in crate::bus) line_max: AtomicUsize,
    /// The backlog at which a change of interest closes the link. The initial interest has no such limit.
    pub(in crate::bus) interest_backlog_max: AtomicUsize,
    has_reported_long_line: AtomicBool,
    unflushed: OnceLock<(Arc<Unflushed>, Weak<Self>)>,
    /// A route's import (`publish`) and export (`subscribe`) permissions.
    permissions: RwLock<Option<Arc<Permissions>>>,
    /// Whether they deny any export. Without that, forwarding a message takes no lock.
    denies_exports: AtomicBool,
    /// Set while new permissions are applied. Interest that ends meanwhile may have been announced under the old ones.
    pub(in crate::bus) are_permissions_changing: AtomicBool,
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
    /// A route whose handshake is done.
    pub fn new(id: u64, peer: SocketAddr, out: Arc<Outbound>, agreement: Agreement) -> Self {
        Self {
            id,
            kind: Kind::Route,
            is_detached: AtomicBool::new(false),
            hash: reply_prefix::hash(&agreement.peer_id),
            line_max: AtomicUsize::new(usize::MAX),
            interest_backlog_max: AtomicUsize::new(usize::MAX),
            has_reported_long_line: AtomicBool::new(false),
            unflushed: OnceLock::new(),
            peer,
            solicited: false,
            configured: false,
            started: clock::now(),
            started_unix: clock::unix_nanos(),
            agreement,
            compression: Mutex::new(Compression::Off),
            out,
            received: Received::default(),
            frames_sent: Received::default(),
            interest: Mutex::default(),
            worker: Mutex::default(),
            permissions: RwLock::default(),
            denies_exports: AtomicBool::new(false),
            are_permissions_changing: AtomicBool::new(false),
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

    /// Makes it a leafnode connection or a gateway.
    #[must_use]
    pub fn with_kind(mut self, mut kind: Kind) -> Self {
        match &mut kind {
            Kind::Route => {}
            Kind::Leafnode(leaf) => Arc::make_mut(&mut leaf.origin).link = self.id,
            Kind::Gateway(gateway) => self.hash = reply_prefix::hash(&gateway.name),
        }
        Self { kind, ..self }
    }

    /// Its state as a leafnode connection.
    #[inline]
    pub fn leafnode(&self) -> Option<&Leafnode> {
        if let Kind::Leafnode(leaf) = &self.kind { Some(leaf) } else { None }
    }

    /// Its state as a gateway.
    pub fn gateway(&self) -> Option<&Gateway> {
        if let Kind::Gateway(gateway) = &self.kind { Some(gateway) } else { None }
    }

    /// The form of its protocol lines.
    #[inline]
    pub fn protocol(&self) -> LinkKind {
        match self.kind {
            Kind::Route => LinkKind::Route,
            Kind::Leafnode(_) => LinkKind::Leaf,
            Kind::Gateway(_) => LinkKind::Gateway,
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
            Slot::Pool(_) | Slot::Replication => None,
        }
    }

    /// Restricts what interest crosses a route, and returns the old rules. Once the route is attached, use
    /// [`crate::bus::Bus::set_route_permissions`].
    pub fn set_permissions(&self, permissions: Option<Arc<Permissions>>) -> Option<Arc<Permissions>> {
        let mut current = self.permissions.write();
        let denies_exports = permissions.as_ref().is_some_and(|new| !new.subscribe.deny.is_empty());
        self.denies_exports.store(denies_exports, Relaxed);
        std::mem::replace(&mut current, permissions)
    }

    /// Whether interest in this subject may be announced to the peer.
    pub fn may_import(&self, subject: &[u8]) -> bool {
        self.permissions.read().as_ref().is_none_or(|permissions| permissions.can_publish(subject))
    }

    /// Whether the peer's interest in this subject is accepted.
    pub fn may_export(&self, subject: &[u8]) -> bool {
        self.permissions.read().as_ref().is_none_or(|permissions| permissions.can_subscribe(subject, None))
    }

    /// Whether a message may be sent for plain subscribers, or for one queue group. A peer's wildcard interest is
    /// accepted even if it covers denied subjects, so each message is checked.
    #[inline]
    pub(in crate::bus) fn may_send(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        match &self.kind {
            Kind::Route => !self.denies_exports.load(Relaxed) || !self.denies_export(subject, queue),
            Kind::Leafnode(leaf) => leaf.may_send(subject, queue),
            Kind::Gateway(_) => true,
        }
    }

    #[cold]
    fn denies_export(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        self.permissions
            .read()
            .as_ref()
            .is_some_and(|permissions| permissions.subscribe.denies(subject, queue))
    }

    /// Makes the link add itself to `unflushed` whenever it buffers interest.
    pub(in crate::bus) fn queue_flushes_in(self: &Arc<Self>, unflushed: &Arc<Unflushed>) {
        self.unflushed.get_or_init(|| (Arc::clone(unflushed), Arc::downgrade(self)));
    }

    /// Buffers a line of interest, without checking permissions.
    pub(in crate::bus) fn write_interest(
        &self,
        account: &str,
        Line { origin, subject, queue, count }: Line<'_>,
    ) {
        let length = account.len() + origin.len() + subject.len() + queue.map_or(0, <[u8]>::len);
        if length + LINE_SYNTAX_BYTES > self.line_max.load(Relaxed) {
            return self.report_long_line(account, subject);
        }
        let target = self.line(account, Some(origin).filter(|origin| !origin.is_empty()));
        let mut line = Vec::with_capacity(subject.len() + 64);
        if count == 0 {
            encode::unsubscribe(&mut line, target, subject, queue, self.agreement.origin_unsub);
        } else {
            encode::subscribe(&mut line, target, subject, queue.map(|queue| (queue, count)));
        }
        self.out.append_interest(&line, self.interest_backlog_max.load(Relaxed));
        if let Some((unflushed, link)) = self.unflushed.get()
            && !self.announced.swap(true, Ordering::AcqRel)
        {
            let mut links = unflushed.links.lock();
            links.push(Weak::clone(link));
            unflushed.is_used.store(true, Relaxed);
        }
    }

    /// Buffers a message for the peer. Stored messages use the encoding of [`ack_reply`].
    pub fn send(&self, account: &str, message: &Message<'_>, routed_by: &[u8], queues: &[&[u8]]) -> Appended {
        self.write(&Outgoing::new(account, message, routed_by), queues)
    }

    #[inline]
    pub(in crate::bus) fn write(&self, outgoing: &Outgoing<'_>, queues: &[&[u8]]) -> Appended {
        if outgoing.subject_prefix.is_some() || outgoing.reply_prefix.is_some() {
            return self.write_prefixed(outgoing, queues);
        }
        self.encode(outgoing, queues)
    }

    #[cold]
    fn write_prefixed(&self, outgoing: &Outgoing<'_>, queues: &[&[u8]]) -> Appended {
        let join = |prefix: Option<&Prefix>, rest| [prefix.map_or(&[][..], |prefix| prefix), rest].concat();
        let subject = join(outgoing.subject_prefix, outgoing.subject);
        let reply = outgoing.reply.map(|reply| join(outgoing.reply_prefix, reply));
        self.encode(&Outgoing { subject: &subject, reply: reply.as_deref(), ..*outgoing }, queues)
    }

    /// Writes the queue groups that fit into the line, or nothing if the subjects alone are too long.
    #[cold]
    fn encode_shortened(&self, outgoing: &Outgoing<'_>, queues: &[&[u8]]) -> Appended {
        self.report_long_line(outgoing.account, outgoing.subject);
        let Some(mut room) = self.line_max.load(Relaxed).checked_sub(outgoing.line_len()) else {
            return Appended::Closed;
        };
        let mut queues = queues.to_vec();
        queues.sort_by_key(|name| name.len());
        queues.retain(|name| room.checked_sub(name.len() + 1).map(|left| room = left).is_some());
        self.encode(outgoing, &queues)
    }

    /// Logs once per connection, since a publisher could fill the log.
    #[cold]
    fn report_long_line(&self, account: &str, subject: &[u8]) {
        if !self.has_reported_long_line.swap(true, Relaxed) {
            tracing::warn!(
                "{} - Subjects and queue groups of {:?} in account {account:?} exceed the {} bytes of a line to {:?} \
                 and are not forwarded in full: shorten them, or raise max_control_line on all servers",
                self.peer,
                String::from_utf8_lossy(&subject[..subject.len().min(64)]),
                self.line_max.load(Relaxed),
                self.agreement.peer_name,
            );
        }
    }

    fn encode(&self, outgoing: &Outgoing<'_>, queues: &[&[u8]]) -> Appended {
        let names_len: usize = queues.iter().map(|name| name.len() + 1).sum();
        if outgoing.line_len() + names_len > self.line_max.load(Relaxed) {
            return self.encode_shortened(outgoing, queues);
        }
        let Outgoing { account, origin, subject, reply, stored_subject, header_len, payload, .. } = *outgoing;
        let (header_len, payload) =
            if self.agreement.headers { (header_len, payload) } else { (0, &payload[header_len..]) };
        self.out.append_message(payload, |buffer| {
            if let Some(worker) =
                outgoing.worker.filter(|own| own.len() + LINE_SYNTAX_BYTES < self.line_max.load(Relaxed))
            {
                encode::worker(buffer, worker);
            }
            let envelope =
                encode::Envelope { subject, reply, stored_subject, header_len, total_len: payload.len() };
            encode::message(buffer, self.line(account, origin), &envelope, queues.iter().copied());
        })
    }

    /// Whether the link uses `CREDIT`. On a gateway, a window per round trip would be too low a rate.
    pub fn uses_credit(&self) -> bool {
        matches!(self.kind, Kind::Route) && self.agreement.speaks_frames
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
    pub(in crate::bus) fn is_paused(&self, account: &str, literal: &[u8]) -> bool {
        let covers =
            |(name, pattern): &Paused| **name == *account.as_bytes() && subject::matches(literal, pattern);
        self.has_paused.load(Relaxed) && self.paused.read().iter().any(covers)
    }

    /// Marks the initial interest as sent. Frames are held back until then, so that they cannot overtake it.
    pub fn set_ready(&self) {
        self.ready.store(true, Ordering::Release);
    }

    /// Whether frames can be sent now.
    pub(in crate::bus) fn accepts_frames(&self) -> bool {
        self.agreement.speaks_frames && self.ready.load(Ordering::Acquire) && !self.out.is_closing()
    }

    /// Buffers a frame, unless it is too large or the backlog exceeds the lane's limit.
    pub(in crate::bus) fn send_frame(&self, lane: Lane<'_>, parts: &[&[u8]]) -> bool {
        let size = parts.iter().map(|part| part.len()).sum();
        let pending_max = self.out.limits().pending_max;
        let backlog_max = if lane == Lane::Control { pending_max } else { pending_max / 2 };
        let is_sent = size <= FRAME_BYTES_MAX
            && self.out.append_frame(backlog_max, |line| encode::frame(line, size), parts);
        if is_sent {
            self.frames_sent.messages.fetch_add(1, Relaxed);
            self.frames_sent.bytes.fetch_add(size as u64, Relaxed);
        }
        is_sent
    }

    /// The outbound messages and frames.
    pub fn sent(&self) -> Sent {
        let (own, frames) = (self.out.sent(), &self.frames_sent);
        Sent {
            messages: own.messages + frames.messages.load(Relaxed),
            bytes: own.bytes + frames.bytes.load(Relaxed),
        }
    }

    /// Counts an inbound frame as a message.
    pub fn count_frame(&self, size: usize) {
        self.received.messages.fetch_add(1, Relaxed);
        self.received.bytes.fetch_add(size as u64, Relaxed);
    }

    /// Form of a line about `account`.
    #[inline]
    fn line<'a>(&self, account: &'a str, origin: Option<&'a [u8]>) -> Target<'a> {
        let link = self.protocol();
        let names_account = link != LinkKind::Leaf && self.account().is_none();
        Target { link, origin, account: names_account.then_some(account.as_bytes()) }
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

    /// Time of the last traffic, in Unix nanoseconds.
    pub fn last_active_unix(&self) -> i64 {
        self.started_unix.saturating_add(i64::try_from(self.last_active().as_nanos()).unwrap_or(0))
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
        self.leaf_interest(account, b"", subject, queue, count);
    }

    fn leaf_interest(&self, account: &str, origin: &[u8], subject: &[u8], queue: Option<&[u8]>, count: u32) {
        let is_allowed = match &self.kind {
            Kind::Route => {
                self.carries(account)
                    && (self.may_import(subject)
                        || (count == 0 && self.are_permissions_changing.load(Relaxed)))
            }
            Kind::Leafnode(leaf) => leaf.permits(|permissions| permissions.may_announce(subject, queue)),
            Kind::Gateway(_) => true,
        };
        if is_allowed {
            self.write_interest(account, Line { origin, subject, queue, count });
        }
    }

    fn marks_leafnodes(&self) -> bool {
        self.agreement.marks_leafnodes
    }

    fn id(&self) -> u64 {
        self.id
    }
}
