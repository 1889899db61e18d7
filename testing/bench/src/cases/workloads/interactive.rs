//! Workloads of small messages whose clients wait for them.

use anyhow::Result;
use serde_json::json;

use super::rig::Rig;
use crate::cases::Settings;
use crate::driver::{Driver, Outcome};
use crate::measure::{Measure, Unit};

/// Messages per second whose latency is measured.
pub(super) const PACED_RATE: u64 = 500;
const PACED_BYTES: u64 = 128;
const BACKGROUND_STREAMS: usize = 2;
const PUBLISHER_STREAMS: usize = 4;

pub(super) fn latency(rig: &Rig<'_>, settings: &Settings, is_mixed: bool) -> Result<Vec<Measure>> {
    rig.create_stream(json!({"name": "SMALL"}), 0)?;
    let step = prepare_latency(rig, settings.sizes.paced_messages)?;
    if !is_mixed {
        return latency_alone(rig, &step);
    }
    let size = settings.sizes.message_kibibytes << 10;
    let rate = (settings.sizes.background_mebibytes << 20) as f64 / size as f64 / BACKGROUND_STREAMS as f64;
    let (outcome, background) = beside_publishers(rig, [(size, rate); BACKGROUND_STREAMS], &step)?;
    let mut measures = outcome.latencies()?;
    let value = background.iter().map(Outcome::bytes_per_second).sum();
    measures.push(Measure { name: "background rate", unit: Unit::BytesPerSecond, value });
    let value = outcome.server_cpu.as_nanos() as f64 / outcome.elapsed.as_secs_f64();
    measures.push(Measure { name: "CPU per second", unit: Unit::Nanoseconds, value });
    Ok(measures)
}

/// The same alone, for the time of the case, on a stream that has reached its limit.
pub(super) fn steady_latency(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let held = (settings.sizes.limit_mebibytes << 20) / PACED_BYTES;
    rig.create_stream(json!({"name": "SMALL", "max_msgs": held}), 0)?;
    rig.run(&format!("publish -stream SMALL -count {held} -size {PACED_BYTES} -window 4000"))?;
    let count = (settings.duration.as_secs_f64() * PACED_RATE as f64).ceil() as u64;
    latency_alone(rig, &prepare_latency(rig, count)?)
}

/// Creates the consumer, and returns the step that measures so many messages.
fn prepare_latency(rig: &Rig<'_>, count: u64) -> Result<String> {
    // No message may be redelivered during a stall.
    let config = json!({
        "durable_name": "SMALL", "deliver_policy": "new", "ack_policy": "explicit", "ack_wait": 600_000_000_000_u64,
    });
    let request = json!({"stream_name": "SMALL", "config": config});
    rig.session()?.request("$JS.API.CONSUMER.CREATE.SMALL.SMALL", &request.to_string())?;
    rig.lead_on(0, "CONSUMER", "SMALL.SMALL")?;
    Ok(format!("latency -stream SMALL -count {count} -size {PACED_BYTES} -rate {PACED_RATE}"))
}

fn latency_alone(rig: &Rig<'_>, step: &str) -> Result<Vec<Measure>> {
    let outcome = rig.run(step)?;
    Ok([outcome.latencies()?, vec![outcome.cpu_each("CPU each")]].concat())
}

/// Runs a step while other processes publish, each with a message size and rate, to a stream of its own. In a
/// cluster they use the second and third server, which also lead their streams.
pub(super) fn beside_publishers(
    rig: &Rig<'_>,
    loads: [(u64, f64); BACKGROUND_STREAMS],
    step: &str,
) -> Result<(Outcome, Vec<Outcome>)> {
    let mut publishers = Vec::new();
    for (number, (size, rate)) in loads.into_iter().enumerate() {
        let (name, server) = (format!("OTHER{number}"), (number + 1) % rig.servers.len());
        rig.create_stream(json!({"name": name}), server)?;
        let step = format!("background -stream {name} -size {size} -rate {rate}");
        publishers.push(Driver::start(&[rig.addresses()[server]], &step)?);
    }
    let mut driver = Driver::start(&rig.addresses(), step)?;
    publishers.iter_mut().try_for_each(Driver::proceed)?;
    let outcome = driver.measure(rig.processes())?;
    publishers.iter_mut().try_for_each(Driver::proceed)?;
    let background = publishers.iter_mut().map(Driver::outcome).collect::<Result<_>>()?;
    publishers.into_iter().chain([driver]).try_for_each(Driver::finish)?;
    Ok((outcome, background))
}

pub(super) fn publishers(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    for number in 0..PUBLISHER_STREAMS {
        rig.create_stream(json!({"name": format!("ORDERS{number}")}), number % rig.servers.len())?;
    }
    let step = format!("publish-acked -stream ORDERS -streams {PUBLISHER_STREAMS} -clients 48 -size 1024");
    timed(rig, settings, &step)
}

/// Waiting publishers that share one stream.
pub(super) fn waiting(rig: &Rig<'_>, settings: &Settings, clients: u32) -> Result<Vec<Measure>> {
    rig.create_stream(json!({"name": "SHARED0"}), 0)?;
    timed(rig, settings, &format!("publish-acked -stream SHARED -clients {clients} -size 256"))
}

/// Each client replaces the value of its key by compare-and-set.
pub(super) fn updates(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    rig.run(&format!("bucket -stream STATE -count 0 -replicas {}", rig.servers.len()))?;
    rig.lead_on(0, "STREAM", "KV_STATE")?;
    timed(rig, settings, "kv-update -stream STATE -clients 32 -size 256")
}

/// One waiting publisher, whose stream needs no sync.
pub(super) fn memory_publisher(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    rig.create_stream(json!({"name": "CACHE0", "storage": "memory"}), 0)?;
    timed(rig, settings, "publish-acked -stream CACHE")
}

/// Eight waiting publishers, and how much more they get than one.
pub(super) fn shared_syncs(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let run = |clients: u32| {
        rig.create_stream(json!({"name": format!("OF{clients}_0")}), 0)?;
        timed(rig, settings, &format!("publish-acked -stream OF{clients}_ -clients {clients} -size 1024"))
    };
    let (one, mut eight) = (run(1)?, run(8)?);
    eight.push(Measure {
        name: "times the rate of one",
        unit: Unit::Factor,
        value: eight[0].value / one[0].value,
    });
    Ok(eight)
}

/// Services start, and declare a stream and a consumer that exist already.
pub(super) fn declarations(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    timed(rig, settings, &format!("declare -stream ORDERS -clients 6 -replicas {}", rig.servers.len()))
}

pub(super) fn watches(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let flags = "-stream CONFIG -count 200";
    rig.run(&format!("bucket {flags} -replicas {}", rig.servers.len()))?;
    rig.lead_on(0, "STREAM", "KV_CONFIG")?;
    timed(rig, settings, &format!("kv-watch {flags} -clients 6"))
}

pub(super) fn service(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    timed(rig, settings, "service -clients 32")
}

fn timed(rig: &Rig<'_>, settings: &Settings, step: &str) -> Result<Vec<Measure>> {
    let outcome = rig.run(&format!("{step} -duration {}ms", settings.duration.as_millis()))?;
    Ok(outcome.costs())
}
