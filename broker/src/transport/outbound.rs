//! The write side of a connection. Any task may append to it, and the task that flushes writes to the socket.
//!
//! At most one task writes at a time, so bytes leave in order. The lock is never held for a system call. A socket
//! that would block, and every compressed connection, gets a writer task that ends when the queue is empty. An idle
//! connection therefore has neither a buffer nor a task.
//!
//! Only a WebSocket pong or close holds the lock while it waits for a write in progress. The lock order is `state`,
//! then the WebSocket writer.

use std::io::{self, ErrorKind, IoSlice};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use codec::s2::Effort;
use parking_lot::Mutex;
use protocol::error::CloseReason;
use protocol::websocket::upgrade::Framing;
use protocol::websocket::{close, frame};
use tokio::time::{Instant, timeout_at};

use super::chunks::{ChunkQueue, Lease, Pressure};
use super::output::Output;
use super::stream::WriteHalf;

/// Chunks per vectored write.
const SLICES_MAX: usize = 32;
/// Writes that a flush makes before it hands over to a writer task, so that one receiver cannot hold a publisher.
const FLUSH_WRITES_MAX: usize = 4;
/// Percentage of `pending_max` at which publishers are slowed down.
const STALL_PERCENT: usize = 75;

/// How the write deadline is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteTimeout {
    /// The deadline covers a whole batch. The default for clients.
    Close,
    /// Any progress restarts the deadline. The default for routes.
    Retry,
}

/// Limits of the write side.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Maximum backlog in bytes.
    pub pending_max: usize,
    /// Time limit for writing.
    pub write_deadline: Duration,
    /// How the time limit is applied.
    pub write_timeout: WriteTimeout,
}

/// The shared write side of one connection.
pub struct Outbound {
    state: Mutex<State>,
    stream: Output,
    limits: Limits,
    /// Backlog above which publishers are slowed down.
    stall_bytes: usize,
    lease: Lease,
    /// Unwritten bytes of the current batch.
    in_flight: AtomicUsize,
    dirty: AtomicBool,
    /// It leads to another server, so the output of many tasks can share a write.
    is_link: bool,
    /// Set under the lock. Appends are refused from then on.
    closing: AtomicBool,
}

#[derive(Default)]
struct State {
    queue: ChunkQueue,
    writing: bool,
    reason: Option<CloseReason>,
    sent: Sent,
    /// The value of `sent.bytes` above which publishers are slowed down, if the peer grants credit.
    credit: Option<NonZeroU64>,
    /// Bytes of peer frames and interest in `queue` and in the current batch. They do not count against `pending_max`.
    queued_exempt: usize,
    batch_exempt: usize,
    carries_frames: bool,
    over_budget: bool,
    /// The WebSocket layer has pongs to write.
    owes_pongs: bool,
    /// The WebSocket layer has a close frame to write once the queue is empty.
    owes_close: bool,
    /// A change of compression for the next batch, and how much of `queue` precedes its start.
    compression: Option<Box<(Effort, usize)>>,
    on_drained: Option<Box<dyn Fn() + Send>>,
}

impl State {
    #[inline]
    fn lacks_credit(&self) -> bool {
        self.credit.is_some_and(|credit| self.sent.bytes > credit.get())
    }

    #[inline]
    fn has_output(&self) -> bool {
        !self.queue.is_empty() || self.owes_pongs || self.owes_close
    }
}

/// Messages and payload bytes appended since the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sent {
    /// Messages.
    pub messages: u64,
    /// Bytes of headers and payloads.
    pub bytes: u64,
}

/// Result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Appended {
    /// Queued.
    Ok,
    /// Queued, but the receiver is slow and the publisher should pause.
    Stall,
    /// Dropped, because the connection is closing.
    Closed,
    /// The backlog exceeded a limit, and the connection was closed.
    Overflow,
}

impl std::fmt::Debug for Outbound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outbound").field("pending", &self.pending()).finish_non_exhaustive()
    }
}

impl Outbound {
    /// Creates the write side of `stream`.
    pub fn new(stream: WriteHalf, limits: Limits, lease: Lease) -> Self {
        Self {
            state: Mutex::default(),
            stream: Output::new(stream),
            limits,
            stall_bytes: limits.pending_max / 100 * STALL_PERCENT,
            lease,
            in_flight: AtomicUsize::new(0),
            dirty: AtomicBool::new(false),
            is_link: false,
            closing: AtomicBool::new(false),
        }
    }

    /// Makes it the write side of a link, which slows publishers down from a backlog of `stall_bytes` at the latest.
    #[must_use]
    pub fn for_link(mut self, stall_bytes: usize) -> Self {
        (self.is_link, self.stall_bytes) = (true, self.stall_bytes.min(stall_bytes));
        self
    }

