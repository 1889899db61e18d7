//! Promises that the tested side must keep by itself. A comparison misses a fault that both sides share.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::document::{header_block, items};
use crate::step::{Action, CONSUMERS, LETTERS, Step, StreamId};
use crate::view::{View, is_filtered};

/// A stream stores each message of a source once, unless an edit has asked for another start.
pub(crate) fn check_sourced_once(stream: StreamId, messages: &Value, earlier: &[Step]) -> Result<()> {
    let has_start = |link: &Value| !link["opt_start_seq"].is_null() || !link["opt_start_time"].is_null();
    let edits = || earlier.iter().filter(|step| step.stream == stream && step.has("sources"));
    if edits().any(|step| step.action == Action::UpdateStream)
        && edits().any(|step| items(step.field("sources")).iter().any(has_start))
    {
        return Ok(());
    }
    let mut seen = BTreeSet::new();
    for message in items(messages) {
        let block = header_block(&message["hdrs"]).unwrap_or_default();
        let Some(source) = block.lines().find_map(|line| line.strip_prefix("Nats-Stream-Source: ")) else {
            continue;
        };
        // The origin and its sequence. A recreated origin uses them again, for another payload.
        let place = Vec::from_iter(source.split(' ').take(2)).join(" ");
        ensure!(
            seen.insert((place, message["data"].to_string())),
            "a source's message is stored twice: {source}, again as {}",
            message["seq"]
        );
    }
    Ok(())
}

/// A replay keeps a letter only for a reason in `docs/reference/replay.md`.
pub(crate) fn check_replayed(step: &Step, answer: &Value, view: &View) -> Result<()> {
    if step.action != Action::DeadLetters || step.has("republish") {
        return Ok(());
    }
    for line in items(&answer["output"]).iter().filter_map(Value::as_str) {
        let owner = line.strip_suffix(')').and_then(|line| line.rsplit_once('(')?.1.split_once('/'));
        let Some((name, consumer)) = owner.filter(|_| line.contains(" kept, ")) else { continue };
        let stream = view.stream((LETTERS.0, name.parse()?));
        let consumer = &stream["consumers"][consumer];
        let may_keep = !consumer["config"]["dead_letter_subject"].is_string()
            || is_filtered(consumer) && line.contains("filter")
            // A recreated or restored consumer takes only a job that a publish could have given it.
            || stream["config"]["subjects"].is_null()
            || stream["config"]["subject_transform"].is_object();
        ensure!(may_keep, "a replay keeps a letter that its consumer can take: {line}");
    }
    Ok(())
}

/// Streams and durables outlast a disturbance with their configuration, even if they lose their state.
pub(crate) fn check_configurations_kept(before: &View, after: &View) -> Result<()> {
    let configs = |stream: &Value| {
        (stream["config"].clone(), CONSUMERS.map(|name| stream["consumers"][name]["config"].clone()))
    };
    for (id, stream) in &before.0 {
        let (before, after) = (configs(stream), configs(after.stream(*id)));
        ensure!(
            before == after,
            "a disturbance changes a configuration: {}, from {}",
            serde_json::json!(after),
            serde_json::json!(before)
        );
    }
    Ok(())
}
