//! The task of an MQTT connection: it waits for input, JetStream and timers, and runs the session.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use protocol::error::{self, CloseReason};
use tokio::time::{Instant, Sleep, sleep};

use super::accounts::Accounts;
use super::close::Close;
use super::connect;
use super::session::{self, Parsed, Session};
use crate::base::clock;
use crate::bus::{Client, MqttEvent};
use crate::client::{self, ClientService};
use crate::transport::buffer::ReadBuffer;
use crate::transport::input::Input;
use crate::transport::read_budget::Reservation;

/// The time without work after which a connection frees its buffers.
const SHRINK_AFTER: Duration = Duration::from_secs(1);
/// While memory is scarce, a connection with a read buffer above this size frees its buffers after each read.
const BUFFER_BYTES_FREE: usize = 4096;
const CLOSE_POLL: Duration = Duration::from_millis(250);
/// The timer of a connection that has no deadline.
const LONG_SLEEP: Duration = Duration::from_secs(86_400);

/// Serves a client until the connection ends. Rare steps are boxed, to keep an idle connection's task small.
pub(super) async fn serve(
    clients: Arc<ClientService>,
    accounts: Arc<Accounts>,
    client: Arc<Client>,
    mut input: Input,
) {
    let mut buffer = ReadBuffer::default();
    let mut session =
        match Box::pin(connect::admit((&clients, &accounts), &client, &mut input, &mut buffer)).await {
            Ok(session) => session,
            Err(close) => {
                session::close_socket(&clients, &client, &close);
                return clients.on_client_closed(&client, Box::default());
            }
        };
    let Err(close) = match Box::pin(session.open()).await {
        Ok(()) => run(&client, &mut session, &mut input, &mut buffer, clients.reservation()).await,
        Err(close) => Err(close),
    };
    drop((input, buffer));
    Box::pin(session.end(close)).await;
}

async fn run(
    client: &Client,
    session: &mut Session,
    input: &mut Input,
    buffer: &mut ReadBuffer,
    mut reservation: Option<Reservation>,
) -> Result<Infallible, Close> {
    let wake = session.wake();
    let timer = sleep(SHRINK_AFTER);
    tokio::pin!(timer);
    let mut shrink_at = Some(clock::now() + SHRINK_AFTER);
    loop {
        let bytes = buffer.filled().len();
        let has_lease = reservation.as_ref().is_some_and(Reservation::is_held);
        let parsed = if has_lease {
            Box::pin(session.handle_large_packets(buffer)).await?
        } else {
            session.handle_packets(buffer).await?
        };
        session.advance().await?;
        if let Some(own) = &mut reservation {
            let (size, is_new) = match parsed {
                Parsed::All { incomplete } => (incomplete, buffer.filled().len() < bytes),
                Parsed::Blocked => (0, true),
            };
            tokio::select! {
                biased;
                () = own.adjust(buffer, size, is_new, || client.holder()) => {}
                () = closed(client) => return Err(CloseReason::ClientClosed.into()),
            }
        }
        if buffer.size() > BUFFER_BYTES_FREE && buffer.filled().is_empty() && session.is_memory_scarce() {
            shrink(session, buffer, reservation.as_mut());
        }
        if let Some(congestion) = session.take_stall() {
            Box::pin(client::pause(congestion, bytes)).await;
        }
        if parsed == Parsed::Blocked && !session.is_blocked() {
            tokio::task::coop::consume_budget().await;
            continue;
        }
        set_timer(timer.as_mut(), session.deadline().into_iter().chain(shrink_at).min());
        let read_max = reservation.as_ref().map_or(usize::MAX, |own| own.read_max(buffer));
        if parsed != Parsed::Blocked && session::shared(client).has_event(MqttEvent::Replaced) {
            // A client that reconnects at once may have sent its last messages and DISCONNECT already.
            tokio::task::yield_now().await;
            input.fill(buffer, read_max).now_or_never().ok_or(CloseReason::DuplicateClientId)??;
            continue;
        }
        tokio::select! {
            biased;
            result = input.fill(buffer, read_max), if parsed != Parsed::Blocked => {
                result?;
                shrink_at = Some(session.note_input() + SHRINK_AFTER);
            }
            () = wake.notified() => shrink_at = Some(clock::now() + SHRINK_AFTER),
            () = &mut timer => {
                let now = clock::now();
                session.check_keep_alive(now)?;
                if reservation.as_ref().is_some_and(|own| own.is_overdue(now)) {
                    return Err(Close::error(CloseReason::StaleConnection, error::STALE_CONNECTION));
                }
                if shrink_at.is_some_and(|at| at <= now) {
                    shrink_at = shrink(session, buffer, reservation.as_mut()).then(|| now + SHRINK_AFTER);
                }
            }
        }
    }
}

/// Makes the timer fire by `deadline`. A running timer is never postponed, because firing early is harmless.
fn set_timer(timer: Pin<&mut Sleep>, deadline: Option<std::time::Instant>) {
    let deadline = Instant::from_std(deadline.unwrap_or_else(|| clock::now() + LONG_SLEEP));
    if timer.is_elapsed() || deadline < timer.deadline() {
        timer.reset(deadline);
    }
}

/// Returns once the connection was closed, for example by a takeover. One that does not read has to poll for that.
async fn closed(client: &Client) {
    while !client.out.is_closing() {
        Box::pin(sleep(CLOSE_POLL)).await;
    }
}

/// Frees memory. Returns whether a later call may free more.
fn shrink(session: &mut Session, buffer: &mut ReadBuffer, reservation: Option<&mut Reservation>) -> bool {
    let was_oversized = buffer.is_oversized();
    buffer.shrink();
    session.shrink();
    let is_held = reservation.is_some_and(|own| {
        own.release_unused();
        own.is_held()
    });
    is_held || (was_oversized && !buffer.is_oversized())
}
