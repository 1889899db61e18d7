//! The read loop of a link. It parses operations, keeps the connection alive, reassembles frames, asks the peer to
//! pause congested subjects and logs the close. A [`Driver`] does what depends on the kind of link.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use config::options::Options;
use protocol::client::encode as text;
use protocol::error::{self, CloseReason, ParseError};
use protocol::peer::{Link as LinkKind, Message, PeerLimits, PeerOp as Op, Step, parse};
use tokio::task::JoinHandle;
use tokio::time::{sleep, sleep_until};

use super::Label;
use super::flow_control::FlowControl;
use crate::base::{Volume, clock};
use crate::bus::accounts::AccountCache;
use crate::bus::{Bus, Kind, Link, Publisher};
use crate::transport::Flow;
use crate::transport::buffer::ReadBuffer;
use crate::transport::input;

/// Delay of the first PING, which measures the RTT.
const FIRST_PING: Duration = Duration::from_secs(1);
/// Interval at which an idle connection checks whether paused subjects can resume.
const RESUME_POLL: Duration = Duration::from_millis(1);

/// The read side of a connection, with the bytes that arrived after the handshake.
pub struct Input {
    /// The socket.
    pub read: input::Input,
    /// Bytes that are not parsed yet.
    pub buffer: ReadBuffer,
    /// Parser limits.
    pub limits: PeerLimits,
}

