//! `ocsp`, `ocsp_cache` and `ocsp_peer`.

use std::time::Duration;

use api::duration::short_text;

use super::{Report, is_switched_off, set};
use crate::field::Field;
use crate::lang::Kind;
use crate::options::{Ocsp, OcspCache, OcspMode, OcspPeer};
use crate::schema::Section;

const SAVE_INTERVAL_MIN: Duration = Duration::from_secs(1);
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(300);

/// The entries of a map. `true` has none, and a value that is switched off gives `None`.
fn entries<'a>(field: &Field<'a>, section: Section, report: &mut Report) -> Option<Vec<Field<'a>>> {
    match &field.value.kind {
        Kind::Bool(true) => Some(Vec::new()),
        Kind::Map(map) => Some(report.fields(section, map)),
        _ if is_switched_off(field.value) => None,
        _ => field.map(report).and(None),
    }
}

/// Decodes `ocsp`.
pub(super) fn stapling(field: &Field<'_>, report: &mut Report) -> Ocsp {
    let Some(entries) = entries(field, Section::Ocsp, report) else {
        return Ocsp { is_configured: true, mode: OcspMode::Never, ..Ocsp::default() };
    };
    let mut ocsp = Ocsp { is_configured: true, ..Ocsp::default() };
    for inner in entries {
        if inner.name() == "urls" {
            ocsp.urls = inner.names(report);
            continue;
        }
        if inner.name() == "allowed_clockskew" {
            set(&mut ocsp.allowed_clock_skew, inner.seconds(report));
            if ocsp.allowed_clock_skew > CLOCK_SKEW_MAX {
                let skew = short_text(ocsp.allowed_clock_skew);
                report.error(
                    &inner.value.position,
                    format!("ocsp allowed_clockskew of {skew} is too long: use at most 5m"),
                );
            }
            continue;
        }
        match inner.text(report).map(str::to_ascii_lowercase).as_deref() {
            Some("auto") | None => {}
            Some("always") => ocsp.mode = OcspMode::Always,
            Some("must") => ocsp.mode = OcspMode::Must,
            Some("never") => ocsp.mode = OcspMode::Never,
            Some(mode) => report.error(
                &inner.value.position,
                format!("unsupported ocsp mode {mode:?}: use auto, must, always or never"),
            ),
        }
    }
    ocsp
}

/// Decodes `ocsp_cache`.
pub(super) fn cache(field: &Field<'_>, report: &mut Report) -> OcspCache {
    let entries = entries(field, Section::OcspCache, report);
    let mut cache = OcspCache { is_enabled: entries.is_some(), ..OcspCache::default() };
    for inner in entries.unwrap_or_default() {
        match inner.name() {
            "type" => match inner.text(report).map(str::to_ascii_lowercase).as_deref() {
                Some("local") | None => {}
                Some("none") => cache.is_enabled = false,
                Some(kind) => report.error(
                    &inner.value.position,
                    format!("unknown OCSP cache type {kind:?}: use local or none"),
                ),
            },
            "local_store" => set(&mut cache.directory, inner.optional_string(report).flatten()),
            "preserve_revoked" => set(&mut cache.preserve_revoked, inner.boolean(report)),
            _ => set(&mut cache.save_interval, inner.seconds(report).map(|time| time.max(SAVE_INTERVAL_MIN))),
        }
    }
    cache
}

/// Decodes `ocsp_peer`. `None` if peers are not checked.
pub(super) fn peer(field: &Field<'_>, report: &mut Report) -> Option<OcspPeer> {
    let mut verify = (field.value.kind == Kind::Bool(true)).then_some(true);
    let mut peer = OcspPeer::default();
    for inner in entries(field, Section::OcspPeer, report)? {
        match inner.name() {
            "verify" => verify = Some(inner.boolean(report).unwrap_or_default()),
            "warn_only" => set(&mut peer.warn_only, inner.boolean(report)),
            "unknown_is_good" => set(&mut peer.unknown_is_good, inner.boolean(report)),
            "allow_when_ca_unreachable" => set(&mut peer.allow_when_ca_unreachable, inner.boolean(report)),
            "ca_timeout" => set(&mut peer.ca_timeout, time(&inner, report).filter(|time| !time.is_zero())),
            "allowed_clockskew" => set(&mut peer.allowed_clock_skew, time(&inner, report)),
            _ => set(&mut peer.ttl_without_next_update, time(&inner, report)),
        }
    }
    if verify.is_none() && !is_switched_off(field.value) {
        report.error(
            field.position,
            "ocsp_peer checks no certificate without \"verify\": set it to true or false",
        );
    }
    verify?.then_some(peer)
}

/// A time, where a negative number keeps the default.
fn time(field: &Field<'_>, report: &mut Report) -> Option<Duration> {
    match field.value.kind {
        Kind::Integer(..0) | Kind::Float(..0.0) => None,
        _ => field.seconds(report),
    }
}
