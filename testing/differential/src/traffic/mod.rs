//! Messages that reach a stream of the tested side from several origins, while that side is disturbed.
//!
//! Timing decides which of them arrive, so there is no expected side. Each has a subject of its own, and the stream's counts
//! by subject must keep the [promise](crate::exclusions::promise) for the origin. The sequences of a batch share the
//! senders, which bounds the load.

mod mqtt;
mod sender;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use futures::future::{Either, join_all, select};
use serde_json::{Value, json};
use testkit::jetstream_cluster::RECOVERY;
use testkit::{Server, Target};

use self::sender::{INSIDE, OUTSIDE, Sender};
use crate::document::count;
use crate::exclusions::{self, Promise};
use crate::mode::Mode;
use crate::session::{PASSWORD, Session};
use crate::step::Origin;

/// The tested side's listeners for the origins.
pub(crate) const LISTENERS: &str = "mqtt { listen: \"127.0.0.1:%MQTT_PORT%\", js_api_timeout: 20s }\n\
     leafnodes { listen: \"127.0.0.1:%LEAFNODE_PORT%\", authorization { timeout: 60 } }\n";
const STREAM: char = 'T';
const POLL: Duration = Duration::from_millis(50);
/// A stepdown is short, and each server should lead once.
const STEPDOWNS: usize = 3;

/// Entries for the `accounts` block.
pub(crate) fn accounts() -> String {
    format!(
        r#"
  {INSIDE} {{
    jetstream: enabled, users: [{{user: {INSIDE}, password: {PASSWORD}}}]
    exports: [{{service: "t.service_import.>"}}]
    imports: [{{stream: {{account: {OUTSIDE}, subject: "t.stream_import.>"}}}}]
  }}
  {OUTSIDE} {{
    users: [{{user: {OUTSIDE}, password: {PASSWORD}}}]
    exports: [{{stream: "t.stream_import.>"}}]
    imports: [{{service: {{account: {INSIDE}, subject: "t.service_import.>"}}}}]
  }}"#
    )
}

/// The senders during one disturbance.
pub(crate) struct Traffic {
    mode: Mode,
    senders: Vec<Sender>,
    _leafnode: Option<Server>,
}

impl Traffic {
    pub(crate) async fn new(mode: Mode, origins: BTreeSet<Origin>, server: &Server, round: usize) -> Self {
        let leafnode = match origins.contains(&Origin::Leafnode) {
            true => Some(start_leafnode(server).await),
            false => None,
        };
        let sender = |origin| match (origin, &leafnode) {
            (Origin::Leafnode, Some(leafnode)) => Sender::new(origin, leafnode.client_addr(), round),
            (Origin::Mqtt, _) => Sender::new(origin, server.mqtt_addr(), round),
            _ => Sender::new(origin, server.client_addr(), round),
        };
        Self { mode, senders: origins.into_iter().map(sender).collect(), _leafnode: leafnode }
    }

    /// Sends messages for as long as `work` runs.
    pub(crate) async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        match select(pin!(work), join_all(self.senders.iter().map(Sender::run))).await {
            Either::Left((result, _)) => result,
            Either::Right((_, work)) => work.await,
        }
    }

    /// Creates the streams, and waits until messages of each origin arrive.
    pub(crate) async fn begin(&self, server: &Server) -> Result<()> {
        if self.senders.is_empty() {
            return Ok(());
        }
        let mut session = Session::connect(server, INSIDE.to_owned()).await;
        let republishing =
            json!({"name": "IN", "subjects": ["in.>"], "republish": {"src": "in.t.>", "dest": "t.>"}});
        for mut config in [json!({"name": STREAM, "subjects": ["t.>"]}), republishing] {
            config["num_replicas"] = self.mode.replicas().into();
            let name = config["name"].as_str().unwrap_or_default();
            let answer = session.api(&format!("STREAM.CREATE.{name}"), &config).await?;
            ensure!(answer["error"].is_null(), "no stream for the origins: {answer}");
        }
        for sender in &self.senders {
            await_stored(&mut session, sender, 0).await?;
        }
        for _ in (0..STEPDOWNS).filter(|_| self.mode == Mode::Stepdown) {
            session.step_down(STREAM).await?;
        }
        Ok(())
    }

    /// Returns the broken promises. `begun` is the result of [`Self::begin`].
    pub(crate) async fn check(&self, server: &Server, begun: Result<()>) -> BTreeMap<Origin, anyhow::Error> {
        let mut broken = BTreeMap::new();
        for sender in &self.senders {
            let checked = match &begun {
                Ok(()) => self.check_origin(server, sender).await,
                Err(error) => Err(anyhow!("{error:#}")),
            };
            broken.extend(checked.err().map(|error| (sender.origin, error)));
        }
        broken
    }

    /// A message that is sent after the disturbance must arrive, and shows that the earlier ones have had their time.
    async fn check_origin(&self, server: &Server, sender: &Sender) -> Result<()> {
        let mut session = Session::connect(server, INSIDE.to_owned()).await;
        let acks = sender.acks.borrow().clone();
        let stored = await_stored(&mut session, sender, acks.len() + 1).await?;
        check_stored_once(sender.origin, exclusions::promise(self.mode, sender.origin), &acks, &stored)
    }
}

