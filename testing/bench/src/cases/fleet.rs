//! A fleet of MQTT devices with persistent sessions on three servers, and the loss of one of the servers.

use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::Value;

use super::Settings;
use crate::client::{Client, STORE_PATIENCE};
use crate::cluster::{Cluster, ELECTION_TIMEOUT, NAMES, lead_on_first, poll};
use crate::measure::{Measure, Meter, Target, Unit, memory, memory_growth};
use crate::mqtt::{self, Version};
use crate::ports::free_addresses;
use crate::server::{Launcher, Server, Setup, is_mosquitto};
use crate::session::Session;

/// The devices that connect at the same time.
const THREADS: usize = 100;
const COMMAND: &[u8] = b"on";

pub(super) fn run(launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let listeners = free_addresses(NAMES.len())?;
    if is_mosquitto(launcher.program) {
        let server = Server::start_mosquitto(launcher, listeners[0])?;
        return Ok(enrol(server.target(), &listeners[..1], settings)?.0);
    }
    let block = |index: usize| format!("mqtt {{ listen: \"{}\" }}\n", listeners[index]);
    let mut cluster = Cluster::start_with(launcher.program, Setup::JetStream, launcher.pinning, block)?;
    run_on(&mut cluster, &listeners, settings).with_context(|| cluster.log_tails())
}

fn run_on(cluster: &mut Cluster, listeners: &[SocketAddr], settings: &Settings) -> Result<Vec<Measure>> {
    let mut publisher = poll(ELECTION_TIMEOUT, || Client::mqtt(listeners[1], Version::V311, "publisher"))?;
    let mut session = Session::connect(cluster.target().address)?;
    // nats-server needs six consumers for each device, and allows 1,000 by default.
    let mut config = session.request("$JS.API.STREAM.INFO.$MQTT_msgs", "")?["config"].take();
    config["max_consumers"] = Value::from(i32::MAX);
    session.request("$JS.API.STREAM.UPDATE.$MQTT_msgs", &config.to_string())?;
    for stream in ["$MQTT_msgs", "$MQTT_sess"] {
        lead_on_first(&mut session, "STREAM", stream)?;
    }
    let (mut measures, _connections) = enrol(cluster.target(), listeners, settings)?;

    let affected = 0..(settings.sizes.fleet_sessions as usize).div_ceil(listeners.len());
    for device in affected.clone() {
        publisher.exchange(
            &Version::V311.publish(&command_topic(device), Some(1), COMMAND),
            &mqtt::puback([0, 1]),
        )?;
    }
    cluster.servers[0].kill()?;
    let killed = Instant::now();
    in_parallel(affected, |device| {
        let client = poll(STORE_PATIENCE, || connect(listeners[1 + device % 2], device, true))?;
        receive_command(client, device)
    })?;
    let value = killed.elapsed().as_nanos() as f64;
    measures.push(Measure { name: "resumed after", unit: Unit::Nanoseconds, value });
    Ok(measures)
}

/// Creates the sessions, with the first part on the first listener and so on. Returns the connections that stay open.
fn enrol(
    target: Target,
    listeners: &[SocketAddr],
    settings: &Settings,
) -> Result<(Vec<Measure>, Vec<TcpStream>)> {
    let count = settings.sizes.fleet_sessions as usize;
    let before = target.process.map(memory).transpose()?;
    let meter = Meter::start(target)?;
    let connections = in_parallel(0..count, |device| {
        let mut client = connect(listeners[device / count.div_ceil(listeners.len())], device, false)?;
        let filters = ["cmnd/{}/#", "config/{}", "ota/{}/+", "rpc/{}/request/+", "broadcast"];
        let filters = filters.map(|filter| filter.replace("{}", &device.to_string()));
        let (subscribe, granted) = Version::V311.subscribe(&filters, 1);
        client.exchange(&subscribe, &granted)?;
        Ok((device < settings.connections).then(|| client.into_stream()))
    })?;
    let mut measures = meter.finish(count as u64)?;
    thread::sleep(settings.duration);
    measures.extend(memory_growth(target, before, count * listeners.len(), "RSS per session and server")?);
    Ok((measures, connections.into_iter().flatten().collect()))
}

fn connect(address: SocketAddr, device: usize, is_known: bool) -> Result<Client> {
    let (client, is_present) = Client::persistent_mqtt(address, &format!("device{device}"))?;
    ensure!(is_present == is_known, "session present is {is_present}");
    Ok(client)
}

fn command_topic(device: usize) -> String {
    format!("cmnd/{device}/power")
}

/// Requires and acknowledges the device's message, which may be marked as a duplicate.
fn receive_command(mut client: Client, device: usize) -> Result<()> {
    let model = Version::V311.publish(&command_topic(device), Some(0), COMMAND);
    let id_at = model.len() - COMMAND.len() - 2;
    let packet = client.bytes(model.len()).context("the message is missing")?.to_vec();
    ensure!(
        packet[1..id_at] == model[1..id_at] && packet.ends_with(COMMAND),
        "unexpected packet: {packet:?}"
    );
    client.send(&mqtt::puback([packet[id_at], packet[id_at + 1]]))
}

fn in_parallel<T: Send>(devices: Range<usize>, work: impl Fn(usize) -> Result<T> + Sync) -> Result<Vec<T>> {
    let share = |first: usize| {
        let own = devices.clone().skip(first).step_by(THREADS);
        own.map(|device| work(device).with_context(|| format!("device {device}"))).collect::<Result<Vec<_>>>()
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS).map(|first| scope.spawn(move || share(first))).collect();
        let mut results = Vec::new();
        for thread in threads {
            results.extend(thread.join().map_err(|_| anyhow!("a client thread panicked"))??);
        }
        Ok(results)
    })
}
