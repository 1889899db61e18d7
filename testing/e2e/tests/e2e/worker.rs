//! The applications that autoscaling scenarios run in pods.
//!
//! A worker takes one message at a time, stores a result in the stream `done`, and then acknowledges the message. That
//! stream thus has the order in which messages were processed. The NATS workers are `testing/clients/go/pod`, on the
//! official Go client. The MQTT worker is this program.

use std::time::Duration;

use anyhow::Result;

use crate::kubernetes::Kubernetes;
use crate::mqtt::Mqtt;
use crate::wait;

/// The shared subscription of the autoscaling guide.
pub(crate) const SHARED: &str = "$share/workers/jobs/#";
/// The stream with the work, and the name of its consumer.
pub(crate) const WORK: &str = "work";
/// The stream and the subject of the results.
pub(crate) const DONE: &str = "done";
const PROCESSING_TIME: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Worker {
    /// Pulls short jobs from [`WORK`]. A scale-down stops it in the middle of one.
    Abrupt,
    /// Pulls jobs from [`WORK`] that state their duration, and finishes its job on SIGTERM.
    Draining,
    /// Joins the queue group `workers` on the subject `core`.
    QueueGroup,
    /// Joins the group [`SHARED`]. A scale-down stops it in the middle of a message.
    Mqtt,
}

impl Worker {
    /// The program's first argument. The address, user and password follow.
    pub(crate) fn mode(self) -> &'static str {
        match self {
            Self::Abrupt => "abrupt",
            Self::Draining => "draining",
            Self::QueueGroup => "group",
            Self::Mqtt => "mqtt-worker",
        }
    }

    pub(crate) fn image(self) -> &'static str {
        if self == Self::Mqtt { "myelin/e2e-mqtt-worker:dev" } else { "myelin/e2e-worker:dev" }
    }

    /// Loads the image into all running nodes.
    pub(crate) fn load_image(self, kubernetes: &Kubernetes) -> Result<()> {
        if self == Self::Mqtt {
            kubernetes.load_own_image(self.image())
        } else {
            kubernetes.load_go_program(self.image(), "testing/clients/go/pod")
        }
    }
}

/// Works until it is killed.
pub(crate) fn run_mqtt(address: &str, user: &str, password: &str) -> ! {
    loop {
        if let Err(error) = Mqtt::connect(address, user, password, 0).and_then(work_in_group) {
            eprintln!("reconnecting: {error:#}");
        }
        wait::pause(PROCESSING_TIME);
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
