//! Reads the state of streams from one side, once its background work is done.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::document::{count, items};
use crate::session::{Session, Worker};
use crate::step::{BRIEF, CONSUMERS, LETTERS, RECEIVERS, StreamId};

const STREAM_NOT_FOUND: u64 = 10059;
const MESSAGE_NOT_FOUND: u64 = 10037;

/// The existing streams, as [`read`] returned them when the sides last agreed.
#[derive(Clone, Default)]
pub(crate) struct View(pub(crate) BTreeMap<StreamId, Value>);

impl View {
    /// Null if the stream does not exist.
    pub(crate) fn stream(&self, id: StreamId) -> &Value {
        self.0.get(&id).unwrap_or(&Value::Null)
    }

    /// The streams that mirror or source this one.
    pub(crate) fn copies(&self, id: StreamId) -> impl Iterator<Item = StreamId> {
        let reads = move |copy: &StreamId| {
            origins(copy.0, &self.stream(*copy)["config"]).any(|(origin, _)| origin == id)
        };
        self.0.keys().copied().filter(reads)
    }
}

/// The mirror and sources in a stream's configuration or info.
pub(crate) fn origins(account: usize, document: &Value) -> impl Iterator<Item = (StreamId, &Value)> {
    items(&document["sources"]).iter().chain([&document["mirror"]]).filter_map(move |origin| {
        let account = if origin["external"].is_null() { account } else { 0 };
        Some(((account, origin["name"].as_str()?.chars().next()?), origin))
    })
}

/// A stream's `config`, `state` and `consumers`, and what the client has `received`. It fails while work is under way.
pub(crate) async fn read(sessions: &mut [Session], (account, name): StreamId) -> Result<Value> {
    let details = json!({"deleted_details": true, "subjects_filter": ">"});
    let mut info = sessions[account].api(&format!("STREAM.INFO.{name}"), &details).await?;
    if info["error"]["err_code"] == STREAM_NOT_FOUND {
        sessions[account].positions.retain(|(copy, _), _| *copy != name);
        return Ok(Value::Null);
    }
    ensure!(info["state"].is_object(), "no stream info: {info}");
    ensure!(
        info["cluster"]["replicas"].is_null() || info["cluster"]["leader"].is_string(),
        "no leader: {name}"
    );
    let brief = format!("{}.{BRIEF}", name.to_ascii_lowercase());
    ensure!(info["state"]["subjects"][&brief].is_null(), "a schedule or TTL is overdue: {brief}");
    for (origin, link) in origins(account, &info) {
        ensure!(
            link["error"].is_null() && link["active"] != -1,
            "a copy is not connected: {name} has {link}"
        );
        let configured = origins(account, &info["config"]).find(|(other, _)| *other == origin);
        let config = configured.map_or(&Value::Null, |(_, config)| config);
        let filter =
            config["filter_subject"].as_str().or_else(|| config["subject_transforms"][0]["src"].as_str());
        let reported = if info["mirror"].is_null() { &link["seq"] } else { &info["state"]["last_seq"] };
        let position = sessions[account].positions.entry((name, origin.1)).or_default();
        // An edited source reports the last message that it has stored, not those that it has skipped since.
        *position = count(reported).max(*position);
        let request = json!({"seq": count(&config["opt_start_seq"]).max(*position + 1), "next_by_subj": filter.unwrap_or(">")});
        let next = sessions[origin.0].api(&format!("STREAM.MSG.GET.{}", origin.1), &request).await?;
        ensure!(
            next["error"]["err_code"] == MESSAGE_NOT_FOUND,
            "a copy is behind: {name} has {link}, and lacks {next}"
        );
    }
    let mut stream = Value::from_iter(["config", "state"].map(|part| (part, info[part].take())));
    if (account, name) == LETTERS {
        // The times in a letter's headers have no fixed length.
        stream["state"]["bytes"].take();
    }
    let session = &mut sessions[account];
    let mut list = session.api(&format!("CONSUMER.LIST.{name}"), &Value::Null).await?;
    ensure!(list["error"].is_null() && list["consumers"].is_array(), "no consumer list: {list}");
    for consumer in list["consumers"].as_array_mut().into_iter().flatten() {
        if let Some(known) = CONSUMERS.into_iter().find(|known| consumer["name"] == *known) {
            check_idle(consumer, session.worker(name, known))?;
            stream["consumers"][known] = consumer.take();
        } else {
            let open = count(&consumer["num_pending"]) + count(&consumer["num_ack_pending"]);
            ensure!(open == 0, "a copy has not acknowledged: {consumer}");
        }
    }
    for consumer in RECEIVERS {
        stream["received"][consumer] = session.worker(name, consumer).report();
    }
    Ok(stream)
}

/// Whether a consumer has reached `max_ack_pending`.
pub(crate) fn is_blocked(info: &Value) -> bool {
    (1..=count(&info["num_ack_pending"])).contains(&count(&info["config"]["max_ack_pending"]))
}

/// Whether a consumer holds back the messages of a key that has one pending.
pub(crate) fn is_ordered(config: &Value) -> bool {
    config["ordering_key"].is_string() || count(&config["max_ack_pending_per_subject"]) > 0
}

pub(crate) fn is_filtered(consumer: &Value) -> bool {
    consumer["config"]["filter_subject"].is_string() || consumer["config"]["filter_subjects"].is_array()
}

fn check_idle(info: &Value, worker: &Worker) -> Result<()> {
    let (config, open) = (&info["config"], worker.open_pulls.len() as u64);
    ensure!(count(&info["num_waiting"]) == open, "pulls are unanswered: the client has {open} for {info}");
    let delivered = count(&info["delivered"]["consumer_seq"]);
    ensure!(delivered <= worker.consumer_sequence, "a delivery has not arrived: {info}");
    ensure!(count(&info["dead_letters"]["pending"]) == 0, "a dead letter is not stored: {info}");
    let is_wanted = open > 0 || config["deliver_subject"].is_string();
    let may_hold_back = info["paused"] == true
        || is_blocked(info)
        // The key of a message that was removed in flight also waits for the worker.
        || is_ordered(config) && (info["num_ack_pending"] != 0 || !worker.unacknowledged.is_empty())
        || matches!(config["priority_policy"].as_str(), Some("overflow" | "pinned_client"));
    ensure!(!is_wanted || may_hold_back || info["num_pending"] == 0, "a consumer does not deliver: {info}");
    Ok(())
}

/// All messages of a stream.
pub(crate) async fn messages(session: &mut Session, stream: char) -> Result<Value> {
    let (mut messages, mut next) = (Vec::new(), 1);
    loop {
        let request = json!({"seq": next, "next_by_subj": ">"});
        let mut answer = session.api(&format!("STREAM.MSG.GET.{stream}"), &request).await?;
        if answer["error"]["err_code"] == MESSAGE_NOT_FOUND {
            return Ok(messages.into());
        }
        ensure!(count(&answer["message"]["seq"]) >= next, "no next message: {request} gives {answer}");
        next = count(&answer["message"]["seq"]) + 1;
        messages.push(answer["message"].take());
    }
}
