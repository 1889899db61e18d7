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

use super::world::{ACCOUNT_LANE, Event, Subscriber, World};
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
}

impl Host for SimHost {
    fn now(&self) -> Now {
        let world = self.world.lock();
        let wall = (EPOCH + world.clock.now).cast_signed() + world.clock_offsets[self.server];
        Now { monotonic: Duration::from_nanos(world.clock.now), wall: Timestamp(wall) }
    }

    fn random(&self) -> u64 {
        self.world.lock().random.next_u64()
    }

    fn publisher(&self) -> Box<dyn Publisher> {
        Box::new(self.clone())
    }

    fn watch_interest(&self, account: &str, observer: InterestObserver) {
        self.world.lock().endpoints[self.server].observers.push((account.to_owned(), Arc::new(observer)));
    }

    fn client(&self, _: u64) -> ClientInfo {
        ClientInfo::default()
    }

    fn routes(&self) -> Routes {
        self.world.lock().routes(self.server)
    }

    fn write_wal(&self, batch: Batch) {
        let world = &mut *self.world.lock();
        if world.endpoints[self.server].wal_queue.is_empty() {
            let time = world.soon(world.conditions.wal_delay);
            world.schedule(self.server, time, Event::WriteWal);
        }
        world.endpoints[self.server].wal_queue.push(batch);
    }

    fn write_wal_in_place(&self, batch: &Batch) -> Option<bool> {
        let mut world = self.world.lock();
        if !world.endpoints[self.server].wal_queue.is_empty() || !world.random.one_in(3) {
            return None;
        }
        drop(world);
        Some(self.wal.upgrade()?.lock().as_mut()?.write_in_place(batch))
    }

    fn spawn(&self, job: Job) {
        let world = &mut *self.world.lock();
        assert!(!world.planted.is(Plant::JobsPanic), "planted panic");
        if !world.planted.is(Plant::JobsDropped) {
            let time = world.soon(world.conditions.job_delay);
            world.schedule(self.server, time, Event::Job(job));
        }
    }
}

impl SimHost {
    fn has_subscriber(&self, account: &str, subject: &[u8], counts: impl Fn(&Subscriber) -> bool) -> bool {
        is_for_clients(subject)
            || self.world.lock().matching(self.server, account, subject).any(|(_, _, own)| counts(own))
    }
}

impl Publisher for SimHost {
    fn send(&mut self, account: &str, message: &Outbound<'_>) {
        // The workload does not subscribe to advisories.
        if !self.disk.is_down() && !message.to.starts_with(b"$JS.EVENT.") {
            let [to, subject, headers, body] =
                [message.to, message.subject, message.headers, message.payload].map(text);
            self.world.lock().publish(
                self.server,
                account,
                Message { to, subject, reply: message.reply.map(text), headers, body },
            );
        }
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
        let mut world = self.world.lock();
        if let Some(subscriber) = subscription
            .downcast_ref::<u64>()
            .and_then(|id| world.endpoints[self.server].subscribers.remove(id))
        {
            world.announce_interest(account, &subscriber.subject);
        }
    }

    fn send_frame(&mut self, server_id: &str, lane: Lane<'_>, parts: &[&[u8]]) -> bool {
        let mut world = self.world.lock();
        let to = world.endpoints.iter().position(|endpoint| endpoint.id.as_deref() == Some(server_id));
        let to = to.filter(|to| world.is_connected(self.server, *to) && !self.disk.is_down());
        let (Some(to), Some(from)) = (to, world.endpoints[self.server].id.clone()) else { return false };
        world.record_traffic(parts);
        let mut frame = parts.concat();
        if lane == Lane::Append && world.planted.is(Plant::AppendsAltered) {
            alter_append(&mut frame[parts[0].len()..]);
        }
        if let Some(body) = parts.get(1).filter(|body| body.starts_with(b"{")) {
            tracing::trace!("frame to n{to}: {}", text(body));
        }
        let lane = match lane {
            Lane::Account(_) => ACCOUNT_LANE,
            Lane::Control => 1,
            Lane::Append => 2,
            Lane::Bulk if world.planted.is(Plant::BulkLaneDropped) => return true,
            Lane::Bulk => 3,
        };
        let bytes = Bytes::from(frame);
        world.transmit(self.server, to, lane, || Event::Frame {
            from: Arc::clone(&from),
            bytes: bytes.clone(),
        });
        true
    }

    fn random(&mut self) -> u64 {
        Host::random(self)
    }

    fn flush(&mut self) {}
}
