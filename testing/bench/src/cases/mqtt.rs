//! MQTT clients: delivery with QoS 0 and QoS 1, and idle connections.

use std::cell::Cell;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};

use super::deliver::Traffic;
use super::{Settings, connections};
use crate::client::{Client, Counter};
use crate::frames::{Expected, Load, payload};
use crate::measure::{Measure, Meter, Target, memory_at_end};
use crate::mqtt::{self, Version};
use crate::ports::free_addresses;
use crate::server::{Launcher, Server, Setup, is_mosquitto};

const TOPIC: &str = "bench/sensor/42";
const SIZE: usize = 128;
/// QoS 1 publishers, each with one message in flight.
const PUBLISHERS: usize = 100;

/// A case with MQTT clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mqtt {
    Qos0,
    Qos1,
    Connections,
}

impl Mqtt {
    pub(super) fn run(
        self,
        version: Version,
        launcher: Launcher<'_>,
        settings: &Settings,
    ) -> Result<Vec<Measure>> {
        let [clients, address] = free_addresses(2)?[..] else { unreachable!("two addresses") };
        let config = format!("server_name: bench\nmqtt {{ listen: \"{address}\" }}\n");
        let server = if is_mosquitto(launcher.program) {
            Server::start_mosquitto(launcher, address)?
        } else {
            Server::start_at(launcher.program, Setup::JetStream, launcher.pinning, clients, &config)?
        };
        let target = server.target();
        let measures = match self {
            Self::Qos0 => qos0(target, address, version, settings),
            Self::Qos1 => qos1(target, address, version, settings),
            Self::Connections => idle(target, address, version, settings),
        };
        measures.with_context(|| format!("server log: {}", server.log_tail()))
    }
}

fn idle(target: Target, address: SocketAddr, version: Version, settings: &Settings) -> Result<Vec<Measure>> {
    // The first client makes the server create its streams, which is no cost of a connection.
    let _first = Client::mqtt(address, version, "first")?;
    let count = Cell::new(0);
    connections::run(target, settings, || {
        Client::mqtt(address, version, &format!("idle{}", count.replace(count.get() + 1)))
    })
}

fn subscriber(address: SocketAddr, version: Version, qos: u8) -> Result<Client> {
    let mut client = Client::mqtt(address, version, "subscriber")?;
    let (subscribe, granted) = version.subscribe(&[TOPIC], qos);
    client.exchange(&subscribe, &granted)?;
    Ok(client)
}

fn qos0(target: Target, address: SocketAddr, version: Version, settings: &Settings) -> Result<Vec<Measure>> {
    let packet = version.publish(TOPIC, None, &payload(SIZE));
    let mut traffic = Traffic {
        load: Load::of(&packet),
        subscribers: vec![Counter::new(subscriber(address, version, 0)?, Expected::exactly(packet))?],
        publisher: Client::mqtt(address, version, "publisher")?,
        is_queue: false,
    };
    let mut measures = traffic.measure(target, settings)?;
    measures.extend(memory_at_end(target)?);
    Ok(measures)
}

fn qos1(target: Target, address: SocketAddr, version: Version, settings: &Settings) -> Result<Vec<Measure>> {
    let mut subscriber = subscriber(address, version, 1)?;
    let mut publishers = (0..PUBLISHERS)
        .map(|number| Client::mqtt(address, version, &format!("publisher{number}")))
        .collect::<Result<Vec<_>>>()?;
    flow(version, &mut publishers, &mut subscriber, settings.warm_up())?;
    let meter = Meter::start(target)?;
    let mut measures = meter.finish(flow(version, &mut publishers, &mut subscriber, settings.duration)?)?;
    measures.extend(memory_at_end(target)?);
    Ok(measures)
}

/// Publishes for a time, and returns the number of messages once the subscriber has received them all.
fn flow(
    version: Version,
    publishers: &mut [Client],
    subscriber: &mut Client,
    duration: Duration,
) -> Result<u64> {
    let deadline = Instant::now() + duration;
    let join = |thread: thread::ScopedJoinHandle<'_, Result<u64>>| {
        thread.join().map_err(|_| anyhow!("a client thread panicked"))?
    };
    thread::scope(|scope| {
        let count = publishers.len();
        let receiver = scope.spawn(move || receive(version, subscriber, count));
        let senders: Vec<_> = publishers
            .iter_mut()
            .map(|client| scope.spawn(move || publish(version, client, deadline)))
            .collect();
        let sent = senders.into_iter().map(join).sum::<Result<u64>>()?;
        let received = join(receiver)?;
        ensure!(received == sent, "{received} messages received, {sent} published");
        Ok(sent)
    })
}

/// The final byte of a publisher's last message.
const LAST: u8 = b'.';

fn publish(version: Version, client: &mut Client, deadline: Instant) -> Result<u64> {
    let mut packet = version.publish(TOPIC, Some(1), &payload(SIZE));
    let mut sent = 0;
    loop {
        let is_last = Instant::now() >= deadline;
        if is_last {
            packet.pop();
            packet.push(LAST);
        }
        client.exchange(&packet, &mqtt::puback([0, 1]))?;
        sent += 1;
        if is_last {
            return Ok(sent);
        }
    }
}

/// Acknowledges messages until it has the last one of each publisher.
fn receive(version: Version, client: &mut Client, mut publishers: usize) -> Result<u64> {
    let model = version.publish(TOPIC, Some(0), &payload(SIZE));
    let id_at = model.len() - SIZE - version.no_properties().len() - 2;
    let (mut received, mut acks) = (0, Vec::new());
    while publishers > 0 {
        let packet = client.bytes(model.len())?;
        ensure!(packet[..id_at] == model[..id_at], "unexpected packet: {packet:?}");
        acks.extend(mqtt::puback([packet[id_at], packet[id_at + 1]]));
        publishers -= usize::from(packet.last() == Some(&LAST));
        received += 1;
        if client.unread() < model.len() {
            client.send(&std::mem::take(&mut acks))?;
        }
    }
    Ok(received)
}
