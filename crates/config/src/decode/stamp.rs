//! `stamp` of an account.

use super::Report;
use crate::field::Field;
use crate::options::Stamp;
use crate::schema::Section;

/// Decodes a map, or only its subjects.
pub(super) fn decode(field: &Field<'_>, report: &mut Report) -> Option<Stamp> {
    let mut stamp = Stamp::default();
    let Some(map) = field.value.as_map() else {
        stamp.subjects = subjects(field, report);
        return Some(stamp);
    };
    for inner in report.fields(Section::Stamp, map) {
        match inner.name() {
            "subjects" => stamp.subjects = subjects(&inner, report),
            "trusted_leafnodes" => stamp.trusted_leafnodes = texts(&inner, report, |_| Ok(())),
            "trusted_routes" => stamp.trusted_routes = texts(&inner, report, |_| Ok(())),
            "trusted_gateways" => stamp.trusted_gateways = texts(&inner, report, |_| Ok(())),
            name => unreachable!("stamp key {name}"),
        }
    }
    Some(stamp)
}

fn subjects(field: &Field<'_>, report: &mut Report) -> Vec<String> {
    texts(field, report, Stamp::check_subject)
}

fn texts(field: &Field<'_>, report: &mut Report, check: fn(&str) -> Result<(), String>) -> Vec<String> {
    let texts = field.strings(report).unwrap_or_default();
    if texts.len() > Stamp::ENTRIES_MAX {
        let (name, count, max) = (field.name(), texts.len(), Stamp::ENTRIES_MAX);
        report.error(
            field.position,
            format!("{name} has {count} entries; the limit is {max}, so use wildcards"),
        );
    }
    for (text, position) in &texts {
        if let Err(error) = check(text) {
            report.error(position, error);
        }
    }
    texts.into_iter().map(|(text, _)| text.into()).collect()
}
