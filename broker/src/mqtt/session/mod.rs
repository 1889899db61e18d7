//! The session of an authenticated MQTT client. It is owned by the connection's task.

mod admission;
mod context;
mod deliver;
mod filters;
mod groups;
mod lookahead;
mod publish;
mod responses;
mod resume;
mod retained;
mod state;
mod subscribe;
mod trace;
mod will;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use protocol::Step;
use protocol::error::CloseReason;
use protocol::mqtt::encode::Terms;
use protocol::mqtt::{Ack, Connect, Disconnect, Packet, Reason, Will, parse};
use tokio::sync::Notify;

use self::context::Context;
pub(super) use self::context::shared;
use self::deliver::Deliveries;
use self::publish::Inbound;
use self::state::StoredSession;
pub(super) use self::state::collision;
use self::subscribe::Changes;
pub(super) use self::trace::trace;
use super::accounts::AccountState;
use super::aliases::ALIAS_MAX;
use super::close::Close;
use super::outbox::{Action, Outbox, Source};
use super::pipeline::{ENTRIES_MAX, Pipeline, Reply};
use super::record::granted_expiry;
use super::registry::Seat;
use super::{session_streams, sweeper};
use crate::base::clock;
use crate::bus::{Client, Congestion, HOLD_POLL, MqttEvent, client_snapshot};
use crate::client::{ClientService, Login};
use crate::transport::buffer::{ReadBuffer, SIZE_MAX};

/// The interval at which a connection that a rate limit has paused notices a close or a new limit.
const PAUSE_POLL: Duration = Duration::from_millis(250);

/// How far the read buffer was handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Parsed {
    /// Every whole packet. `incomplete` is the size of the next one, or zero if that is unknown.
    All { incomplete: usize },
    /// Up to a packet that has to wait for JetStream or a rate limit.
    Blocked,
}

/// The state of one connection.
#[derive(Debug)]
pub(super) struct Session {
    cx: Context,
    stored: StoredSession,
    inbound: Inbound,
    deliveries: Deliveries,
    login: Option<Login>,
    /// When to ask the throttle again.
    paused_until: Option<Instant>,
    /// The time without input after which the connection is closed.
    silence_max: Option<Duration>,
    is_accepted: bool,
    will: Option<Box<Will>>,
}

impl Session {
    pub(super) fn new(
        clients: &Arc<ClientService>,
        client: &Arc<Client>,
        (login, account, seat): (Login, Arc<AccountState>, Seat),
        mut connect: Connect,
        is_id_assigned: bool,
    ) -> Self {
        let silence_max = Duration::from_millis(1500 * u64::from(connect.keep_alive));
        let will = connect.will.take().map(Box::new);
        let cx =
            Context::new(clients, client, (&login.binding, account, &seat.hash), connect, is_id_assigned);
        Self {
            stored: StoredSession::new(seat),
            inbound: Inbound::new(&cx),
            cx,
            deliveries: Deliveries::default(),
            login: Some(login),
            paused_until: None,
            silence_max: Some(silence_max).filter(|max| !max.is_zero()),
            is_accepted: false,
            will,
        }
    }

