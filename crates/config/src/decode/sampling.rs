//! `msg_trace` and `latency`: a destination subject and a share of messages.

use super::Report;
use crate::field::Field;
use crate::lang::Kind;
use crate::options::{Latency, MessageTrace, Sampling};
use crate::schema::Section;

/// Decodes `msg_trace` of an account.
pub(super) fn message_trace(field: &Field<'_>, report: &mut Report) -> Option<MessageTrace> {
    let (destination, sampling) = parts(field, Section::MessageTrace, report);
    let sampling = sampling.map_or(Some(100), |field| percent(&field, report));
    let destination = destination?;
    let subject = destination.string(report)?;
    if !subject::is_literal(subject.as_bytes()) {
        report.error(&destination.value.position, format!("Trace destination {subject:?} is not valid"));
    }
    Some(MessageTrace { destination: subject, sampling: sampling? })
}

/// Decodes `latency` of an export.
pub(super) fn latency(field: &Field<'_>, report: &mut Report) -> Option<Latency> {
    let (destination, sampling) = parts(field, Section::Latency, report);
    let sampling = match sampling {
        None => Some(Sampling::Percent(100)),
        Some(field)
            if field.value.as_str().is_some_and(|text| text.trim().eq_ignore_ascii_case("headers")) =>
        {
            Some(Sampling::Headers)
        }
        Some(field) => percent(&field, report).map(Sampling::Percent),
    };
    let Some(destination) = destination else {
        report.error(field.position, "Latency subject required, but missing");
        return None;
    };
    let subject = destination.string(report)?;
    if !subject::is_literal(subject.as_bytes()) {
        let message = format!("latency subject {subject:?} is not a valid subject without wildcards");
        report.error(&destination.value.position, message);
    }
    Some(Latency { subject, sampling: sampling? })
}

/// The subject and `sampling` of a map. Any other value is the subject itself.
fn parts<'a>(
    field: &Field<'a>,
    section: Section,
    report: &mut Report,
) -> (Option<Field<'a>>, Option<Field<'a>>) {
    let Some(map) = field.value.as_map() else { return (Some(*field), None) };
    let (mut subject, mut sampling) = (None, None);
    for inner in report.fields(section, map) {
        *if inner.name() == "sampling" { &mut sampling } else { &mut subject } = Some(inner);
    }
    (subject, sampling)
}

fn percent(field: &Field<'_>, report: &mut Report) -> Option<u8> {
    let text = match &field.value.kind {
        Kind::Integer(number) => number.to_string(),
        _ => field.string(report)?,
    };
    let percent = text.trim_end_matches('%').parse().ok().filter(|percent| (1..=100).contains(percent));
    if percent.is_none() {
        report.error(&field.value.position, format!("bad sampling percentage {text:?}, should be 1-100"));
    }
    percent
}
