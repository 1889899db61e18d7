//! Converts account claims to an [`AccountSpec`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::jetstream::limits::tier_name;
use config::account_hash::Scope;
use config::options::{
    Destination, Export, ExportKind, Import, ImportKind, Latency, Mapping, MessageTrace,
    RESPONSE_THRESHOLD_DEFAULT, ResponseType, Sampling, Stamp,
};
use jetstream::limits::{AccountLimits, TierLimits};
use jwt::{AccountClaims, ActivationClaims, ExportType, WeightedMapping};
use routing::account::{Limits, Mappings};
use subject::Transform;

use super::{AccountJwt, AccountSpec};
use crate::base::clock;

/// The services that a system account exports without a claim. The wildcard must name the importer.
const SYSTEM_EXPORTS: [&str; 2] = ["$SYS.REQ.ACCOUNT.*.CONNZ", "$SYS.REQ.ACCOUNT.*.STATZ"];

/// The start of the tags that stand for a `stamp` block.
const STAMP_TAG: &str = "myelin.dev/stamp";

impl AccountSpec {
    /// The spec of claims that passed validation. Mappings that fail [`check_mappings`] are left out.
    pub fn from_claims(token: &str, claims: AccountClaims) -> Self {
        let account = &claims.nats;
        let limit = |limit: i64| (limit >= 0).then(|| u32::try_from(limit).unwrap_or(u32::MAX));
        let mappings = account.mappings.iter().filter_map(|(source, destinations)| {
            let warn = |error: &String| tracing::warn!("Account {}: ignoring {error}", claims.subject);
            mapping(&claims.subject, source, destinations).inspect_err(warn).ok()
        });
        let mut spec = Self {
            limits: Limits {
                connections_max: limit(account.limits.conn),
                leafnodes_max: limit(account.limits.leaf),
                subscriptions_max: limit(account.limits.nats.subs),
                payload_max: limit(account.limits.nats.payload).map(|max| max as usize),
            },
            jetstream: jetstream(&account.limits),
            imports: account.imports.iter().map(|own| import(&claims.subject, own)).collect(),
            mappings: mappings.collect(),
            trace: account.trace.as_ref().map(|trace| MessageTrace {
                destination: trace.dest.clone(),
                sampling: percent(trace.sampling),
            }),
            stamp: stamp(&claims.subject, &account.tags),
            ..Self::with_exports(account.exports.iter().map(|own| export(&claims.subject, own)).collect())
        };
        let activation = |import: &jwt::Import| ActivationClaims::decode(&import.token).ok().map(Box::new);
        spec.jwt = Some(Box::new(AccountJwt {
            activations: account.imports.iter().map(activation).collect(),
            token: token.into(),
            claims: Arc::new(claims),
            loaded: clock::unix_nanos(),
            has_strict_operator: false.into(),
        }));
        spec
    }

    /// Lets each account import its own monitoring services from this system account, unless the JWT exports them.
    pub fn add_system_exports(&mut self) {
        let mut exports = std::mem::take(&mut self.exports).into_vec();
        for subject in SYSTEM_EXPORTS {
            let covers = |own: &Export| {
                own.kind != ExportKind::Stream
                    && subject::is_subset(subject.as_bytes(), own.subject.as_bytes())
            };
            if !exports.iter().any(covers) {
                exports.push(Export {
                    kind: ExportKind::Service {
                        response: ResponseType::Stream,
                        threshold: RESPONSE_THRESHOLD_DEFAULT,
                    },
                    subject: subject.to_owned(),
                    accounts: None,
                    account_token_position: Some(4),
                    latency: None,
                    allow_trace: false,
                });
            }
        }
        Self { exports: self.exports, export_subjects: self.export_subjects, .. } =
            Self::with_exports(exports.into());
    }
}

/// Checks the transforms of the account's mappings, which the validation of claims does not cover.
pub fn check_mappings(claims: &AccountClaims) -> Result<(), String> {
    let mut mappings = claims.nats.mappings.iter();
    mappings.try_for_each(|(source, destinations)| mapping(&claims.subject, source, destinations).map(drop))
}

fn mapping(account: &str, written: &str, destinations: &[WeightedMapping]) -> Result<Mapping, String> {
    let invalid = |problem: &dyn std::fmt::Display| format!("mapping {written:?}: {problem}");
    let expand = |subject: &str| Scope::account(account).expand(subject).map_err(|error| invalid(&error));
    let source = expand(written)?;
    if !subject::is_valid(source.as_bytes()) {
        return Err(invalid(&"invalid subject"));
    }
    // Any cluster may need the mapping of the source to itself.
    Mappings::new([(source.as_bytes(), Vec::new())]).map_err(|error| invalid(&error))?;
    let (mut seen, mut checked) = (BTreeSet::new(), Vec::new());
    for one in destinations {
        let subject = expand(&one.subject)?;
        if !seen.insert((subject.clone(), &one.cluster)) {
            return Err(invalid(&format_args!("duplicate entry for {subject:?}")));
        }
        Transform::new(source.as_bytes(), subject.as_bytes()).map_err(|error| invalid(&error))?;
        let cluster = (!one.cluster.is_empty()).then(|| one.cluster.clone());
        checked.push(Destination { subject, weight: one.percent(), cluster });
    }
    Ok(Mapping { source, destinations: checked })
}

