//! The parts of `jetstream` that its declaration cannot read: nested blocks, and keys that depend on others.

use super::{Report, backup, set};
use crate::declaration::Declared;
use crate::diagnostic::Position;
use crate::field::{Field, shown};
use crate::lang::{Kind, Map, Value};
use crate::options::{JetStream, JetStreamAccountLimits, JetStreamLimits, Rebalance, count};
use crate::schema::Section;

/// What the block gives beside its options.
#[derive(Default)]
pub(super) struct Block {
    pub(super) options: JetStream,
    /// `store_dir` and where it stands.
    pub(super) store_dir: Option<(String, Position)>,
}

/// Decodes the `jetstream` block, or the word that stands for it.
pub(super) fn decode(field: &Field<'_>, report: &mut Report) -> Block {
    let (mut options, mut store_dir, mut info_queue_limit) = (JetStream::default(), None, None);
    let Kind::Map(map) = &field.value.kind else {
        options.enabled = switch(field.value, report).unwrap_or_default();
        return Block { options, store_dir };
    };
    options.enabled = true;
    for inner in report.fields(Section::JetStream, map) {
        match inner.name() {
            "store_dir" => {
                store_dir = inner.text(report).map(|text| (text.into(), inner.value.position.clone()))
            }
            "info_queue_limit" => info_queue_limit = count(&inner, report),
            "backup" => options.backup = backup::decode(&inner, report),
            "rebalance" => options.rebalance = rebalance(&inner, report),
            "limits" => limits(&inner, &mut options.limits, report),
            "meta_compact" | "meta_compact_size" | "meta_compact_sync" | "max_concurrent_io" => {
                inner.ignore(report)
            }
            _ => options.read_known(&inner, report),
        }
    }
    options.info_queue_limit = info_queue_limit.unwrap_or(options.request_queue_limit);
    Block { options, store_dir }
}

/// A truth value, or the word for one.
fn switch(value: &Value, report: &mut Report) -> Option<bool> {
    match &value.kind {
        Kind::Bool(value) => return Some(*value),
        Kind::String(text) => match text.to_ascii_lowercase().as_str() {
            "enabled" | "enable" => return Some(true),
            "disabled" | "disable" => return Some(false),
            _ => report.error(
                &value.position,
                format!("Expected 'enabled' or 'disabled' for string value, got '{text}'"),
            ),
        },
        kind => report.error(
            &value.position,
            format!("Expected map, bool or string to define JetStream, got {}", kind.name()),
        ),
    }
    None
}

fn rebalance(field: &Field<'_>, report: &mut Report) -> Option<Rebalance> {
    let Some(map) = field.value.as_map() else { return field.boolean(report)?.then(Rebalance::default) };
    let (mut is_enabled, mut options) = (true, Rebalance::default());
    for inner in report.fields(Section::JetStreamRebalance, map) {
        match inner.name() {
            "enabled" => set(&mut is_enabled, inner.boolean(report)),
            _ => options.read_known(&inner, report),
        }
    }
    is_enabled.then_some(options)
}

fn limits(field: &Field<'_>, limits: &mut JetStreamLimits, report: &mut Report) {
    let Some(map) = nested(field, "JetStreamLimits", report) else { return };
    for inner in report.fields(Section::JetStreamLimits, map) {
        if inner.name() != "batch" {
            limits.read_known(&inner, report);
        } else if let Some(map) = nested(&inner, "batch limits", report) {
            for inner in report.fields(Section::JetStreamBatch, map) {
                limits.batch.read_known(&inner, report);
            }
        }
    }
}

/// The map of a block, which nats-server's error calls `name`.
fn nested<'a>(field: &Field<'a>, name: &str, report: &mut Report) -> Option<&'a Map> {
    let map = field.value.as_map();
    if map.is_none() {
        let message = format!("Expected a map to define {name}, got {}", field.value.kind.name());
        report.error(&field.value.position, message);
    }
    map
}

/// Decodes `jetstream` of an account: a truth value, a word or a map.
pub(super) fn decode_account(field: &Field<'_>, report: &mut Report) -> Option<JetStreamAccountLimits> {
    let Kind::Map(map) = &field.value.kind else {
        return switch(field.value, report)?.then(JetStreamAccountLimits::default);
    };
    let mut limits = JetStreamAccountLimits::default();
    for inner in report.fields(Section::AccountJetStream, map) {
        match inner.name() {
            "cluster_traffic" => cluster_traffic(&inner, report),
            _ => limits.read_known(&inner, report),
        }
    }
    Some(limits)
}

/// Checks the value. Replication uses peer frames, so neither choice has an effect.
fn cluster_traffic(field: &Field<'_>, report: &mut Report) {
    let written = field.written;
    let message = match &field.value.kind {
        Kind::String(text) if text == "system" || text.is_empty() => return,
        Kind::String(text) if text == "owner" => {
            let message = format!("{written:?} has no effect: replication does not use an account");
            return report.warn(field.position, message);
        }
        Kind::String(text) => {
            format!("Expected 'system' or 'owner' string value for {written:?}, got {text}")
        }
        _ => format!(
            "Expected either 'system' or 'owner' string value for {written:?}, got {}",
            shown(field.value)
        ),
    };
    report.error(&field.value.position, message);
}
