//! The application that autoscaling scenarios run in pods: this program, started with the argument `worker`.
//!
//! It pulls one message at a time, stores its payload in the stream `done`, and then acknowledges it. That stream thus has
//! the order in which messages were processed.

use std::time::Duration;

use anyhow::Result;

use crate::client::Client;
use crate::wait;

/// The first argument of a worker. The address, user and password follow.
pub(crate) const ARGUMENT: &str = "worker";
/// The stream with the work, and the name of its consumer.
pub(crate) const WORK: &str = "work";
/// The stream and the subject of the results.
pub(crate) const DONE: &str = "done";
const PROCESSING_TIME: Duration = Duration::from_millis(200);

/// Works until it is killed.
pub(crate) fn run(address: &str, user: &str, password: &str) -> ! {
    loop {
        if let Err(error) = Client::connect(address, user, password).and_then(work) {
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
