//! The engine's `Host` and `Publisher` for one simulated process.

use std::sync::{Arc, Weak};
use std::time::Duration;

use api::event::ClientInfo;
use bytes::Bytes;
use engine::{
    Batch, Handler, Host, InterestObserver, Job, Lane, Now, Outbound, Publisher, Routes, Subscription,
    WalWriter,
};
use parking_lot::Mutex;
use store::Timestamp;
use store::disk::fault::FaultDisk;

use super::link::Connection;
use super::subscribers::Subscriber;
use super::world::{Event, Output, World};
use crate::message::{Message, is_for_clients, text};
use crate::plant::{Plant, alter_append};
use crate::time::EPOCH;

#[derive(Clone)]
pub(super) struct SimHost {
    pub(super) world: Arc<Mutex<World>>,
    pub(super) server: usize,
    /// The power can fail in the middle of a turn. Nothing leaves the server after that.
    pub(super) disk: FaultDisk,
    pub(super) wal: Weak<Mutex<Option<WalWriter>>>,
    /// The buffers of [`Plant::BuffersKept`].
    pub(super) leaked: Arc<Mutex<Vec<Vec<u8>>>>,
}

impl Host for SimHost {
    fn now(&self) -> Now {
        let mut world = self.world.lock();
        let time = world.thread_time();
        world.clock.note_reading(time);
        let wall = (EPOCH + time).cast_signed() + world.hardware[self.server].clock_offset;
        Now { monotonic: Duration::from_nanos(time), wall: Timestamp(wall) }
    }

    fn random(&self) -> u64 {
        self.world.lock().random.next_u64()
    }

    fn publisher(&self) -> Box<dyn Publisher> {
        Box::new(self.clone())
    }

    fn watch_interest(&self, account: &str, observer: InterestObserver) -> engine::InterestWatch {
        self.world.lock().endpoints[self.server].observers.push((account.to_owned(), Arc::new(observer)));
        Box::new(())
    }

    fn client(&self, _: u64) -> ClientInfo {
        ClientInfo::default()
    }

    fn routes(&self) -> Routes {
        let world = self.world.lock();
        let mut routes = world.routes(self.server);
        if world.planted.is(Plant::BusyRoutesClosed) {
            let is_busy = |to| world.network.queued(self.server, to, Connection::Replication) > 0;
            routes.peers.retain(|peer| !world.reach(self.server, &peer.server_id).is_some_and(is_busy));
        }
        routes
    }

    fn write_wal(&self, batch: Batch) {
        let mut world = self.world.lock();
        world.queue_batch(self.server, batch);
        if world.planted.is(Plant::ShardsAwaitSyncs) {
            world.charge_sync(self.server);
        }
    }

    /// The broker always writes in place when it can. Here a disk without latency mostly declines, so that the
    /// WAL thread is used as often as on a real one.
    fn write_wal_in_place(&self, batch: &Batch) -> Option<bool> {
        let mut world = self.world.lock();
        let declines = world.hardware[self.server].disk.sync_latency == 0 && !world.random.one_in(3);
        if declines || !world.endpoints[self.server].wal.is_idle(world.clock.now) {
            return None;
        }
        drop(world);
        let is_written = self.wal.upgrade()?.lock().as_mut()?.write_in_place(batch);
        let mut world = self.world.lock();
        world.endpoints[self.server].wal.busy_until = world.thread_time();
        Some(is_written)
    }

    fn spawn_read(&self, _: jetstream::effect::Priority, job: Job) {
        let world = &mut *self.world.lock();
        let begins_at = world.soon(world.conditions.thread_delay).max(world.thread_time());
        world.schedule(
            self.server,
            begins_at + world.hardware[self.server].read_latency,
            Event::Job(begins_at, job),
        );
    }

    fn spawn(&self, job: Job) {
        self.schedule_job(job, 0);
    }

    fn spawn_sync(&self, job: Job) {
        let latency = self.world.lock().hardware[self.server].block_sync_latency;
        self.schedule_job(job, latency);
    }
}

impl SimHost {
    fn schedule_job(&self, job: Job, latency: u64) {
        let world = &mut *self.world.lock();
        assert!(!world.planted.is(Plant::JobsPanic), "planted panic");
        let begins_at = world.soon(world.conditions.job_delay).max(world.thread_time()) + latency;
        let time = world.hardware[self.server].synced_at(begins_at);
        world.schedule(self.server, time, Event::Job(begins_at, job));
    }

    /// Runs a task that began at `began`, and returns the time at which it ends.
    pub(super) fn time_task(&self, began: u64, task: impl FnOnce()) -> u64 {
        self.world.lock().begin_task(began);
        task();
        self.world.lock().end_task()
    }