    /// Claims the session, resumes it if it is persistent, and sends CONNACK.
    pub(super) async fn open(&mut self) -> Result<(), Close> {
        if self.cx.client.out.is_closing() {
            return Err(CloseReason::ClientClosed.into());
        }
        let store = &self.cx.account.store;
        if store.prepare(Box::pin(session_streams::convert(store))).await? {
            sweeper::start(&self.cx.account);
        }
        Box::pin(super::releases::catch_up(&self.cx.account)).await;
        if let Some(will) = &self.will {
            will::check_will(&self.cx, will)?;
        }
        if self.cx.encoder.is_5() {
            Box::pin(store.enable_ttl()).await;
        }
        if self.cx.connect_options.clean_start {
            self.cx.account.registry.end_will_delay(&self.stored.seat.hash).await;
        }
        let resumed = self.stored.claim(&mut self.cx, self.will.is_some()).await?;
        let is_present = resumed.is_some();
        // The inspection covers a stream that was created until now.
        shared(&self.cx.client).take_event(MqttEvent::StreamCreated);
        let progress = resume::inspect_consumers(&mut self.cx).await?;
        let is_pending = |source: &Source| {
            progress.get(&*source.consumer).is_some_and(|own| source.sequence > own.ack_floor.stream_seq)
        };
        let exchanges = std::mem::take(&mut self.cx.record.exchanges);
        self.deliveries.outbox = Outbox::recover(exchanges, self.cx.record.newest_exchange, is_pending);
        self.deliveries.outbox.park(resumed.unwrap_or_default(), is_pending);
        if is_present && self.deliveries.outbox.is_idle() {
            self.deliveries.outbox.skip_to(rand::random());
        }
        self.accept(is_present);
        self.cx.update_marking();
        resume::resume_subscriptions(&mut self.cx, &mut self.deliveries, &progress).await
    }

    fn accept(&mut self, session_present: bool) {
        let expiry = self.cx.record.expiry.unwrap_or(u32::MAX);
        let terms = Terms {
            session_present,
            receive_max: ENTRIES_MAX,
            packet_max: u32::try_from(self.cx.settings.payload_max).unwrap_or(u32::MAX).max(1),
            alias_max: ALIAS_MAX,
            rejects_qos_2: self.cx.settings.rejects_qos_2,
            session_expiry: Some(expiry).filter(|expiry| *expiry != self.cx.connect_options.session_expiry),
            assigned_id: self.cx.connect_options.is_id_assigned.then_some(&self.cx.record.id),
        };
        shared(&self.cx.client).accept(&self.cx.client.out, &terms);
        self.is_accepted = true;
        self.cx.clients.log_connected(&self.cx.client);
    }

    /// Notified by JetStream's replies and deliveries.
    pub(super) fn wake(&self) -> Arc<Notify> {
        Arc::clone(&self.cx.mailbox.wake)
    }

    /// Records that bytes were read, and returns the time.
    pub(super) fn note_input(&mut self) -> Instant {
        self.cx.client.touch();
        self.cx.last_input = clock::now();
        self.cx.last_input
    }

    /// Handles the packets in the buffer.
    pub(super) async fn handle_packets(&mut self, buffer: &mut ReadBuffer) -> Result<Parsed, Close> {
        self.cx.refresh_binding();
        self.paused_until = None;
        while !self.inbound.pipeline.is_full() && !self.is_paused() {
            let (packet, mut consumed) = match parse(buffer.filled(), self.cx.limits())? {
                Step::Op { op, consumed } => (op, consumed),
                Step::NeedMore { hint } => {
                    // A large message is counted before it gets its buffer.
                    if let Some(throttle) = self.cx.throttle.as_mut().filter(|_| hint > SIZE_MAX) {
                        throttle.prepay(hint);
                        if throttle.is_paused() {
                            continue;
                        }
                    }
                    buffer.settle();
                    return Ok(Parsed::All { incomplete: hint });
                }
            };
            if let (Packet::Publish(publish), Some(throttle)) = (&packet, &mut self.cx.throttle)
                && !throttle.admit(publish.properties.as_bytes().len() + publish.payload.len())
            {
                continue;
            }
            if !matches!(packet, Packet::Subscribe(..) | Packet::Unsubscribe(..)) {
                trace(&self.cx.client, &packet);
            }
            match packet {
                Packet::Subscribe(..) => consumed = Box::pin(self.subscribe(buffer.filled())).await?,
                Packet::Unsubscribe(..) => consumed = Box::pin(self.unsubscribe(buffer.filled())).await?,
                Packet::Publish(publish) if !self.inbound.must_wait(&self.cx, &publish) => {
                    self.inbound.publish(&mut self.cx, &publish)?
                }
                Packet::Ack(ack, id) if ack != Ack::Release => self.deliveries.outbox.acknowledge(ack, id),
                Packet::Rejection(id) => self.deliveries.outbox.discard(id),
                Packet::Ping => self.inbound.reply_in_order(&mut self.cx, Reply::Ping),
                packet => Box::pin(self.handle_with_storage(packet, buffer.filled())).await?,
            }
            buffer.consume(consumed);
        }
        // The client's packets queue up behind the blocked one, so the wait does not count as silence.
        self.cx.last_input = clock::now();
        Ok(Parsed::Blocked)
    }

