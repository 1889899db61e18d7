//! The values of JetStream's options, and their parsers.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::Secret;
use crate::field::{Field, Report, shown};
use crate::lang::Kind;

/// When a publish is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SyncMode {
    /// Once it is on stable storage: `sync_interval` is not set, or `always`.
    #[default]
    Always,
    /// Before that, with stable storage following at this interval: `sync_interval` is a duration. The weaker mode,
    /// which has to be asked for by name.
    Interval(Duration),
}

/// `cipher` of encryption at rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Cipher {
    /// `chacha` or `chachapoly`.
    #[default]
    ChaCha,
    /// `aes`.
    Aes,
}

/// Whether a server with a leafnode remote in the system account joins the hub's JetStream cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExtensionHint {
    /// `will_extend`.
    WillExtend,
    /// `no_extend`.
    NoExtend,
}

pub(super) fn strict(field: &Field<'_>, report: &mut Report) -> Option<bool> {
    if let Kind::Bool(value) = field.value.kind {
        return Some(value);
    }
    report.error(
        &field.value.position,
        format!("Expected 'true' or 'false' for bool value, got '{}'", shown(field.value)),
    );
    None
}

pub(super) fn secret(field: &Field<'_>, report: &mut Report) -> Option<Secret> {
    field.text(report).filter(|text| !text.is_empty()).map(Secret::new)
}

pub(super) fn cipher(field: &Field<'_>, report: &mut Report) -> Option<Cipher> {
    let name = field.text(report)?;
    match name.to_ascii_lowercase().as_str() {
        "chacha" | "chachapoly" => return Some(Cipher::ChaCha),
        "aes" => return Some(Cipher::Aes),
        _ => report.error(&field.value.position, format!("Unknown cipher type: {name:?}")),
    }
    None
}

pub(super) fn extension_hint(field: &Field<'_>, report: &mut Report) -> Option<ExtensionHint> {
    match field.text(report)?.to_ascii_lowercase().as_str() {
        "will_extend" => return Some(ExtensionHint::WillExtend),
        "no_extend" => return Some(ExtensionHint::NoExtend),
        text => report.error(
            &field.value.position,
            format!("expected 'no_extend' or 'will_extend' for string value, got '{text}'"),
        ),
    }
    None
}

/// In lower case.
pub(super) fn unique_tag(field: &Field<'_>, report: &mut Report) -> Option<String> {
    field.text(report).map(|text| text.trim().to_lowercase()).filter(|tag| !tag.is_empty())
}

/// `None` for 0 and less, which mean the default.
pub(super) fn positive_size(field: &Field<'_>, report: &mut Report) -> Option<u64> {
    size(field, field.name(), report).and_then(positive)
}

pub(super) fn catch_up_bytes(field: &Field<'_>, report: &mut Report) -> Option<u64> {
    let bytes = size(field, field.name(), report)?;
    if bytes < 0 {
        report.error(&field.value.position, "jetstream max catchup cannot be negative");
    }
    positive(bytes)
}

/// Unlike the other limits, 0 is the default here, and only a negative number is no limit.
pub(super) fn default_max_consumers(field: &Field<'_>, report: &mut Report) -> Option<Option<u32>> {
    (field.value.kind != Kind::Integer(0)).then(|| count(field, report))
}

pub(super) fn account_switch(field: &Field<'_>, report: &mut Report) -> Option<bool> {
    if let Kind::Bool(value) = field.value.kind {
        return Some(value);
    }
    unparseable(field, "bool", report);
    None
}

pub(super) fn cluster_id(field: &Field<'_>, report: &mut Report) -> Option<u64> {
    let text = field.text(report).filter(|text| !text.is_empty())?;
    let is_hex = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let id = u64::from_str_radix(text, 16).ok().filter(|id| is_hex && *id != 0);
    if id.is_none() {
        let message =
            format!("invalid cluster_id {text:?}: use the 16 hex digits of meta_cluster.cluster_id in /jsz");
        report.error(&field.value.position, message);
    }
    id
}

pub(super) fn election_timeout(field: &Field<'_>, report: &mut Report) -> Option<Duration> {
    let range = Duration::from_secs(1)..=Duration::from_secs(60);
    duration_in(field, "election_timeout", (range, "1s to 1m"), report)
}

pub(super) fn rebalance_interval(field: &Field<'_>, report: &mut Report) -> Option<Duration> {
    let range = Duration::from_millis(100)..=Duration::from_secs(3600);
    duration_in(field, "rebalance interval", (range, "100ms to 1h"), report)
}

