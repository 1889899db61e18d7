//! Exports of an account, and revocation lists.

use std::collections::BTreeMap;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use subject::Patterns;

use crate::Issues;
use crate::issues::split_url;
use crate::json::is_default;

/// Maximum size of a description or an info URL.
pub const INFO_BYTES_MAX: usize = 8 * 1024;

/// The direction of an export or import.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ExportType {
    /// The field is absent, which validation refuses.
    #[default]
    #[serde(skip)]
    Missing,
    /// Messages flow from the exporter to the importer.
    Stream,
    /// Requests flow from the importer to the exporter.
    Service,
}

/// For each public key, or `*` for all, the time up to which its tokens are revoked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocations(pub BTreeMap<String, i64>);

impl Revocations {
    /// Whether a token for `key` that was issued at that time is revoked.
    pub fn is_revoked(&self, key: &str, issued_at: i64) -> bool {
        [key, "*"].iter().any(|key| self.0.get(*key).is_some_and(|until| issued_at <= *until))
    }
}

/// Selects the requests whose latency is measured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Sampling {
    /// Requests with a tracing header.
    #[default]
    Headers,
    /// A share of all requests, from 1 to 100.
    Percent(i64),
}

impl Serialize for Sampling {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Headers => serializer.serialize_str("headers"),
            Self::Percent(percent) => serializer.serialize_i64(*percent),
        }
    }
}

impl<'de> Deserialize<'de> for Sampling {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        match (value.as_i64(), value.as_str()) {
            (Some(0), _) => Ok(Self::Headers),
            (Some(percent), _) => Ok(Self::Percent(percent)),
            (_, Some(text)) if text.eq_ignore_ascii_case("headers") => Ok(Self::Headers),
            _ => Err(Error::custom("sampling must be a percentage or \"headers\"")),
        }
    }
}

/// Latency tracking of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceLatency {
    /// The requests to measure.
    pub sampling: Sampling,
    /// The subject for measurements, in the exporting account.
    pub results: String,
}

/// Subjects that other accounts may import.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Export {
    /// A display name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// The subject, which may have wildcards.
    pub subject: String,
    /// Stream or service.
    #[serde(rename = "type", skip_serializing_if = "is_default")]
    pub kind: ExportType,
    /// Importers need an activation token.
    #[serde(skip_serializing_if = "is_default")]
    pub token_req: bool,
    /// Revoked activation tokens, by importing account.
    #[serde(skip_serializing_if = "is_default")]
    pub revocations: Revocations,
    /// `Singleton` (the default), `Stream` or `Chunked`.
    #[serde(skip_serializing_if = "is_default")]
    pub response_type: String,
    /// Nanoseconds for which a response is awaited; 0 is the server's default.
    #[serde(skip_serializing_if = "is_default")]
    pub response_threshold: i64,
    /// Latency tracking.
    #[serde(skip_serializing_if = "is_default")]
    pub service_latency: Option<ServiceLatency>,
    /// The token, counted from 1, that must be the importer's public key; 0 for none.
    #[serde(skip_serializing_if = "is_default")]
    pub account_token_position: usize,
    /// Tools may list the export.
    #[serde(skip_serializing_if = "is_default")]
    pub advertise: bool,
    /// Message traces continue into the service.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_trace: bool,
    /// Free text.
    #[serde(skip_serializing_if = "is_default")]
    pub description: String,
    /// A link to documentation.
    #[serde(skip_serializing_if = "is_default")]
    pub info_url: String,
}

impl Export {
    fn check(&self, issues: &mut Issues) {
        let subject = &self.subject;
        issues.check_subject("export subject", subject);
        match self.kind {
            ExportType::Missing => {
                issues.error(format!("export {subject:?} needs the type stream or service"))
            }
            ExportType::Service => self.check_service(issues),
            ExportType::Stream => {
                let service_fields = [
                    ("response_type", !self.response_type.is_empty()),
                    ("response_threshold", self.response_threshold != 0),
                    ("service_latency", self.service_latency.is_some()),
                    ("allow_trace", self.allow_trace),
                ];
                for (field, _) in service_fields.iter().filter(|(_, is_set)| *is_set) {
                    issues
                        .error(format!("stream export {subject:?} has {field}, which is only for services"));
                }
            }
        }
        let position = self.account_token_position;
        if position > 0 && subject.split('.').nth(position - 1) != Some("*") {
            issues.error(format!("account_token_position {position} must point to a * in {subject:?}"));
        }
        check_info(&self.description, &self.info_url, issues);
    }

    fn check_service(&self, issues: &mut Issues) {
        let Self { subject, response_type, .. } = self;
        if !["", "Singleton", "Stream", "Chunked"].contains(&response_type.as_str()) {
            issues.error(format!(
                "response_type {response_type:?} of export {subject:?} must be Singleton, Stream or Chunked"
            ));
        }
        if self.response_threshold < 0 {
            issues.error(format!("response_threshold of export {subject:?} is negative"));
        }
        if let Some(latency) = &self.service_latency {
            issues.check_literal("latency subject", &latency.results);
            if matches!(latency.sampling, Sampling::Percent(percent) if !(1..=100).contains(&percent)) {
                issues.error(format!("latency sampling of export {subject:?} must be from 1 to 100"));
            }
        }
    }
}

/// Checks each export, and that none contains another of its type.
pub(crate) fn check_all(exports: &[Export], issues: &mut Issues) {
    exports.iter().for_each(|export| export.check(issues));
    for kind in [ExportType::Stream, ExportType::Service] {
        let of_kind = exports.iter().filter(|export| export.kind == kind);
        let subjects: Vec<&str> = of_kind.map(|export| export.subject.as_str()).collect();
        if let Some((inner, outer)) = find_contained(&subjects) {
            issues.error(format!("export {outer:?} already contains export {inner:?}"));
        }
    }
}

/// Finds a subject that another one contains, and returns both.
pub(crate) fn find_contained<'a>(subjects: &[&'a str]) -> Option<(&'a str, &'a str)> {
    let patterns: Patterns = subjects.iter().collect();
    subjects.iter().enumerate().find_map(|(index, inner)| {
        let mut found = None;
        patterns.any_superset(inner.as_bytes(), |other| {
            if other != index && subject::is_subset(inner.as_bytes(), &patterns[other]) {
                found = Some((*inner, subjects[other]));
            }
            found.is_some()
        });
        found
    })
}

pub(crate) fn check_info(description: &str, url: &str, issues: &mut Issues) {
    if description.len().max(url.len()) > INFO_BYTES_MAX {
        issues.error(format!("description and info_url are limited to {INFO_BYTES_MAX} bytes each"));
    } else if !url.is_empty() && split_url(url).is_none_or(|(_, host, _)| host.is_empty()) {
        issues.error(format!("info_url {url:?} needs a scheme and a host"));
    }
}