    /// Replaces the account of buffer memory. Nothing may have been appended yet.
    #[must_use]
    pub fn charged_to(mut self, lease: Lease) -> Self {
        self.lease = lease;
        self
    }

    /// Sends all bytes in WebSocket frames, and ends with a close frame.
    #[must_use]
    pub fn framed(mut self, framing: Framing) -> Self {
        self.stream.start_websocket(framing);
        self
    }

    /// Compresses the bytes appended from now on with S2, or changes the effort of that.
    pub fn set_compression(&self, effort: Effort) {
        let mut state = self.state.lock();
        let plain_bytes = match &state.compression {
            Some(change) => change.1,
            None if self.stream.has_s2() => 0,
            None => state.queue.len(),
        };
        state.compression = Some(Box::new((effort, plain_bytes)));
    }

    /// Sends WebSocket pong frames, ahead of the queue.
    pub(super) fn send_pongs(self: &Arc<Self>, pongs: &[u8]) {
        let mut state = self.state.lock();
        if let Some(mut writer) = self.stream.websocket().filter(|_| !self.is_closing()) {
            writer.queue_pongs(pongs);
            state.owes_pongs = true;
        }
        drop(state);
        self.flush();
    }

    /// Sets the WebSocket close frame that [`Self::finish`] sends in place of the one for its reason.
    pub(super) fn set_close_frame(&self, frame: Vec<u8>) {
        if let Some(mut writer) = self.stream.websocket() {
            writer.set_close(frame);
        }
    }

    /// Appends a message: the control line that `line` writes, the payload and CR LF.
    #[inline]
    pub fn append_message(&self, payload: &[u8], line: impl FnOnce(&mut Vec<u8>)) -> Appended {
        self.append_with(|state| {
            state.queue.push_line(&self.lease, line);
            state.queue.push(&self.lease, payload);
            state.queue.push(&self.lease, b"\r\n");
            state.sent.messages += 1;
            state.sent.bytes += payload.len() as u64;
        })
    }

    /// Appends a message without a trailing CR LF, as MQTT frames it.
    #[inline]
    pub fn append_packet(
        &self,
        properties: &[u8],
        payload: &[u8],
        header: impl FnOnce(&mut Vec<u8>),
    ) -> Appended {
        self.append_with(|state| {
            state.queue.push_line(&self.lease, header);
            if !properties.is_empty() {
                state.queue.push(&self.lease, properties);
            }
            state.queue.push(&self.lease, payload);
            state.sent.messages += 1;
            state.sent.bytes += payload.len() as u64;
        })
    }

    /// The backlog above which the connection is closed as a slow consumer.
    pub fn pending_max(&self) -> usize {
        self.limits.pending_max
    }

    /// Appends protocol bytes that are not a message.
    pub fn append(&self, bytes: &[u8]) -> Appended {
        self.append_with(|state| state.queue.push(&self.lease, bytes))
    }

    /// Appends a line of interest for a peer. The whole backlog may grow to `backlog_max` in place of `pending_max`.
    pub fn append_interest(&self, line: &[u8], backlog_max: usize) {
        let mut backlog = 0;
        self.append_with(|state| {
            state.queue.push(&self.lease, line);
            state.queued_exempt += line.len();
            backlog = self.in_flight.load(Ordering::Relaxed) + state.queue.len();
        });
        if backlog > backlog_max {
            self.abort(CloseReason::SlowConsumerPendingBytes);
        }
    }

    #[inline]
    fn append_with(&self, write: impl FnOnce(&mut State)) -> Appended {
        let mut state = self.state.lock();
        if self.is_closing() {
            return Appended::Closed;
        }
        write(&mut state);
        let pending = self.pending_messages(&state);
        let pressure = self.lease.pressure();
        if pending > self.limits.pending_max || pressure == Pressure::Exceeded {
            state.over_budget = pressure == Pressure::Exceeded;
            drop(state);
            self.abort(CloseReason::SlowConsumerPendingBytes);
            return Appended::Overflow;
        }
        if pending > self.stall_bytes || state.lacks_credit() || pressure == Pressure::High {
            Appended::Stall
        } else {
            Appended::Ok
        }
    }

    /// Whether more message bytes were appended than the peer has granted.
    pub fn lacks_credit(&self) -> bool {
        self.state.lock().lacks_credit()
    }

    /// Allows this many more message bytes before publishers are slowed down. Until the first call, only the
    /// backlog slows them.
    pub fn add_credit(&self, bytes: u32) {
        let credit = &mut self.state.lock().credit;
        *credit = NonZeroU64::new(credit.map_or(0, NonZeroU64::get).saturating_add(bytes.into()));
    }

