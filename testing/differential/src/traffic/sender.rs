//! Publishes numbered messages through one origin. It never repeats a message, and reconnects after a failure.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use testkit::Wire;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::mqtt::Device;
use crate::session::PASSWORD;
use crate::step::Origin;

/// The account of the streams, and the one that reaches them through imports. Each has a user of its name.
pub(super) const INSIDE: &str = "inside";
pub(super) const OUTSIDE: &str = "outside";
/// A leader change takes several times as long.
const PACE: Duration = Duration::from_millis(10);
/// A message that reached a failed leader is never answered.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

pub(super) struct Sender {
    pub(super) origin: Origin,
    address: SocketAddr,
    round: usize,
    /// Whether each message was acknowledged, by its number.
    pub(super) acks: RefCell<Vec<bool>>,
}

enum Connection {
    Nats(Wire),
    Mqtt(Device),
}

impl Sender {
    pub(super) fn new(origin: Origin, address: SocketAddr, round: usize) -> Self {
        Self { origin, address, round, acks: RefCell::default() }
    }

    /// The stored subjects are this prefix and a message's number.
    pub(super) fn prefix(&self) -> String {
        format!("t.{}.{}.", self.origin.name(), self.round)
    }

    /// Never returns.
    pub(super) async fn run(&self) {
        let mut pace = interval(PACE);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            pace.tick().await;
            let Ok(Ok(mut connection)) = timeout(ANSWER_WITHIN, self.connect()).await else { continue };
            loop {
                let subject = format!("{}{}", self.prefix(), self.acks.borrow().len());
                let answer = timeout(ANSWER_WITHIN, self.publish(&mut connection, &subject)).await;
                self.acks.borrow_mut().push(matches!(answer, Ok(Ok(true))));
                if !matches!(answer, Ok(Ok(_))) {
                    break;
                }
                pace.tick().await;
            }
        }
    }

    async fn connect(&self) -> Result<Connection> {
        let user = if matches!(self.origin, Origin::ServiceImport | Origin::StreamImport) {
            OUTSIDE
        } else {
            INSIDE
        };
        Ok(match self.origin {
            Origin::Mqtt => Connection::Mqtt(Device::login(self.address, user, PASSWORD).await?),
            _ => Connection::Nats(Wire::login(self.address, Some((user, PASSWORD))).await?),
        })
    }

    /// Returns whether the message is acknowledged. The connection is unusable after an error.
    async fn publish(&self, connection: &mut Connection, subject: &str) -> Result<bool> {
        let wire = match connection {
            Connection::Mqtt(device) => {
                return device.publish(&subject.replace('.', "/")).await.map(|()| true);
            }
            Connection::Nats(wire) => wire,
        };
        let prefix = match self.origin {
            // No answer returns through a stream import.
            Origin::StreamImport => {
                return Ok(wire.send(&format!("PUB {subject} 0\r\n\r\n")).await.map(|()| false)?);
            }
            Origin::Republish => "in.",
            _ => "",
        };
        let answer = wire.request(&format!("{prefix}{subject}"), "", "x").await?;
        Ok(answer["error"].is_null() && answer["seq"].is_u64())
    }
}
