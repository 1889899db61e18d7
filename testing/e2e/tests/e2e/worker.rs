//! The application that autoscaling scenarios run in pods: this program, started with the argument `worker`.
//!
//! It takes one message at a time, over NATS or MQTT, stores its payload in the stream `done`, and then acknowledges it.
//! That stream thus has the order in which messages were processed.

use std::time::Duration;

use anyhow::Result;

use crate::client::Client;
use crate::mqtt::Mqtt;
use crate::wait;

/// The first argument of a worker. The protocol, address, user and password follow.
pub(crate) const ARGUMENT: &str = "worker";
/// The protocol of a worker that joins the group [`SHARED`]. Other workers pull from [`WORK`].
pub(crate) const MQTT: &str = "mqtt";
/// The shared subscription of the autoscaling guide.
pub(crate) const SHARED: &str = "$share/workers/jobs/#";
/// The stream with the work, and the name of its consumer.
pub(crate) const WORK: &str = "work";
/// The stream and the subject of the results.
pub(crate) const DONE: &str = "done";
const PROCESSING_TIME: Duration = Duration::from_millis(200);

/// Works until it is killed.
pub(crate) fn run(protocol: &str, address: &str, user: &str, password: &str) -> ! {
    loop {
        let result = match protocol {
            MQTT => Mqtt::connect(address, user, password, 0).and_then(work_in_group),
            _ => Client::connect(address, user, password).and_then(work),
        };
        if let Err(error) = result {
            eprintln!("reconnecting: {error:#}");
        }
        wait::pause(PROCESSING_TIME);
    }
}

fn work(mut client: Client) -> Result<()> {
    loop {
        let Some((payload, ack)) = client.fetch(WORK, WORK)? else { continue };
        wait::pause(PROCESSING_TIME);
        client.request(DONE, &payload)?;
        client.publish([(ack.as_str(), String::new())])?;
    }
}

fn work_in_group(mut client: Mqtt) -> Result<()> {
    client.subscribe(SHARED)?;
    loop {
        let delivery = client.receive()?;
        wait::pause(PROCESSING_TIME);
        client.publish(DONE, &delivery.payload)?;
        client.acknowledge(&delivery)?;
    }
}
