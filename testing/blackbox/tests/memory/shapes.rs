//! State that stays until a client removes it. Each step adds a little to one shape.

use std::io;

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use testkit::Wire;

use super::loads::{DAY, Tenant, api, consumer, round, unique};

/// The messages of one step.
const MESSAGES: usize = 2000;
/// The watchers or readers of one step.
const CONSUMERS: usize = 4;
const STREAM_NAMES: u32 = 100_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Shape {
    Subjects,
    Ids,
    Schedules,
    Ttls,
    Watchers,
    Readers,
    Streams,
    MemoryStream,
    PendingAcks,
}

pub(super) const ALL: [Shape; 9] = [
    Shape::Subjects,
    Shape::Ids,
    Shape::Schedules,
    Shape::Ttls,
    Shape::Watchers,
    Shape::Readers,
    Shape::Streams,
    Shape::MemoryStream,
    Shape::PendingAcks,
];

impl Shape {
    /// Adds to the stream with the shape's name, or creates a further one. A refusal is an error with the server's answer.
    pub(super) async fn grow(self, tenant: Tenant, random: &mut StdRng) -> io::Result<()> {
        let name = match self {
            Self::Streams => format!("Streams{}", random.random_range(0..STREAM_NAMES)),
            _ => format!("{self:?}"),
        };
        let mut wire = tenant.stream(&name, self.config()).await?;
        let messages = Vec::from_iter((0..MESSAGES).map(|_| self.message(&name, random)));
        let refusal = round(&mut wire, messages.into_iter()).await?;
        // Consumers are added also when the stream takes no more messages.
        match self {
            Self::Watchers => {
                add_ordered(&mut wire, &name, |_| json!({"deliver_policy": "last_per_subject"})).await?
            }
            Self::Readers => {
                let mut start = |last: u64| random.random_range(1..=last.max(1));
                let config =
                    |last| json!({"deliver_policy": "by_start_sequence", "opt_start_seq": start(last)});
                add_ordered(&mut wire, &name, config).await?;
            }
            Self::PendingAcks => {
                let durable = unique();
                consumer(&mut wire, &name, &durable, json!({"max_ack_pending": -1, "ack_wait": DAY})).await?;
                fetch(&mut wire, &name, &durable, 10 * MESSAGES).await?;
            }
            _ => {}
        }
        refusal.map_or(Ok(()), |answer| Err(io::Error::other(answer)))
    }

    fn config(self) -> Value {
        match self {
            Self::Ids => json!({"duplicate_window": DAY, "max_msgs": 1000}),
            Self::Schedules => json!({"allow_msg_schedules": true}),
            Self::Ttls => json!({"allow_msg_ttl": true}),
            Self::Watchers => json!({"max_msgs_per_subject": 5, "max_consumers": 100_000}),
            Self::Readers | Self::PendingAcks => json!({"max_consumers": 100_000}),
            Self::MemoryStream => json!({"storage": "memory"}),
            Self::Subjects | Self::Streams => json!({}),
        }
    }

    /// The subject, headers and payload of a message.
    fn message(self, stream: &str, random: &mut StdRng) -> [String; 3] {
        let key = match self {
            Self::Subjects | Self::Schedules => unique() + &unique(),
            Self::Watchers | Self::Readers => format!("{:032x}", random.random_range(0..500_000)),
            _ => "a".to_owned(),
        };
        let headers = match self {
            Self::Ids => format!("Nats-Msg-Id: {}", unique()),
            Self::Schedules => {
                format!("Nats-Schedule: @at 2100-01-01T00:00:00Z\r\nNats-Schedule-Target: {stream}.fired")
            }
            Self::Ttls => "Nats-TTL: 24h".to_owned(),
            _ => String::new(),
        };
        [format!("{stream}.key.{key}"), headers, "x".repeat(60)]
    }
}

/// Creates filtered consumers like the ordered ones of the client libraries, which stay after their first messages.
/// `config` gets the stream's last sequence.
async fn add_ordered(wire: &mut Wire, stream: &str, mut config: impl FnMut(u64) -> Value) -> io::Result<()> {
    let last = api(wire, &format!("STREAM.INFO.{stream}"), &json!({})).await?["state"]["last_seq"].as_u64();
    for name in (0..CONSUMERS).map(|_| unique()) {
        let mut config = config(last.unwrap_or_default());
        (config["name"], config["filter_subject"]) = (name.as_str().into(), format!("{stream}.key.*").into());
        (config["ack_policy"], config["inactive_threshold"]) = ("none".into(), DAY.into());
        (config["mem_storage"], config["num_replicas"]) = (true.into(), 1.into());
        let request = json!({"stream_name": stream, "config": config});
        api(wire, &format!("CONSUMER.CREATE.{stream}.{name}"), &request).await?;
        fetch(wire, stream, &name, 100).await?;
    }
    Ok(())
}

/// Receives up to so many messages, and acknowledges none.
async fn fetch(wire: &mut Wire, stream: &str, consumer: &str, count: usize) -> io::Result<()> {
    let pull = json!({"batch": count, "expires": 500_000_000}).to_string();
    wire.publish(&format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{consumer}"), "pull", "", &pull).await?;
    for _ in 0..count {
        if wire.response().await?.reply.is_none() {
            break;
        }
    }
    Ok(())
}