    /// Appends a peer frame, unless more than `backlog_max` bytes are pending. Never closes the connection.
    pub fn append_frame(&self, backlog_max: usize, line: impl FnOnce(&mut Vec<u8>), parts: &[&[u8]]) -> bool {
        let mut state = self.state.lock();
        let before = state.queue.len();
        if self.is_closing() || self.in_flight.load(Ordering::Relaxed) + before > backlog_max {
            return false;
        }
        state.queue.push_line(&self.lease, line);
        for part in parts {
            state.queue.push(&self.lease, part);
        }
        state.queued_exempt += state.queue.len() - before;
        state.carries_frames = true;
        true
    }

    /// Marks the connection as needing a flush. If this returns true, the caller must flush it.
    #[inline]
    pub fn mark_dirty(&self) -> bool {
        !self.dirty.load(Ordering::Relaxed) && !self.dirty.swap(true, Ordering::AcqRel)
    }

    /// Undoes [`Self::mark_dirty`], so that other tasks flush their own output without waiting for the caller.
    pub(super) fn unmark(&self) {
        self.dirty.store(false, Ordering::Release);
    }

    pub(super) fn is_link(&self) -> bool {
        self.is_link
    }

    /// Writes as much as the socket accepts without blocking, and leaves the rest to a writer task.
    pub fn flush(self: &Arc<Self>) {
        self.unmark();
        let mut batch = {
            let mut state = self.state.lock();
            if state.writing || !state.has_output() {
                return;
            }
            self.begin_batch(&mut state)
        };
        let writes = if self.stream.compresses() { 0 } else { FLUSH_WRITES_MAX };
        for _ in 0..writes {
            match self.write_some(&mut batch) {
                Ok(false) => {}
                Ok(true) => {
                    let Some(next) = self.next_batch() else { return };
                    batch = next;
                }
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => break,
                Err(_) => return self.fail(batch, CloseReason::WriteError),
            }
        }
        tokio::spawn(Arc::clone(self).drain(batch));
    }

    /// Flushes, and returns the bytes that are left to another writer. If there are any, `on_drained` is called once the
    /// backlog is written, in place of an earlier one.
    pub fn flush_or_notify(self: &Arc<Self>, on_drained: Box<dyn Fn() + Send>) -> usize {
        self.flush();
        let mut state = self.state.lock();
        if !state.writing {
            return 0;
        }
        state.on_drained = Some(on_drained);
        self.in_flight.load(Ordering::Relaxed) + state.queue.len()
    }

    /// Makes the socket refuse data while it has this much that it cannot send yet. By default it takes megabytes.
    pub fn limit_unsent(&self, bytes: u32) -> io::Result<()> {
        self.stream.wire.limit_unsent(bytes)
    }

    /// Appends `last`, refuses further appends, and closes the connection once everything is written.
    pub fn finish(self: &Arc<Self>, last: &[u8], reason: CloseReason) {
        let mut state = self.state.lock();
        if self.closing.swap(true, Ordering::AcqRel) {
            return;
        }
        state.queue.push(&self.lease, last);
        state.reason = Some(reason);
        if let Some(mut writer) = self.stream.websocket() {
            writer.set_close(frame::close_frame(close::status(reason), reason.as_str()));
            state.owes_close = true;
        }
        let idle = !state.writing && !state.has_output();
        drop(state);
        if idle {
            self.stream.wire.shutdown();
        } else {
            self.flush();
        }
    }

    /// Closes the connection immediately and discards its backlog.
    pub fn abort(&self, reason: CloseReason) {
        let mut state = self.state.lock();
        self.closing.store(true, Ordering::Release);
        state.reason.get_or_insert(reason);
        let mut backlog = state.queue.take();
        drop(state);
        backlog.clear(&self.lease);
        self.stream.wire.shutdown();
    }

    /// The connection's limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Whether the connection uses WebSocket.
    pub fn is_websocket(&self) -> bool {
        self.stream.is_websocket()
    }

    /// Whether the connection uses TLS.
    pub fn is_tls(&self) -> bool {
        self.stream.wire.is_tls()
    }

    /// Whether the connection is closing or closed.
    #[inline]
    pub fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    /// The first reason given for closing.
    pub fn close_reason(&self) -> Option<CloseReason> {
        self.state.lock().reason
    }

    /// Whether the server-wide budget, and not the connection's own limit, closed it.
    pub fn exceeded_budget(&self) -> bool {
        self.state.lock().over_budget
    }

