//! A JetStream client that reconnects and repeats a request until it succeeds.

use std::time::Duration;

use anyhow::Result;
use serde_json::Value;

use crate::client::Client;
use crate::cluster::NatsCluster;
use crate::command::Background;
use crate::refusals::Refusals;
use crate::{stream_load, wait};

const LIMIT: Duration = Duration::from_secs(120);

/// A connection through a cluster's Service.
pub(crate) struct Session<'a> {
    cluster: &'a NatsCluster<'a>,
    address: String,
    client: Option<Client>,
    _forward: Background,
}

impl<'a> Session<'a> {
    pub(crate) fn new(cluster: &'a NatsCluster<'a>) -> Result<Self> {
        let (forward, mut addresses) = cluster.forward_clients(&[cluster.service()])?;
        Ok(Self { cluster, address: addresses.remove(0), client: None, _forward: forward })
    }

    /// Sends a request. A publish may be stored more than once.
    pub(crate) fn request(&mut self, subject: &str, payload: &str) -> Result<Value> {
        self.retry(subject, |client| client.request(subject, payload))
    }

    /// All payloads of a stream whose subject is its name.
    pub(crate) fn read(&mut self, stream: &str) -> Result<Vec<String>> {
        let mut info = self.request(&format!("$JS.API.STREAM.INFO.{stream}"), "")?;
        let count = serde_json::from_value(info["state"]["messages"].take())?;
        self.retry(stream, |client| stream_load::read(client, stream, count))
    }

    fn retry<T>(&mut self, what: &str, attempt: impl Fn(&mut Client) -> Result<T>) -> Result<T> {
        let mut refusals = Refusals::new(self.cluster);
        wait::until(what, LIMIT, || {
            let connect = || Client::connect(&self.address, &self.cluster.user, &self.cluster.password);
            let result = self.client.take().map_or_else(connect, Ok).and_then(|mut client| {
                let answer = attempt(&mut client)?;
                self.client = Some(client);
                Ok(answer)
            });
            // A false status ends the wait.
            match refusals.record(&result) {
                Ok(()) => result.map(Ok),
                Err(error) => Ok(Err(error)),
            }
        })?
    }
}