    /// The same for a connection that holds a lease for a large message. While memory is scarce, it returns only when
    /// the message is stored, so that the lease also bounds the copies in the pipeline.
    pub(super) async fn handle_large_packets(&mut self, buffer: &mut ReadBuffer) -> Result<Parsed, Close> {
        self.drain_if_scarce(buffer).await?;
        let parsed = self.handle_packets(buffer).await?;
        self.inbound.free_scratch();
        self.drain_if_scarce(buffer).await.map(|()| parsed)
    }

    async fn drain_if_scarce(&mut self, buffer: &mut ReadBuffer) -> Result<(), Close> {
        if self.is_memory_scarce() && !self.inbound.pipeline.is_empty() {
            buffer.shrink();
            self.inbound.drain_pipeline(&mut self.cx).await?;
            self.cx.last_input = clock::now();
        }
        Ok(())
    }

    /// Handles the SUBSCRIBE packets at the start of `input` together, and returns their size.
    async fn subscribe(&mut self, input: &[u8]) -> Result<usize, Close> {
        let run = lookahead::subscribes(input, self.cx.limits(), |packet| trace(&self.cx.client, packet));
        // The client's own retained messages are stored first.
        self.inbound.drain_pipeline(&mut self.cx).await?;
        Changes::new(&mut self.cx, &mut self.stored, &mut self.deliveries).subscribe(&run).await?;
        self.deliveries.deliver(&mut self.cx, &mut self.stored, &mut self.inbound.responses).await?;
        shared(&self.cx.client).release(&self.cx.client.out);
        self.cx.publisher.mark_dirty(&self.cx.client.out);
        Ok(run.bytes)
    }

    /// The same for UNSUBSCRIBE.
    async fn unsubscribe(&mut self, input: &[u8]) -> Result<usize, Close> {
        self.cx.flush();
        let run = lookahead::unsubscribes(input, self.cx.limits(), |packet| trace(&self.cx.client, packet));
        Changes::new(&mut self.cx, &mut self.stored, &mut self.deliveries).unsubscribe(&run).await?;
        Ok(run.bytes)
    }

    /// Handles a packet that may have to wait for JetStream before the next one is read. `input` starts with it.
    async fn handle_with_storage(&mut self, packet: Packet<'_>, input: &[u8]) -> Result<(), Close> {
        self.cx.flush();
        match packet {
            Packet::Publish(publish) => {
                self.inbound.drain_pipeline(&mut self.cx).await?;
                self.inbound.publish(&mut self.cx, &publish)?;
            }
            Packet::Ack(_, id) => self.inbound.release(&mut self.cx, id, input).await?,
            Packet::Disconnect(disconnect) => return Err(self.disconnect(disconnect).await),
            Packet::Connect(_)
            | Packet::Ping
            | Packet::Rejection(_)
            | Packet::Subscribe(..)
            | Packet::Unsubscribe(..) => {
                unreachable!("the parser refuses CONNECT, and the caller handles the others")
            }
        }
        Ok(())
    }

    async fn disconnect(&mut self, Disconnect { keeps_will, session_expiry }: Disconnect) -> Close {
        let stored_expiry = self.cx.record.expiry;
        if let Some(seconds) = session_expiry {
            if seconds > 0 && self.cx.connect_options.session_expiry == 0 {
                return Close::violation("DISCONNECT has a session expiry interval, but CONNECT had none");
            }
            self.cx.record.expiry =
                granted_expiry(super::settings(&self.cx.clients.bus().options()), seconds);
        }
        self.will.take_if(|_| !keeps_will);
        // The end is stored first, or another server could resume the session while this one deletes its consumers.
        if self.cx.record.expiry == Some(0)
            && stored_expiry != Some(0)
            && let Err(close) = self.stored.save(&mut self.cx, &self.deliveries.outbox).await
        {
            self.cx.record.expiry = stored_expiry;
            return close;
        }
        CloseReason::ClientClosed.into()
    }