async fn start_leafnode(hub: &Server) -> Server {
    let config = format!(
        "authorization {{ user: {INSIDE}, password: {PASSWORD}, timeout: 60 }}\n\
         leafnodes {{ reconnect: 100ms, remotes: [{{url: \"nats-leaf://{INSIDE}:{PASSWORD}@{}\"}}] }}\n",
        hub.leafnode_addr()
    );
    Server::start(&Target::myelin(), &config).await
}

/// Waits until a message from this number on is stored. Returns how often each number is.
async fn await_stored(session: &mut Session, sender: &Sender, from: usize) -> Result<BTreeMap<usize, u64>> {
    let (started, prefix) = (Instant::now(), sender.prefix());
    loop {
        let request = json!({"subjects_filter": format!("{prefix}*")});
        let info = session.api(&format!("STREAM.INFO.{STREAM}"), &request).await?;
        let number = |subject: &str| subject.strip_prefix(&prefix)?.parse().ok();
        let entry = |(subject, times): (&String, &Value)| {
            Ok((number(subject).context("a foreign subject")?, count(times)))
        };
        let stored: BTreeMap<usize, u64> =
            info["state"]["subjects"].as_object().into_iter().flatten().map(entry).collect::<Result<_>>()?;
        if stored.range(from..).next().is_some() {
            return Ok(stored);
        }
        ensure!(
            started.elapsed() < RECOVERY,
            "no message arrives through {}: none from {from} on",
            sender.origin.name()
        );
        tokio::time::sleep(POLL).await;
    }
}

/// The promise begins with the first stored message. Before it, the stream's interest may not have reached the origin.
fn check_stored_once(
    origin: Origin,
    promise: Promise,
    acks: &[bool],
    stored: &BTreeMap<usize, u64>,
) -> Result<()> {
    let name = origin.name();
    let repeated = Vec::from_iter(stored.iter().filter(|(_, times)| **times > 1).map(|(number, _)| number));
    ensure!(repeated.is_empty(), "messages through {name} are stored twice: {repeated:?}");
    let is_due = |number: &usize| match promise {
        Promise::All => true,
        Promise::Acknowledged => acks[*number],
        Promise::AtMostOnce => false,
    };
    let first = stored.keys().next().copied().unwrap_or(0);
    let lost =
        Vec::from_iter((first..acks.len()).filter(is_due).filter(|number| !stored.contains_key(number)));
    let acknowledged = lost.iter().filter(|number| acks[**number]).count();
    ensure!(
        lost.is_empty(),
        "messages through {name} are lost: {lost:?} of {}, {acknowledged} of them acknowledged",
        acks.len()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_decides_which_messages_may_be_missing_and_none_may_repeat() {
        let holds = |stored: &[(usize, u64)]| {
            [Promise::All, Promise::Acknowledged, Promise::AtMostOnce].map(|promise| {
                let stored = stored.iter().copied().collect();
                check_stored_once(Origin::Mqtt, promise, &[false, true, false, true], &stored).is_ok()
            })
        };
        assert_eq!(holds(&[(1, 1), (2, 1), (3, 1)]), [true; 3]);
        assert_eq!(holds(&[(1, 1), (3, 1)]), [false, true, true]);
        assert_eq!(holds(&[(1, 1), (2, 1), (4, 1)]), [false, false, true]);
        assert_eq!(holds(&[(1, 1), (2, 2), (3, 1)]), [false; 3]);
    }
}