/// The behaviour of one kind of link. Its methods run on the link's task and must not block.
pub trait Driver: Send + 'static {
    /// The interval between PINGs, and how many may stay unanswered.
    fn ping_settings(&self, options: &Options) -> (Duration, u32);

    /// Whether a message may be handled now. If not, it is offered again after [`Self::pause`].
    #[inline]
    fn admits(&mut self, _message: &Message<'_>) -> bool {
        true
    }

    /// Handles a message.
    fn message(&mut self, context: &mut Context, message: &Message<'_>) -> Flow;

    /// Handles an interest line, INFO, CONNECT or `-ERR`.
    fn operation(&mut self, context: &mut Context, op: &Op<'_>) -> Flow;

    /// Closes the link after malformed or oversized input.
    fn parse_error(&mut self, context: &Context, error: ParseError) -> Flow {
        context.violation(error, error::UNKNOWN_OPERATION)
    }

    /// Receives a complete frame.
    fn frame(&mut self, _context: &mut Context, _frame: Bytes) {}

    /// Runs after a PONG has updated the link's RTT.
    fn rtt_measured(&mut self, _context: &mut Context) {}

    /// Runs before each read is parsed, so that a reload can change the limits.
    fn update_limits(&mut self, _context: &Context, _limits: &mut PeerLimits) {}

    /// Runs after each read was delivered. The loop waits for the returned time and asks again before it reads.
    fn pause(&mut self, _context: &mut Context) -> Option<Duration> {
        None
    }

    /// Runs whenever a PING is due.
    fn on_ping_timer(&mut self, _context: &mut Context) {}

    /// Unregisters the link. Its interest is already removed.
    fn closed(&mut self, context: &mut Context);
}

/// The state of a session that its driver uses.
pub struct Context {
    /// The bus.
    pub bus: Arc<Bus>,
    /// The link's write handle.
    pub link: Arc<Link>,
    /// The link's name in the server log.
    pub label: Label,
    /// The session flushes it after each read.
    pub publisher: Publisher,
    /// The accounts that the peer has named.
    pub accounts: AccountCache,
}

impl Context {
    /// Logs a protocol error of the peer, sends `-ERR` and closes the link.
    pub fn violation(&self, detail: impl std::fmt::Display, reply: &str) -> Flow {
        tracing::error!("{} - {detail}", self.label);
        self.link.out.finish(&text::err(reply), CloseReason::ProtocolViolation);
        Flow::Close
    }
}

/// The read loop of one link.
pub struct Session<D> {
    driver: D,
    context: Context,
    flow_control: FlowControl,
    /// The frame being received, and its full size.
    frame: Option<(Vec<u8>, usize)>,
    /// The buffer starts with a message that the driver has not admitted yet.
    is_throttled: bool,
    /// The link has the worker of the next message.
    has_worker: bool,
    ping_sent: Option<Instant>,
    first_ping: Duration,
}

impl<D: Driver> Session<D> {
    /// A session for a registered link.
    pub fn new(bus: Arc<Bus>, link: Arc<Link>, driver: D) -> Self {
        let kind = match link.kind {
            Kind::Route => LinkKind::Route,
            Kind::Gateway(_) => LinkKind::Gateway,
            Kind::Leafnode(_) => LinkKind::Leaf,
        };
        let label = Label { kind, peer: link.peer, id: link.id };
        let publisher = Publisher::new(Arc::clone(&bus));
        let window = bus.buffers.route_window.get().copied().filter(|_| link.uses_credit());
        let context = Context { bus, link, label, publisher, accounts: AccountCache::default() };
        Self {
            driver,
            context,
            flow_control: FlowControl::new(window),
            frame: None,
            is_throttled: false,
            has_worker: false,
            ping_sent: None,
            first_ping: FIRST_PING,
        }
    }

    /// Sends the first PING without delay, for a peer that is known to have finished its handshake by then.
    pub fn with_immediate_ping(self) -> Self {
        Self { first_ping: Duration::ZERO, ..self }
    }

    /// Starts a task that reads until the link closes, and returns the reason. Aborting it leaves the link registered.
    pub fn spawn(mut self, mut input: Input) -> JoinHandle<CloseReason> {
        // An `async fn` that owned its arguments would store them twice.
        tokio::spawn(async move { self.run(&mut input).await })
    }

    async fn run(&mut self, input: &mut Input) -> CloseReason {
        let timer = sleep_until((clock::now() + self.first_ping).into());
        tokio::pin!(timer);
        loop {
            self.driver.update_limits(&self.context, &mut input.limits);
            if self.work(input) == Flow::Close || self.context.link.out.is_closing() {
                break;
            }
            self.context.publisher.flush();
            while let Some(pause) = self.driver.pause(&mut self.context) {
                Box::pin(sleep(pause)).await;
            }
            if std::mem::take(&mut self.is_throttled) {
                continue;
            }
            self.flow_control.update(&self.context.link, self.context.publisher.take_congestion());
            tokio::select! {
                biased;
                result = input.read.fill(&mut input.buffer, usize::MAX) => match result {
                    Ok(()) => self.context.link.touch(),
                    Err(reason @ CloseReason::ClientClosed) => break self.context.link.out.finish(b"", reason),
                    Err(reason) => break self.context.link.out.abort(reason),
                },
                () = &mut timer => {
                    let interval = self.ping();
                    self.driver.on_ping_timer(&mut self.context);
                    input.buffer.shrink();
                    timer.as_mut().reset((clock::now() + interval).into());
                }
                () = poll_after(RESUME_POLL), if self.flow_control.has_paused() => {}
            }
        }
        self.end()
    }

    /// Handles every complete operation in the buffer.
    fn work(&mut self, input: &mut Input) -> Flow {
        let mut received = Volume::default();
        let flow = loop {
            if !self.continue_frame(&mut input.buffer) {
                break Flow::Continue;
            }
            let (flow, consumed) = match parse(input.buffer.filled(), &input.limits) {
                Ok(Step::Op { op: Op::Message(message), consumed }) => {
                    if !self.driver.admits(&message) {
                        self.is_throttled = true;
                        break Flow::Continue;
                    }
                    received.add(message.payload.len());
                    let flow = self.driver.message(&mut self.context, &message);
                    if std::mem::take(&mut self.has_worker) {
                        self.context.link.worker.lock().clear();
                    }
                    (flow, consumed)
                }
                Ok(Step::Op { op, consumed }) => (self.handle(&op), consumed),
                Ok(Step::NeedMore { .. }) => break Flow::Continue,
                Err(error) => break self.driver.parse_error(&self.context, error),
            };
            input.buffer.consume(consumed);
            if flow == Flow::Close {
                break flow;
            }
        };
        input.buffer.settle();
        if received.messages > 0 {
            self.flow_control.count(received.bytes as usize);
            self.context.link.received.messages.fetch_add(received.messages, Relaxed);
            self.context.link.received.bytes.fetch_add(received.bytes, Relaxed);
        }
        flow
    }

    /// Moves buffered bytes into the frame being received, and delivers it when complete. False if more are needed.
    fn continue_frame(&mut self, buffer: &mut ReadBuffer) -> bool {
        let Some((mut frame, size)) = self.frame.take() else { return true };
        let count = buffer.filled().len().min(size - frame.len());
        frame.extend_from_slice(&buffer.filled()[..count]);
        buffer.consume(count);
        if frame.len() < size {
            self.frame = Some((frame, size));
            return false;
        }
        self.driver.frame(&mut self.context, frame.into());
        true
    }

    fn handle(&mut self, op: &Op<'_>) -> Flow {
        let Context { link, publisher, .. } = &mut self.context;
        match op {
            Op::Ping => {
                link.out.append(text::PONG);
                publisher.mark_dirty(&link.out);
            }
            Op::Pong => {
                link.count_pings(0);
                if let Some(sent) = self.ping_sent.take() {
                    link.set_rtt(clock::now().saturating_duration_since(sent));
                    self.driver.rtt_measured(&mut self.context);
                }
            }
            Op::Frame { size } if link.agreement.speaks_frames => {
                self.frame = Some((Vec::with_capacity(*size), *size));
            }
            Op::Flow { account, subject, is_paused } if link.agreement.speaks_frames => {
                link.set_paused(account, subject, *is_paused);
            }
            Op::Credit { bytes } if link.uses_credit() => link.out.add_credit(*bytes),
            Op::Frame { .. } | Op::Flow { .. } | Op::Credit { .. } => {
                return self
                    .context
                    .violation("FRAME, FLOW or CREDIT was not negotiated", error::UNKNOWN_OPERATION);
            }
            Op::Worker(description) => {
                description.trim_ascii().clone_into(&mut link.worker.lock());
                self.has_worker = true;
            }
            Op::Ok => {}
            _ => return self.driver.operation(&mut self.context, op),
        }
        Flow::Continue
    }

    /// Sends a PING, or closes a link whose PINGs stay unanswered. Returns the time until the next one.
    fn ping(&mut self) -> Duration {
        let Context { bus, link, label, .. } = &self.context;
        let (interval, unanswered_max) = self.driver.ping_settings(&bus.options());
        if link.count_pings(1) > unanswered_max {
            let counter = match label.kind {
                LinkKind::Route => &bus.stats.stale_routes,
                LinkKind::Gateway => &bus.stats.stale_gateways,
                LinkKind::Leaf => &bus.stats.stale_leafnodes,
            };
            counter.fetch_add(1, Relaxed);
            link.out.finish(&text::err(error::STALE_CONNECTION), CloseReason::StaleConnection);
        } else {
            self.ping_sent = Some(clock::now());
            link.out.append(text::PING);
            link.out.flush();
        }
        interval
    }

    fn end(&mut self) -> CloseReason {
        self.context.bus.detach(&self.context.link);
        self.driver.closed(&mut self.context);
        let Context { bus, link, label, publisher, .. } = &mut self.context;
        publisher.flush();
        let reason = link.out.close_reason().unwrap_or(CloseReason::ClientClosed);
        let (kind, slow) = match label.kind {
            LinkKind::Route => ("Router", &bus.stats.slow_routes),
            LinkKind::Gateway => ("Gateway", &bus.stats.slow_gateways),
            LinkKind::Leaf => ("Leafnode", &bus.stats.slow_leafnodes),
        };
        slow.fetch_add(u64::from(reason.is_slow_consumer()), Relaxed);
        tracing::info!("{label} - {kind} connection closed: {reason}");
        reason
    }
}

/// Unlike a bare `sleep`, this reads no clock in a disabled `select!` branch.
async fn poll_after(interval: Duration) {
    sleep(interval).await;
}