    /// Whether the next packet waits for a rate limit, or for a message whose stream is changing its leader.
    fn is_paused(&mut self) -> bool {
        if self.cx.publisher.has_queued() {
            self.paused_until = Some(clock::now() + HOLD_POLL);
            return true;
        }
        let throttle = self.cx.throttle.as_mut().filter(|throttle| throttle.is_paused());
        let Some(wait) = throttle.and_then(|throttle| throttle.resume()) else { return false };
        self.paused_until = Some(clock::now() + wait.min(PAUSE_POLL));
        true
    }

    /// Whether [`Parsed::Blocked`] still holds.
    pub(super) fn is_blocked(&self) -> bool {
        self.inbound.pipeline.is_full() || self.paused_until.is_some()
    }

    /// Acts on JetStream's replies and deliveries, and writes everything out.
    pub(super) async fn advance(&mut self) -> Result<(), Close> {
        self.inbound.advance_pipeline(&mut self.cx)?;
        if shared(&self.cx.client).take_event(MqttEvent::StreamCreated) {
            Box::pin(self.stored.save_if_lost(&mut self.cx, &self.deliveries.outbox)).await?;
            Box::pin(resume::recreate_consumers(&mut self.cx, &mut self.deliveries)).await?;
        }
        if shared(&self.cx.client).take_event(MqttEvent::PermissionsChanged) {
            Box::pin(resume::resume_permitted(&mut self.cx, &mut self.deliveries)).await?;
        }
        self.deliveries.deliver(&mut self.cx, &mut self.stored, &mut self.inbound.responses).await?;
        if let Some(withheld) = self.deliveries.take_withheld(&self.cx) {
            Box::pin(resume::separate_forbidden(&mut self.cx, &mut self.stored, &self.deliveries, withheld))
                .await?;
        }
        self.cx.flush();
        if self.cx.client.out.is_closing() { Err(CloseReason::ClientClosed.into()) } else { Ok(()) }
    }

    /// If a slow receiver asks the client to pause: the congestion, if it is known.
    pub(super) fn take_stall(&mut self) -> Option<Option<Box<Congestion>>> {
        self.cx.publisher.take_stalled().then(|| {
            self.cx.clients.bus().stats.stalled_clients.fetch_add(1, Relaxed);
            self.cx.publisher.take_congestion()
        })
    }

    /// When the session has work without input or a notification.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let deadlines = [
            self.silence_max.map(|max| self.cx.last_input + max),
            self.inbound.pipeline.deadline(self.cx.settings.timeout),
            self.paused_until,
            self.deliveries.deadline(),
            self.inbound.responses.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    pub(super) fn check_keep_alive(&self, now: Instant) -> Result<(), Close> {
        if self.is_blocked() || self.silence_max.is_none_or(|max| now < self.cx.last_input + max) {
            return Ok(());
        }
        self.cx.clients.bus().stats.stale_connections.fetch_add(1, Relaxed);
        Err(Close::error(CloseReason::StaleConnection, "no packet within 1.5 times the keep-alive interval"))
    }

    /// Whether the connection should keep no buffers for later packets.
    pub(super) fn is_memory_scarce(&self) -> bool {
        self.inbound.pipeline.is_memory_scarce()
    }

    /// Frees the memory that an idle connection does not need.
    pub(super) fn shrink(&mut self) {
        self.inbound.shrink();
        self.deliveries.outbox.shrink();
    }

