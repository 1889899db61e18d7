//! A subscriber that repeatedly falls behind and catches up, so the server's outbound buffer fills and drains.

use std::time::Instant;

use anyhow::{Result, ensure};

use super::{SUBJECT, Settings};
use crate::client::{Client, Counter, PATIENCE};
use crate::frames::{Expected, Load};
use crate::measure::{Measure, Meter, Target, Unit, memory_at_end, page_faults};

/// Half the default `max_pending`: neither server stalls the publisher or disconnects the subscriber.
const BACKLOG_BYTES: u64 = 32 * 1024 * 1024;

pub(super) fn run(target: Target, settings: &Settings, size: usize) -> Result<Vec<Measure>> {
    let mut subscriber = Client::connect(target.address)?;
    subscriber.send(format!("SUB {SUBJECT} 1\r\n").as_bytes())?;
    subscriber.round_trip()?;
    let mut subscriber = Counter::new(subscriber, Expected::one(SUBJECT, "1", size))?;
    let mut publisher = Client::connect(target.address)?;
    let load = Load::repeated(SUBJECT, size);
    burst(&mut publisher, &mut subscriber, &load)?;

    let faults = target.process.map(page_faults).transpose()?;
    let (meter, started) = (Meter::start(target)?, Instant::now());
    let mut count = 0;
    while count == 0 || started.elapsed() < settings.duration {
        count += burst(&mut publisher, &mut subscriber, &load)?;
    }
    let mut measures = meter.finish(count)?;
    if let Some((process, before)) = target.process.zip(faults) {
        let mebibytes = count as f64 * size as f64 / f64::from(1 << 20);
        let value = (page_faults(process)? - before) as f64 / mebibytes;
        measures.push(Measure { name: "page faults per MiB", unit: Unit::Count, value });
    }
    measures.extend(memory_at_end(target)?);
    Ok(measures)
}

/// Publishes one backlog while the subscriber is idle, then reads it. Returns the number of messages.
fn burst(publisher: &mut Client, subscriber: &mut Counter, load: &Load) -> Result<u64> {
    let mut sent = 0;
    for (bytes, count) in load.writes() {
        publisher.send(bytes)?;
        sent += count;
        if sent * subscriber.frame_length() as u64 >= BACKLOG_BYTES {
            break;
        }
    }
    publisher.round_trip()?;
    let (mut received, mut last_read) = (0, Instant::now());
    while received < sent {
        match subscriber.read()? {
            Some(messages) => (received, last_read) = (received + messages, Instant::now()),
            None => {
                ensure!(last_read.elapsed() < PATIENCE, "delivery stalled at {received} of {sent} messages")
            }
        }
    }
    ensure!(received == sent, "{received} messages received, {sent} published");
    Ok(sent)
}