    /// Whether the backlog is long enough to slow down publishers.
    pub fn is_slow(&self) -> bool {
        self.pending() > self.stall_bytes || self.lease.pressure() != Pressure::None
    }

    /// Whether a route has enough messages queued to slow down publishers.
    pub fn is_stalled(&self) -> bool {
        self.pending_messages(&self.state.lock()) > self.stall_bytes
    }

    /// Whether consumers should wait for a client. They stop early, because more deliveries are under way.
    #[inline]
    pub fn is_backlogged(&self) -> bool {
        self.lease.is_backlogged(self.limits.pending_max) && !self.is_closing()
    }

    /// The backlog in bytes.
    pub fn pending(&self) -> usize {
        self.in_flight.load(Ordering::Relaxed) + self.state.lock().queue.len()
    }

    /// Outbound counters.
    pub fn sent(&self) -> Sent {
        self.state.lock().sent
    }

    /// The backlog without peer frames and interest.
    #[inline]
    fn pending_messages(&self, state: &State) -> usize {
        (self.in_flight.load(Ordering::Relaxed) + state.queue.len())
            .saturating_sub(state.queued_exempt + state.batch_exempt)
    }

    fn begin_batch(&self, state: &mut State) -> ChunkQueue {
        state.writing = true;
        state.owes_pongs = false;
        if let Some(change) = state.compression.take() {
            self.stream.set_s2(change.0, change.1);
        }
        if state.queue.is_empty()
            && std::mem::take(&mut state.owes_close)
            && let Some(mut writer) = self.stream.websocket()
        {
            writer.queue_close();
        }
        state.batch_exempt = std::mem::take(&mut state.queued_exempt);
        self.in_flight.store(state.queue.len(), Ordering::Relaxed);
        state.queue.take()
    }

    /// Takes the bytes appended during the last batch, or gives up the writer role if there are none.
    fn next_batch(&self) -> Option<ChunkQueue> {
        let mut state = self.state.lock();
        if state.has_output() {
            return Some(self.begin_batch(&mut state));
        }
        state.writing = false;
        state.batch_exempt = 0;
        if self.is_closing() {
            drop(state);
            self.stream.wire.shutdown();
        } else if let Some(on_drained) = state.on_drained.take() {
            drop(state);
            on_drained();
        }
        None
    }

    /// Makes one write without blocking. True once the whole batch has reached the socket.
    #[inline]
    fn write_some(&self, batch: &mut ChunkQueue) -> io::Result<bool> {
        if !batch.is_empty() {
            let written = self.stream.try_write(batch.slices(&mut [IoSlice::new(&[]); SLICES_MAX]))?;
            batch.advance(&self.lease, written);
            self.in_flight.store(batch.len(), Ordering::Relaxed);
        }
        if batch.is_empty() {
            self.stream.try_flush()?;
        }
        Ok(batch.is_empty())
    }

    fn fail(&self, mut batch: ChunkQueue, reason: CloseReason) {
        batch.clear(&self.lease);
        self.abort(reason);
    }

    /// The writer task.
    async fn drain(self: Arc<Self>, mut batch: ChunkQueue) {
        loop {
            if let Err(reason) = self.write_batch(&mut batch).await {
                return self.fail(batch, reason);
            }
            let Some(next) = self.next_batch() else { return };
            batch = next;
            self.share_thread().await;
        }
    }

    async fn write_batch(&self, batch: &mut ChunkQueue) -> Result<(), CloseReason> {
        // Replication must not make a route a slow consumer. A peer that accepts no bytes at all is stale.
        let (policy, late) = if self.state.lock().carries_frames {
            (WriteTimeout::Retry, CloseReason::StaleConnection)
        } else {
            (self.limits.write_timeout, CloseReason::SlowConsumerWriteDeadline)
        };
        let mut deadline = Instant::now() + self.limits.write_deadline;
        loop {
            let before = batch.len();
            let result = self.write_some(batch);
            if policy == WriteTimeout::Retry && batch.len() < before {
                deadline = Instant::now() + self.limits.write_deadline;
            }
            match result {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    let writable =
                        timeout_at(deadline, self.stream.wire.writable()).await.map_err(|_| late)?;
                    writable.map_err(|_| CloseReason::WriteError)?;
                }
                Err(_) => return Err(CloseReason::WriteError),
            }
            self.share_thread().await;
        }
    }

    /// Lets other tasks run between writes. Compressing one write takes up to a millisecond.
    async fn share_thread(&self) {
        if self.stream.compresses() {
            tokio::task::yield_now().await;
        } else {
            tokio::task::coop::consume_budget().await;
        }
    }
}
