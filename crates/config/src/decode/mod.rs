//! The tree to typed options: names, types and ranges of every key, with all errors collected.

mod accounts;
mod address;
mod authorization;
mod backup;
mod callout;
mod cluster;
mod gateway;
mod imports;
mod jetstream;
mod leafnodes;
mod mqtt;
mod ocsp;
mod oidc;
mod rate_limit;
mod sampling;
mod stamp;
mod tls;
mod top;
mod trust;
mod websocket;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub(crate) use address::{check_advertise, parse_host_port, parse_route_url};
pub(crate) use authorization::PASSWORD_WITHOUT_USER;

use crate::diagnostic::Position;
use crate::field::{Field, Report, described, is_switched_off};
use crate::lang::{Kind, Map, Source, Value, check_replacement};
use crate::options::Options;
use crate::schema::{self, Section};

impl Report {
    /// The known and supported entries of a map; the others are reported.
    fn fields<'a>(&mut self, section: Section, map: &'a Map) -> Vec<Field<'a>> {
        let mut fields = Vec::with_capacity(map.len());
        for (written, entry) in map {
            match schema::find(section, written) {
                Some(key) if key.is_optional && is_switched_off(&entry.value) => {}
                Some(key) if key.is_supported => {
                    // Another spelling of the key is a repetition too, in the order in which the fields are decoded.
                    let same = fields.iter().rfind(|other: &&Field<'_>| std::ptr::eq(other.key, key));
                    if let Some(earlier) = same.and_then(|other| map.entry(other.written))
                        && !entry.is_referenced
                    {
                        self.errors.extend(check_replacement(key.name, earlier, entry).err());
                    }
                    fields.push(Field { key, written, position: &entry.key_position, value: &entry.value });
                }
                Some(_) => {
                    self.error(
                        &entry.key_position,
                        format!("\"{written}\" is not supported in this version: it needs Windows"),
                    );
                }
                // A key that holds the value of a variable needs no other meaning.
                None if entry.is_referenced => {}
                None => {
                    let keys = schema::keys().filter(|key| key.section == section && key.is_supported);
                    let names = keys.flat_map(|key| std::iter::once(&key.name).chain(key.aliases)).copied();
                    self.error(
                        &entry.key_position,
                        unknown_text(section, written) + &suggestion(written, names),
                    );
                }
            }
        }
        fields
    }
}

/// Places of the keys of the outermost map, of `cluster` and of `jetstream`, by dotted path, for rules that span sections.
pub(crate) type Places = BTreeMap<String, Position>;

/// What decoding gives: options as far as they could be read, and what was wrong.
pub(crate) struct Decoded {
    pub(crate) options: Options,
    pub(crate) places: Places,
    pub(crate) report: Report,
}

/// Decodes the tree of a whole configuration. Operator JWT files are read from `source`.
pub(crate) fn decode(root: &Value, source: &dyn Source) -> Decoded {
    let mut report = Report::default();
    let mut places = Places::new();
    let Kind::Map(map) = &root.kind else {
        report.error(&root.position, format!("a configuration is a map, not {}", described(&root.kind)));
        return Decoded { options: Options::default(), places, report };
    };
    for (written, entry) in map {
        let Some(key) = schema::find(Section::Top, written) else { continue };
        places.insert(key.name.into(), entry.key_position.clone());
        let section = match key.name {
            "cluster" => Section::Cluster,
            "jetstream" => Section::JetStream,
            "websocket" => Section::WebSocket,
            "gateway" => Section::Gateway,
            "leafnodes" => Section::Leafnodes,
            "mqtt" => Section::Mqtt,
            _ => continue,
        };
        let Kind::Map(inner) = &entry.value.kind else { continue };
        for (written, entry) in inner {
            if let Some(inner) = schema::find(section, written) {
                places.insert(format!("{}.{}", key.name, inner.name), entry.key_position.clone());
            }
        }
    }
    let options = top::decode(map, source, &mut report);
    Decoded { options, places, report }
}

fn unknown_text(section: Section, written: &str) -> String {
    match section {
        Section::Permissions | Section::Responses => {
            format!("Unknown field \"{written}\" parsing permissions")
        }
        Section::SubjectPermission => format!(
            "Unknown field name \"{written}\" parsing subject permissions, only 'allow' or 'deny' are permitted"
        ),
        Section::AccountLimits => format!("Unknown field \"{written}\" parsing account limits"),
        Section::Tls => format!("error parsing tls config, unknown field \"{written}\""),
        Section::Certificate => format!("error parsing tls certs config, unknown field \"{written}\""),
        Section::AuthCallout => format!("Unknown field \"{written}\" parsing authorization callout"),
        Section::Destination => format!("Unknown field \"{written}\" for mapping destination"),
        _ => format!("unknown field \"{written}\""),
    }
}

/// The end of a message that names the nearest of `known`. It is empty if none is within a few typing errors.
fn suggestion<'a>(written: &str, known: impl Iterator<Item = &'a str>) -> String {
    const EDITS_MAX: usize = 3;
    let (written, edits_max) = (written.to_ascii_lowercase(), (written.len() / 4).min(EDITS_MAX));
    // This also keeps a very long key from being compared.
    let candidates = known.filter(|name| name.len().abs_diff(written.len()) <= edits_max);
    let scored = candidates.map(|name| (strsim::osa_distance(&written, name), name));
    let nearest = scored.filter(|(edits, _)| *edits <= edits_max).min_by_key(|(edits, _)| *edits);
    nearest.map(|(_, name)| format!("; did you mean \"{name}\"?")).unwrap_or_default()
}

/// Whether `text` is a public nkey whose prefix letter is `kind`, such as `U` for a user.
pub(crate) fn is_public_key(text: &str, kind: char) -> bool {
    let is_valid = match kind {
        'X' => nkeys::XKey::from_public_key(text).is_ok(),
        _ => nkeys::KeyPair::from_public_key(text).is_ok(),
    };
    text.starts_with(kind) && is_valid
}

/// A key for an error message. A seed that was given in place of a public key is not shown.
fn shown_key(text: &str) -> String {
    if text.starts_with(['S', 'P']) && text.len() > 50 { "a private key".into() } else { format!("{text:?}") }
}

fn set<T>(slot: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *slot = value;
    }
}