/// Replaces `{{account-hash()}}` and its relatives. An import or export with an invalid one keeps its position and text.
fn expand(account: &str, scope: Scope<'_>, subject: &str) -> String {
    scope.expand(subject).unwrap_or_else(|error| {
        tracing::warn!("Account {account}: taking subject {subject:?} literally: {error}");
        subject.to_owned()
    })
}

fn export(account: &str, export: &jwt::Export) -> Export {
    let response = match export.response_type.as_str() {
        "Stream" => ResponseType::Stream,
        "Chunked" => ResponseType::Chunked,
        _ => ResponseType::Singleton,
    };
    let threshold = u64::try_from(export.response_threshold).ok().filter(|nanos| *nanos > 0);
    let threshold = threshold.map_or(RESPONSE_THRESHOLD_DEFAULT, Duration::from_nanos);
    let position = u32::try_from(export.account_token_position).unwrap_or(u32::MAX);
    Export {
        kind: match export.kind {
            ExportType::Service => ExportKind::Service { response, threshold },
            ExportType::Stream | ExportType::Missing => ExportKind::Stream,
        },
        subject: expand(account, Scope::account(account), &export.subject),
        accounts: None,
        account_token_position: (position > 0).then_some(position),
        latency: export.service_latency.as_ref().map(|latency| Latency {
            subject: latency.results.clone(),
            sampling: match latency.sampling {
                jwt::Sampling::Headers => Sampling::Headers,
                jwt::Sampling::Percent(share) => Sampling::Percent(percent(share)),
            },
        }),
        allow_trace: export.allow_trace,
    }
}

fn import(account: &str, import: &jwt::Import) -> Import {
    let scope = Scope::import(account, &import.account);
    Import {
        kind: match import.kind {
            ExportType::Service => ImportKind::Service,
            ExportType::Stream | ExportType::Missing => ImportKind::Stream,
        },
        account: import.account.clone(),
        subject: expand(account, scope, import.remote()),
        local: expand(account, scope, &import.local()),
        allow_trace: import.allow_trace,
        share: import.share,
    }
}

/// Reads the account's tags. Tools write tags in lower case, so values are percent-decoded, and keys are restored.
/// An invalid tag still makes the account remove forged stamps.
fn stamp(account: &str, tags: &[String]) -> Option<Stamp> {
    let mut stamp = None::<Stamp>;
    for (tag, rest) in tags.iter().filter_map(|tag| Some((tag, tag.strip_prefix(STAMP_TAG)?))) {
        if let Err(error) = add_stamp_tag(stamp.get_or_insert_default(), rest) {
            tracing::warn!("Account {account}: ignoring tag {tag:?}: {error}");
        }
    }
    stamp
}

fn add_stamp_tag(stamp: &mut Stamp, rest: &str) -> Result<(), String> {
    let (kind, value) = rest.split_once(':').unwrap_or((rest, ""));
    let mut value = percent_encoding::percent_decode_str(value).decode_utf8_lossy().into_owned();
    let list = match kind {
        "" => Stamp::check_subject(&value).map(|()| &mut stamp.subjects)?,
        "-trusted-leafnode" => {
            if nkeys::KeyPair::from_public_key(&value.to_ascii_uppercase()).is_ok() {
                value.make_ascii_uppercase();
            }
            &mut stamp.trusted_leafnodes
        }
        "-trusted-route" => &mut stamp.trusted_routes,
        "-trusted-gateway" => &mut stamp.trusted_gateways,
        _ => return Err(format!("write {STAMP_TAG}:<subject> or {STAMP_TAG}-trusted-leafnode:<user>")),
    };
    if value.is_empty() {
        return Err("it has no name after the colon".to_owned());
    }
    if list.len() >= Stamp::ENTRIES_MAX {
        return Err(format!("the limit is {} such tags, so use wildcards", Stamp::ENTRIES_MAX));
    }
    list.push(value);
    Ok(())
}

/// A sampling rate, in which 0 means all.
fn percent(share: i64) -> u8 {
    u8::try_from(share).ok().filter(|share| (1..=100).contains(share)).unwrap_or(100)
}

fn jetstream(limits: &jwt::AccountLimits) -> Option<AccountLimits> {
    if !limits.has_jetstream() {
        return None;
    }
    if limits.tiered_limits.is_empty() {
        return Some(AccountLimits::Flat(tier(&limits.jetstream)));
    }
    let of = |index: usize| limits.tiered_limits.get(&tier_name(i64::try_from(index + 1).ok()?)).map(tier);
    Some(AccountLimits::Tiered(Box::new(std::array::from_fn(of))))
}

fn tier(limits: &jwt::JetStreamLimits) -> TierLimits {
    let positive = |limit: i64| if limit > 0 { limit } else { jwt::NO_LIMIT };
    TierLimits {
        memory_bytes_max: limits.mem_storage,
        storage_bytes_max: limits.disk_storage,
        streams_max: limits.streams,
        consumers_max: limits.consumer,
        ack_pending_max: positive(limits.max_ack_pending),
        memory_stream_bytes_max: positive(limits.mem_max_stream_bytes),
        storage_stream_bytes_max: positive(limits.disk_max_stream_bytes),
        bytes_required: limits.max_bytes_required,
    }
}