/// A duration in `range`. The error for any other value has `name` and `range_text`.
fn duration_in(
    field: &Field<'_>,
    name: &str,
    (range, range_text): (RangeInclusive<Duration>, &str),
    report: &mut Report,
) -> Option<Duration> {
    let duration = field.duration(report)?;
    if !range.contains(&duration) {
        let message = format!("invalid {name} of {}s: use {range_text}", duration.as_secs_f64());
        report.error(&field.value.position, message);
        return None;
    }
    Some(duration)
}

pub(super) fn rebalance_rate(field: &Field<'_>, report: &mut Report) -> Option<u64> {
    let rate = size(field, "max_rate", report)?;
    if rate <= 0 {
        let message = format!("invalid rebalance max_rate of {rate}: use a positive size, or set paused");
        report.error(&field.value.position, message);
    }
    positive(rate)
}

/// A size of an account: a number, where what is negative means unlimited.
pub(super) fn account_size(field: &Field<'_>, report: &mut Report) -> Option<u64> {
    match field.value.kind {
        Kind::Integer(number) => u64::try_from(number).ok(),
        _ => {
            unparseable(field, "size", report);
            None
        }
    }
}

/// A count of an account, where what is negative means unlimited.
pub(super) fn account_count(field: &Field<'_>, report: &mut Report) -> Option<u32> {
    let number = account_size(field, report)?;
    // More than can be counted is no limit.
    u32::try_from(number).ok()
}

/// A count, where 0 and less mean that there is none.
pub(crate) fn count(field: &Field<'_>, report: &mut Report) -> Option<u32> {
    match field.value.kind {
        Kind::Integer(number) if number > i64::from(u32::MAX) => {
            report.error(&field.value.position, format!("{} value is too big", field.name()));
            None
        }
        Kind::Integer(number) => u32::try_from(number).ok().filter(|number| *number > 0),
        _ => {
            unparseable(field, "size", report);
            None
        }
    }
}

fn unparseable(field: &Field<'_>, wanted: &str, report: &mut Report) {
    let message =
        format!("Expected a parseable {wanted} for {:?}, got {}", field.written, shown(field.value));
    report.error(&field.value.position, message);
}

/// A size: a number, or a text that ends with K, M, G or T. `name` is what errors call it.
pub(super) fn size(field: &Field<'_>, name: &str, report: &mut Report) -> Option<i64> {
    let parsed = match &field.value.kind {
        Kind::Integer(number) => Ok(*number),
        Kind::String(text) => size_of_text(text),
        _ => Err("must be int64 or string".into()),
    };
    parsed.map_err(|error| report.error(&field.value.position, format!("{name} {error}"))).ok()
}

fn size_of_text(text: &str) -> Result<i64, String> {
    let Some(suffix) = text.chars().next_back() else { return Ok(0) };
    let digits = &text[..text.len() - suffix.len_utf8()];
    let number: i64 =
        digits.parse().map_err(|_| format!("strconv.ParseInt: parsing {digits:?}: invalid syntax; use a whole number without quotes, such as 1536MB"))?;
    let shift = match suffix {
        'K' => 10,
        'M' => 20,
        'G' => 30,
        'T' => 40,
        _ => return Err("sizes defined as strings must end in K, M, G, T".into()),
    };
    number.checked_mul(1 << shift).ok_or_else(|| format!("{text} is out of range"))
}

/// `None` below 0, which leaves the size to the broker.
pub(super) fn unsigned(number: i64) -> Option<u64> {
    u64::try_from(number).ok()
}

/// `None` for 0 and less.
fn positive(number: i64) -> Option<u64> {
    unsigned(number).filter(|number| *number > 0)
}

/// `None` for 0.
pub(super) fn positive_duration(field: &Field<'_>, report: &mut Report) -> Option<Duration> {
    field.strict_duration(report).filter(|duration| !duration.is_zero())
}

pub(super) fn sync_mode(field: &Field<'_>, report: &mut Report) -> Option<SyncMode> {
    if field.value.as_str().is_some_and(|text| text.eq_ignore_ascii_case("always")) {
        return Some(SyncMode::Always);
    }
    let interval = field.duration(report)?;
    if interval.is_zero() {
        return Some(SyncMode::Always);
    }
    let message = format!(
        "{} of {}: messages are acknowledged before they are synced, so a power loss can lose them; \
         remove the option to sync before every ack",
        field.written,
        api::duration::short_text(interval)
    );
    report.warn(field.position, message);
    Some(SyncMode::Interval(interval))
}