    fn has_subscriber(&self, account: &str, subject: &[u8], counts: impl Fn(&Subscriber) -> bool) -> bool {
        is_for_clients(subject)
            || self.world.lock().matching(self.server, account, subject).any(|(_, _, own)| counts(own))
    }
}

impl Publisher for SimHost {
    fn send(&mut self, account: &str, message: &Outbound<'_>) {
        if !self.disk.is_down() {
            let [to, subject, headers] = [message.to, message.subject, message.headers].map(text);
            let (reply, body) = (message.reply.map(text), Bytes::copy_from_slice(message.payload));
            let message = Box::new(Message { to, subject, reply, headers, body });
            let mut world = self.world.lock();
            if world.planted.is(Plant::BuffersKept) {
                self.leaked.lock().push(Vec::with_capacity(32 << 10));
            }
            world.charge_operation(self.server, message.size());
            world.emit(self.server, Output::Message { account: account.to_owned(), message });
        }
    }

    fn is_congested(&mut self, account: &str, subject: &[u8]) -> bool {
        let world = self.world.lock();
        !is_for_clients(subject)
            && world.matching(self.server, account, subject).any(|(server, _, own)| {
                own.handler.is_congested() || world.network.is_stalled(self.server, server)
            })
    }

    fn has_interest(&mut self, account: &str, subject: &[u8]) -> bool {
        self.has_subscriber(account, subject, |own| !own.handler.is_catch_all())
    }

    fn has_receiver(&mut self, account: &str, subject: &[u8], queue: &[u8]) -> bool {
        self.has_subscriber(account, subject, |own| {
            own.subject == subject && own.queue.as_deref().unwrap_or_default() == queue
        })
    }

    fn has_literal_interest(&mut self, account: &str, subject: &[u8]) -> bool {
        self.has_subscriber(account, subject, |own| own.subject == subject)
    }

    fn subscribe(
        &mut self,
        account: &str,
        subject: &[u8],
        queue: Option<&[u8]>,
        handler: Arc<dyn Handler>,
    ) -> Subscription {
        let mut world = self.world.lock();
        let id = world.next_id();
        let subscriber = Subscriber {
            account: account.to_owned(),
            subject: subject.to_vec(),
            queue: queue.map(Vec::from),
            handler,
        };
        world.endpoints[self.server].subscribers.insert(id, subscriber);
        world.announce_interest(account, subject);
        Box::new(id)
    }

    fn unsubscribe(&mut self, account: &str, subscription: Subscription) {
        self.withdraw(account, &subscription);
        if let Some(id) = subscription.downcast_ref::<u64>() {
            self.world.lock().endpoints[self.server].withdrawn.remove(id);
        }
    }

    fn withdraw(&mut self, account: &str, subscription: &Subscription) {
        let mut world = self.world.lock();
        if let Some(&id) = subscription.downcast_ref::<u64>()
            && let Some(subscriber) = world.endpoints[self.server].subscribers.remove(id)
        {
            world.announce_interest(account, &subscriber.subject);
            world.endpoints[self.server].withdrawn.insert(id, subscriber);
        }
    }

    fn send_frame(&mut self, server_id: &str, lane: Lane<'_>, parts: &[&[u8]]) -> bool {
        let mut world = self.world.lock();
        let connection = match lane {
            Lane::Account(_) => Connection::Account,
            Lane::Control => Connection::Control,
            Lane::Bulk if world.planted.is(Plant::BulkLaneDropped) => return true,
            Lane::Append
                if world.planted.is(Plant::AppendsAwaitAllServers)
                    && !(0..world.endpoints.len()).all(|other| world.is_connected(self.server, other)) =>
            {
                return true;
            }
            Lane::Append | Lane::Bulk => Connection::Replication,
        };
        let has_room = |to: &usize| world.network.accepts_frame(self.server, *to, connection);
        let Some(to) = world.reach(self.server, server_id).filter(|to| has_room(to) && !self.disk.is_down())
        else {
            return false;
        };
        let mut frame = parts.concat();
        if lane == Lane::Append && world.planted.is(Plant::AppendsAltered) {
            alter_append(&mut frame[parts[0].len()..]);
        }
        if let Some(body) = parts.get(1).filter(|body| body.starts_with(b"{")) {
            tracing::trace!("frame to n{to}: {}", text(body));
        }
        world.charge_operation(self.server, frame.len());
        let is_repeated = connection == Connection::Replication && world.planted.is(Plant::FramesRepeated);
        for bytes in std::iter::repeat_n(Bytes::from(frame), 1 + usize::from(is_repeated)) {
            world.emit(self.server, Output::Frame { to: server_id.into(), connection, bytes });
        }
        true
    }

    fn random(&mut self) -> u64 {
        Host::random(self)
    }

    fn flush(&mut self) {}
}
