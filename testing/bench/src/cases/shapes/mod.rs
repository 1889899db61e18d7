//! Loads that outgrow the caches or the memory of the operator's default pod in two dimensions at once.
//!
//! A row that fails is reported as such. If its server has ended, the rows after it fail too.

mod holds;
mod readers;
mod streams;
mod volume;
mod watchers;

use std::ops::Range;
use std::slice;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::Settings;
use super::jetstream::stored;
use super::readings::{connect, settle};
use super::table::{Row, Table};
use crate::frames::{payload, publish};
use crate::measure::{Measure, Processes, Unit};
use crate::pod::Pod;
use crate::ports::free_addresses;
use crate::script::printable;
use crate::server::{Launcher, Server, Setup};
use crate::session::Session;

/// Only the last message of a batch asks for an ack.
const BATCH: u64 = 4000;
const VALUE_BYTES: usize = 100;
const HOUR_NANOSECONDS: u64 = 3_600_000_000_000;

/// One case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Filtered consumers at different places of a stream with many subjects.
    Readers,
    /// Watchers that start on a large bucket, beside puts.
    Watchers { history: u64 },
    /// Many streams of a few MiB each.
    Streams,
    /// Puts on a volume that is filled to the operator's limit.
    Volume,
    /// The waits that single operations cause for other streams.
    Holds { storage: &'static str },
}

/// The sizes of the cases.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShapeSizes {
    pub(crate) readers: u64,
    pub(crate) watchers: u64,
    pub(crate) watched_keys: u64,
    pub(crate) streams: u64,
    /// Of all those streams together.
    pub(crate) streams_mebibytes: u64,
    pub(crate) volume_mebibytes: u64,
}

/// The server of a case, and the figures so far.
struct Rig<'a> {
    server: Server,
    settings: &'a Settings,
    table: Table,
}

impl Shape {
    /// Runs the case on a fresh server.
    pub(crate) fn run(self, launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
        let volume = (self == Self::Volume).then_some(settings.shapes.volume_mebibytes);
        let pod = settings.is_confined.then(|| Pod::create(volume)).transpose();
        let pod = pod.context("--unconfined runs this case without a cgroup and a volume")?;
        let setup = Setup::Operator { volume_mebibytes: volume };
        let server = Server::start_in(pod, launcher, setup, free_addresses(1)?[0], "")?;
        let mut rig = Rig { server, settings, table: Table::default() };
        match self {
            Self::Readers => readers::run(&mut rig),
            Self::Watchers { history } => watchers::run(&mut rig, history),
            Self::Streams => streams::run(&mut rig),
            Self::Volume => volume::run(&mut rig),
            Self::Holds { storage } => holds::run(&mut rig, storage),
        }?;
        rig.server.kill()?;
        Ok(rig.table.measures)
    }
}

impl Rig<'_> {
    /// Runs a row on a new session, and adds the server's fate to its error.
    fn row(
        &mut self,
        name: &'static str,
        unit: Unit,
        work: impl FnOnce(&mut Server, &mut Session, &mut Row) -> Result<f64>,
    ) -> Result<()> {
        let Self { server, settings, table } = self;
        let explained = |row: &mut Row| {
            let result = settle(slice::from_ref(server), settings, 20 * settings.duration)
                .and_then(|_| connect(server, settings))
                .and_then(|mut session| work(server, &mut session, row));
            result.map_err(|error| match server.check_running() {
                Ok(()) => error.context(format!("server log: {}", server.log_tail())),
                Err(ended) => ended.context(format!("{error:#}")),
            })
        };
        table.row(name, unit, explained).map(drop)
    }
}

fn process(server: &Server) -> Processes {
    Processes::of([server.process_id()])
}

/// 32 digits that look random.
fn id(number: u64) -> String {
    format!("{:032x}", u128::from(number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

/// The configuration of a stream for the subjects below its name.
fn stream_config(name: &str, mut fields: Value) -> String {
    (fields["name"], fields["subjects"]) = (name.into(), json!([format!("{name}.>")]));
    fields.to_string()
}

fn create_stream(session: &mut Session, name: &str, fields: Value) -> Result<()> {
    session.request(&format!("$JS.API.STREAM.CREATE.{name}"), &stream_config(name, fields)).map(drop)
}

/// Asks for a consumer like the ordered ones of the client libraries. Returns the answer, which may be an error.
fn ask_for_consumer(session: &mut Session, stream: &str, name: &str, mut config: Value) -> Result<Value> {
    (config["name"], config["ack_policy"], config["mem_storage"]) = (name.into(), "none".into(), true.into());
    config["inactive_threshold"] = HOUR_NANOSECONDS.into();
    let request = json!({"stream_name": stream, "config": config}).to_string();
    session.ask(&format!("$JS.API.CONSUMER.CREATE.{stream}.{name}"), &request)
}

/// The same for a consumer that must be created. Returns its `num_pending`.
fn create_consumer(session: &mut Session, stream: &str, name: &str, config: Value) -> Result<u64> {
    let info = ask_for_consumer(session, stream, name, config)?;
    info["num_pending"].as_u64().with_context(|| format!("consumer {name}: {info}"))
}

/// Publishes the messages at these positions of a stream. A position is one less than its sequence.
fn fill(
    session: &mut Session,
    positions: Range<u64>,
    bytes: usize,
    subject: impl Fn(u64) -> String,
) -> Result<()> {
    let (payload, reply) = (payload(bytes), format!("{}.fill", session.inbox()));
    for first in positions.clone().step_by(BATCH as usize) {
        let (end, mut frames) = (positions.end.min(first + BATCH), Vec::new());
        for position in first..end {
            let reply = (position + 1 == end).then_some(reply.as_str());
            frames.extend_from_slice(&publish(&subject(position), reply, &payload));
        }
        session.send(&frames)?;
        session.read(|frame| {
            let is_right = stored(&frame) && serde_json::from_slice::<Value>(frame.payload)?["seq"] == end;
            ensure!(is_right, "instead of sequence {end}, answer {}", printable(&frame));
            Ok(())
        })?;
    }
    Ok(())
}

/// A key of the bucket `B`.
fn key(number: u64) -> String {
    format!("B.{}", id(number))
}

/// The key of the n-th put. Neighbours in time are none in the store.
fn scattered_key(put: u64, keys: u64) -> String {
    key(put * 15_485_863 % keys)
}

/// Creates the bucket `B`, in which every key has its full history.
fn fill_bucket(session: &mut Session, keys: u64, history: u64) -> Result<()> {
    create_stream(
        session,
        "B",
        json!({"max_msgs_per_subject": history, "discard": "new", "max_consumers": 1_000_000}),
    )?;
    fill(session, 0..keys * history, VALUE_BYTES, |position| key(position % keys))
}

/// The subjects of the stream `O`, which take turns. Each belongs to one of [`Self::GROUPS`] groups.
#[derive(Clone, Copy)]
struct Orders {
    messages: u64,
    subjects: u64,
}

impl Orders {
    const GROUPS: u64 = 100;

    fn new(settings: &Settings) -> Self {
        Self { messages: settings.messages, subjects: settings.sizes.entities.next_multiple_of(Self::GROUPS) }
    }

    fn subject(self, position: u64) -> String {
        format!("O.order.{}.{}", position % Self::GROUPS, id(position % self.subjects))
    }

    /// Creates the stream. A last message that is no order follows the others.
    fn fill(self, session: &mut Session, fields: Value, bytes: usize) -> Result<()> {
        create_stream(session, "O", fields)?;
        fill(session, 0..self.messages, bytes, |position| self.subject(position))?;
        session.request("O.other", "").map(drop)
    }
}