    /// Closes the connection, finishes its stored work and publishes its will.
    pub(super) async fn end(mut self: Box<Self>, close: Close) {
        // The consumers stop first, so that a message published after the close is not spent on this connection.
        self.deliveries.detach_all(&mut self.cx);
        close_socket(&self.cx.clients, &self.cx.client, &close);
        let lost = client_snapshot::lost(&self.cx.client);
        self.cx.client.subscriptions.lock().clear(&self.cx.binding.account, true);
        self.cx.flush();
        self.login = None;
        self.cx.refresh_binding();
        let is_replaced = self.cx.client.out.close_reason() == Some(CloseReason::DuplicateClientId)
            || self.stored.seat.is_outdated();
        if is_replaced {
            let (peer, id) = (self.cx.client.peer, self.cx.client.id);
            tracing::warn!(
                "{peer} - cid:{id} - Closing because another connection uses the same MQTT client ID"
            );
        }
        // A storage error that closed the connection would only be logged again.
        if self.inbound.drain_pipeline(&mut self.cx).await.is_err() {
            self.inbound.pipeline = Pipeline::new(self.cx.account.memory.share());
        }
        let is_logged_out = shared(&self.cx.client).is_logged_out()
            || self.cx.client.out.close_reason() == Some(CloseReason::AuthenticationExpired);
        // nats-server drops the will of a replaced connection, which MQTT 5 does not allow.
        if self.is_accepted
            && (!is_replaced || self.cx.encoder.is_5())
            && !self.stored.seat.is_outdated()
            && !is_logged_out
            && let Some(will) = self.will.take()
        {
            let outcome = will::publish_will(&mut self.cx, &mut self.inbound, &self.stored, will).await;
            self.log_failure("Cannot publish the will", outcome);
        }
        self.inbound.responses.end_requests(&mut self.cx);
        if self.stored.is_claimed() && !is_replaced {
            let outcome = self.leave().await;
            self.log_failure("Cannot update the session", outcome);
        } else if self.is_accepted && self.cx.record.clean {
            // The new connection deletes the consumers that the record names, but may do so before they are created.
            let outcome = state::discard(&self.cx, &self.cx.record).await;
            self.log_failure("Cannot delete the session's consumers", outcome);
        } else if self.is_accepted {
            let outcome = self.stored.hand_over(&mut self.cx, &self.deliveries.outbox).await;
            self.log_failure("Cannot update the session", outcome);
        }
        self.cx.flush();
        self.cx.clients.on_client_closed(&self.cx.client, lost);
        self.deliveries.groups.finish_pulls(&self.cx);
    }

    /// Deletes a session that ends with its connection, or stores its deadline and its last acknowledgements.
    async fn leave(&mut self) -> Result<(), Close> {
        if self.cx.record.expiry == Some(0) {
            return self.stored.delete(&self.cx).await;
        }
        // The outbox of a session that was never resumed lacks the stored exchanges.
        if !self.is_accepted {
            return Ok(());
        }
        let (mut actions, must_save) = self.deliveries.outbox.take_actions();
        let has_new_expiry = self.stored.suspend(&mut self.cx, &self.deliveries.outbox, must_save).await?;
        actions.retain(|action| !matches!(action, Action::Publish(..)));
        self.deliveries.perform(&mut self.cx, actions);
        self.cx.flush();
        if has_new_expiry { Box::pin(state::update_thresholds(&self.cx)).await } else { Ok(()) }
    }

    fn log_failure(&self, task: &str, outcome: Result<(), Close>) {
        if let Err(Close { error: Some(error), .. }) = outcome {
            self.cx.log_error(format_args!("{task}: {error}"));
        }
    }
}

/// Logs the error of `close`, and closes the socket after its CONNACK or DISCONNECT.
pub(super) fn close_socket(clients: &ClientService, client: &Client, close: &Close) {
    if let Some(error) = &close.error {
        clients.log_client_error(client, error);
    }
    // The state of JetStream is for the operator's log only.
    let explanation = close.error.as_deref().filter(|_| close.code != Some(Reason::ServerUnavailable));
    let last = shared(client).last_packet(close.code, close.reason, explanation.unwrap_or_default());
    client.out.finish(&last, close.reason);
}
