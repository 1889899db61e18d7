//! The read loop of a client connection: parse, handle, and flush once per read.

use std::sync::Arc;
use std::time::Duration;

use protocol::client::{Op, ParseError, Publish, Step, parse};
use protocol::error::{self, CloseReason};
use tokio::time::{Instant, sleep, sleep_until};

use super::session::Session;
use crate::base::clock;
use crate::bus::{Client, Congestion, trace};
use crate::client::ClientService;
use crate::transport::Flow;
use crate::transport::buffer::{ReadBuffer, SIZE_MAX, SIZE_WIDE};
use crate::transport::input::Input;
use crate::transport::read_budget::Reservation;

/// Pause per read for a publisher whose receivers are slow.
const STALL: Duration = Duration::from_millis(5);
/// While a stream or route stays congested, the pause is repeated for each this many bytes read.
const STALL_BYTES: usize = 16 * 1024;
/// Pauses per read, so that the client's PINGs and other messages still get through.
const STALLS_MAX: usize = 40;
/// The output of a larger read is worth writes of its own.
const SMALL_READ_BYTES: usize = 4096;
/// Time for which a read buffer keeps the size of a large message.
const SHRINK_AFTER: Duration = Duration::from_secs(1);
/// Reads are widened only if `max_pending` is at least this, because one read fills a subscriber's buffer unchecked.
const WIDE_PENDING_MIN: usize = 64 * SIZE_WIDE;

/// Serves a client until the connection ends.
pub(super) async fn serve(service: Arc<ClientService>, client: Arc<Client>, mut input: Input) {
    let mut reservation = service.reservation();
    let mut session = Session::new(service, Arc::clone(&client));
    let mut buffer = ReadBuffer::default();
    let timer = sleep_until(Instant::from_std(session.deadline()));
    tokio::pin!(timer);
    let mut is_shrink_scheduled = false;
    loop {
        let read_max = reservation.as_ref().map_or(usize::MAX, |own| own.read_max(&buffer));
        tokio::select! {
            biased;
            result = input.fill(&mut buffer, read_max) => if let Err(reason) = result {
                break session.end(reason);
            },
            () = &mut timer => {
                buffer.shrink();
                if let Some(own) = &mut reservation {
                    own.release_unused();
                    if own.is_overdue(clock::now()) {
                        session.refuse(error::STALE_CONNECTION, CloseReason::StaleConnection);
                    }
                }
                if timer.deadline() >= Instant::from_std(session.deadline()) {
                    session.on_timer();
                }
                if client.out.is_closing() {
                    break session.end(CloseReason::ClientClosed);
                }
                is_shrink_scheduled = reservation.as_ref().is_some_and(Reservation::is_held);
                timer.as_mut().reset(deadline(&session, is_shrink_scheduled));
                continue;
            }
        }
        let bytes = buffer.filled().len();
        let (flow, incomplete) = work_within_limits(&mut session, &mut buffer, &mut reservation).await;
        if bytes <= SMALL_READ_BYTES {
            session.gather().await;
        }
        let stall = session.end_read();
        if flow == Flow::Close || client.out.is_closing() {
            break session.end(CloseReason::ClientClosed);
        }
        if let Some(own) = &mut reservation {
            let is_new = buffer.filled().len() < bytes;
            own.adjust(&mut buffer, incomplete, is_new, || client.holder()).await;
        } else if bytes == SIZE_MAX
            && !session.awaits_connect()
            && client.out.pending_max() >= WIDE_PENDING_MIN
        {
            buffer.widen();
        }
        if session.deadline_changed() {
            timer.as_mut().reset(Instant::from_std(session.deadline()));
            is_shrink_scheduled = false;
        }
        if !is_shrink_scheduled
            && (buffer.is_oversized() || reservation.as_ref().is_some_and(Reservation::is_held))
        {
            is_shrink_scheduled = true;
            timer.as_mut().reset(deadline(&session, true));
        }
        if stall {
            pause(session.take_congestion(), bytes).await;
        }
    }
}

fn deadline(session: &Session, must_shrink: bool) -> Instant {
    let own = Instant::from_std(session.deadline());
    if must_shrink { own.min(Instant::now() + SHRINK_AFTER) } else { own }
}

/// Slows down a publisher after a read of `bytes`.
pub(crate) async fn pause(congestion: Option<Box<Congestion>>, bytes: usize) {
    for _ in 0..(bytes / STALL_BYTES).clamp(1, STALLS_MAX) {
        sleep(STALL).await;
        if !congestion.as_deref().is_some_and(Congestion::persists) {
            break;
        }
    }
}

/// Runs [`work`], with the pauses that publish rate limits require.
async fn work_within_limits(
    session: &mut Session,
    buffer: &mut ReadBuffer,
    reservation: &mut Option<Reservation>,
) -> (Flow, usize) {
    loop {
        let (flow, incomplete) = work(session, buffer).await;
        if flow == Flow::Close || !session.must_pause(incomplete) {
            return (flow, incomplete);
        }
        if Box::pin(session.pause_for_rate_limit(buffer, reservation.as_mut())).await == Flow::Close {
            return (Flow::Close, 0);
        }
    }
}

/// Handles every whole operation in the buffer. Also returns the full size of an incomplete message, or zero.
async fn work(session: &mut Session, buffer: &mut ReadBuffer) -> (Flow, usize) {
    session.begin_read(buffer.filled().len());
    loop {
        let bytes = buffer.filled();
        if bytes.is_empty() {
            break;
        }
        if session.awaits_connect() && session.first_byte(bytes[0]).await == Flow::Close {
            return (Flow::Close, 0);
        }
        let parsed = parse(bytes, session.limits());
        if let Ok(Step::Op { op: Op::Publish(publish), .. }) = &parsed
            && session.exceeds_rate_limit(publish.payload.len())
        {
            return (Flow::Continue, 0);
        }
        if trace::is_on()
            && let Ok(Step::Op { consumed, .. }) = &parsed
        {
            trace::received(session.client(), &bytes[..*consumed], session.traced_payload_max());
        }
        let (flow, consumed) = match parsed {
            Ok(Step::Op { op: Op::Publish(ref publish), consumed }) if consumed <= SIZE_MAX => {
                let flow = session.publish(publish);
                if session.is_holding() {
                    Box::pin(session.await_leader(*publish)).await;
                }
                (flow, consumed)
            }
            Ok(Step::Op { op: Op::Publish(publish), consumed }) => {
                (Box::pin(publish_large(session, publish)).await, consumed)
            }
            Ok(Step::Op { op: Op::Connect(json), consumed }) => (session.connect(json).await, consumed),
            Ok(Step::Op { op, consumed }) => (session.handle(&op), consumed),
            Ok(Step::NeedMore { hint }) => return (Flow::Continue, hint),
            Err(error) => return (refuse(session, &error, bytes), 0),
        };
        buffer.consume(consumed);
        if flow == Flow::Close {
            return (Flow::Close, 0);
        }
    }
    buffer.settle();
    (Flow::Continue, 0)
}

async fn publish_large(session: &mut Session, publish: Publish<'_>) -> Flow {
    session.await_streams(publish.subject).await;
    let flow = session.publish(&publish);
    if session.is_holding() {
        session.await_leader(publish).await;
    }
    flow
}

fn refuse(session: &mut Session, error: &ParseError, bytes: &[u8]) -> Flow {
    if let ParseError::PayloadViolation { size } = error {
        session.trace_oversized(bytes, *size);
    }
    let reason = error.close_reason();
    match error.wire_error() {
        Some(text) => session.refuse(text, reason),
        None => session.close(reason),
    }
}
