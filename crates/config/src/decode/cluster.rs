//! `cluster`.

use std::num::NonZeroU32;
use std::time::Duration;

use super::address::{AddressParts, hide_credentials};
use super::authorization::{PASSWORD_WITHOUT_USER, decode_permissions};
use super::{Report, parse_route_url, set, tls};
use crate::Secret;
use crate::field::Field;
use crate::lang::{Kind, Value};
use crate::options::{
    Cluster, Compression, HOST_DEFAULT, PING_INTERVAL_MAX, POOL_SIZE_DEFAULT, RTT_THRESHOLDS_DEFAULT,
    RouteAuthorization, RoutePermissions, RoutePool,
};
use crate::schema::Section;

/// Decodes the `cluster` block.
pub(super) fn decode(field: &Field<'_>, report: &mut Report) -> Option<Cluster> {
    let Some(map) = field.value.as_map() else {
        let found = field.value.kind.name();
        report.error(&field.value.position, format!("Expected map to define cluster, got {found}"));
        return None;
    };
    let mut cluster = Cluster::default();
    let mut address = AddressParts::default();
    for inner in report.fields(Section::Cluster, map) {
        let is_taken = network(&inner, &mut cluster, &mut address, report)
            || links(&inner, &mut cluster, report)
            || times(&inner, &mut cluster, report);
        assert!(is_taken, "cluster key {} is in the table of options but is not decoded", inner.name());
    }
    cluster.listen = address.address(HOST_DEFAULT);
    Some(cluster)
}

fn network(
    field: &Field<'_>,
    cluster: &mut Cluster,
    address: &mut AddressParts,
    report: &mut Report,
) -> bool {
    match field.name() {
        "name" => {
            let name = field.optional_string(report);
            if name
                .as_ref()
                .is_some_and(|name| name.as_deref().is_some_and(|name| name.contains(char::is_whitespace)))
            {
                report.error(&field.value.position, "cluster name cannot contain spaces");
            }
            set(&mut cluster.name, name);
        }
        "listen" | "host" | "port" => address.read_key(field, report),
        "authorization" => authorization(field, cluster, report),
        "permissions" => set(&mut cluster.permissions, permissions(field.value, field, report).map(Some)),
        "tls" => cluster.tls = tls::decode(field, tls::Use::Cluster, report),
        "advertise" => set(&mut cluster.advertise, field.optional_string(report)),
        "no_advertise" => set(&mut cluster.no_advertise, field.boolean(report)),
        _ => return false,
    }
    true
}

fn links(field: &Field<'_>, cluster: &mut Cluster, report: &mut Report) -> bool {
    match field.name() {
        "routes" => routes(field, cluster, report),
        // Below 0 is no retry, like 0.
        "connect_retries" => {
            let count = field.optional_count(u32::MAX, report);
            set(&mut cluster.connect_retries, count.map(Option::unwrap_or_default));
        }
        "connect_backoff" => set(&mut cluster.connect_backoff, field.boolean(report)),
        "pool_size" => match field.integer(report) {
            Some(number) if number < 0 => cluster.pool = RoutePool::Disabled,
            Some(number) => match u32::try_from(number) {
                Ok(number) => {
                    cluster.pool = RoutePool::Size(NonZeroU32::new(number).unwrap_or(POOL_SIZE_DEFAULT))
                }
                Err(_) => report.error(&field.value.position, "pool_size value is too big"),
            },
            None => {}
        },
        "accounts" => {
            let names = field.strings(report).unwrap_or_default();
            cluster.pinned_accounts = names.into_iter().map(|(name, _)| name.into()).collect();
        }
        "compression" => {
            (cluster.compression, cluster.rtt_thresholds) =
                compression(field, [Compression::Accept, Compression::S2Fast], report);
        }
        _ => return false,
    }
    true
}

fn times(field: &Field<'_>, cluster: &mut Cluster, report: &mut Report) -> bool {
    match field.name() {
        "ping_interval" => {
            cluster.ping_interval = field.duration(report).filter(|interval| !interval.is_zero());
            if cluster.ping_interval.is_some_and(|interval| interval > PING_INTERVAL_MAX) {
                cluster.ping_interval = Some(PING_INTERVAL_MAX);
                report.warn(
                    field.position,
                    "Cluster 'ping_interval' will reset to 30s which is the max for routes",
                );
            }
        }
        "ping_max" => set(&mut cluster.ping_max, field.optional_count(i32::MAX as u32, report)),
        "write_deadline" => {
            cluster.write_deadline = field.duration(report).filter(|deadline| !deadline.is_zero())
        }
        "write_timeout" => set(&mut cluster.write_timeout, field.write_timeout(report)),
        _ => return false,
    }
    true
}

fn authorization(field: &Field<'_>, cluster: &mut Cluster, report: &mut Report) {
    if let Some(inner) = peer_authorization(field, "Cluster", &mut cluster.authorization, report) {
        let message = "invalid use of field \"authorization\": setting \"permissions\" within cluster \
                       authorization block is deprecated";
        report.warn(field.position, message);
        cluster.permissions = permissions(inner.value, &inner, report);
    }
}

/// Decodes `authorization` of routes or gateways. Returns its `permissions` entry for the caller to handle.
pub(super) fn peer_authorization<'a>(
    field: &Field<'a>,
    block: &str,
    authorization: &mut RouteAuthorization,
    report: &mut Report,
) -> Option<Field<'a>> {
    let map = field.map(report)?;
    let mut permissions = None;
    for inner in report.fields(Section::ClusterAuthorization, map) {
        let mut refuse =
            |text: &str| report.error(inner.position, format!("{block} authorization does not {text}"));
        match inner.name() {
            "token" => refuse("support tokens"),
            "users" => refuse("allow multiple users"),
            "auth_callout" => refuse("support callouts"),
            "user" => set(&mut authorization.username, inner.string(report)),
            "password" => set(&mut authorization.password, inner.text(report).map(Secret::new)),
            "timeout" => {
                authorization.timeout = inner.timeout("authorization", report).filter(|time| !time.is_zero())
            }
            "proxy_required" => {
                refuse("support proxy_required: remove it, and admit peers by password or certificate")
            }
            _ => permissions = Some(inner),
        }
    }
    if authorization.username.is_empty() && !authorization.password.is_empty() {
        report.error(field.position, PASSWORD_WITHOUT_USER);
    }
    permissions
}

fn permissions(value: &Value, field: &Field<'_>, report: &mut Report) -> Option<RoutePermissions> {
    let permissions = decode_permissions(value, report)?;
    if permissions.responses.is_some() {
        report.error(field.position, "Cluster permissions do not support dynamic responses");
        return None;
    }
    Some(RoutePermissions { import: permissions.publish, export: permissions.subscribe })
}

fn routes(field: &Field<'_>, cluster: &mut Cluster, report: &mut Report) {
    for value in field.array(report).unwrap_or_default() {
        let Some(url) = value.as_str().and_then(parse_route_url) else {
            let shown = value.as_str().unwrap_or_else(|| value.kind.name());
            report
                .error(&value.position, format!("error parsing route url [\"{}\"]", hide_credentials(shown)));
            continue;
        };
        if cluster.routes.contains(&url) {
            let message = format!("invalid use of field \"{url}\": Duplicate route entry detected");
            report.warn(&value.position, message);
            continue;
        }
        cluster.routes.push(url);
    }
}

/// The default mode, and the mode that `true` selects.
type Modes = [Compression; 2];

/// Decodes `compression` to its mode and, for `s2_auto`, its thresholds.
pub(super) fn compression(
    field: &Field<'_>,
    modes: Modes,
    report: &mut Report,
) -> (Compression, Vec<Duration>) {
    let mut thresholds = RTT_THRESHOLDS_DEFAULT.to_vec();
    let mode = compression_value(field, modes, &mut thresholds, report).unwrap_or(modes[0]);
    (mode, if mode == Compression::S2Auto { thresholds } else { Vec::new() })
}

fn compression_value(
    field: &Field<'_>,
    modes: Modes,
    thresholds: &mut Vec<Duration>,
    report: &mut Report,
) -> Option<Compression> {
    match &field.value.kind {
        Kind::Map(map) => {
            let mut compression = None;
            for inner in report.fields(Section::Compression, map) {
                if inner.name() == "rtt_thresholds" {
                    *thresholds = rtt_thresholds(&inner, report);
                    continue;
                }
                compression = match inner.value.kind {
                    Kind::Bool(_) | Kind::String(_) => compression_mode(&inner, modes, report),
                    _ => inner.text(report).and(None),
                };
            }
            compression
        }
        Kind::Bool(_) | Kind::String(_) => compression_mode(field, modes, report),
        kind => {
            let message =
                format!("field \"compression\" should be a boolean or a structure, got {}", kind.name());
            report.error(&field.value.position, message);
            None
        }
    }
}

fn compression_mode(
    field: &Field<'_>,
    [default, enabled]: Modes,
    report: &mut Report,
) -> Option<Compression> {
    let mode = match &field.value.kind {
        Kind::Bool(false) => "off",
        Kind::Bool(true) => "on",
        _ => field.text(report)?,
    };
    Some(match mode.to_ascii_lowercase().as_str() {
        "" => default,
        "on" | "enabled" | "enable" | "true" => enabled,
        "accept" => Compression::Accept,
        "off" | "disabled" | "disable" | "false" => Compression::Off,
        "not supported" | "not_supported" => Compression::NotSupported,
        "s2_uncompressed" => Compression::S2Uncompressed,
        "s2_fast" | "fast" => Compression::S2Fast,
        "s2_better" | "better" => Compression::S2Better,
        "s2_best" | "best" => Compression::S2Best,
        "s2_auto" | "auto" => Compression::S2Auto,
        _ => {
            report.error(&field.value.position, format!("unsupported compression mode \"{mode}\""));
            return None;
        }
    })
}

fn rtt_thresholds(field: &Field<'_>, report: &mut Report) -> Vec<Duration> {
    let mut thresholds = Vec::new();
    for value in field.array(report).unwrap_or_default() {
        let time = match value.kind {
            Kind::Integer(0) => None,
            _ => Field { value, ..*field }.signed_duration(report),
        };
        thresholds
            .push(time.filter(|(is_negative, _)| !is_negative).map_or(Duration::ZERO, |(_, time)| time));
    }
    while thresholds.pop_if(|time| time.is_zero()).is_some() {}
    if !thresholds.iter().filter(|time| !time.is_zero()).is_sorted() {
        report.error(&field.value.position, "RTT threshold values should be in ascending order");
    } else if !(1..=4).contains(&thresholds.len()) {
        let message = format!("rtt_thresholds needs one to four durations, got {}", thresholds.len());
        report.error(&field.value.position, message);
    }
    thresholds
}
