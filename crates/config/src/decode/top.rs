//! The outermost map.

use super::address::AddressParts;
use super::{
    Report, accounts, authorization, cluster, gateway, imports, jetstream, leafnodes, mqtt, ocsp, oidc, set,
    stamp, suggestion, tls, trust, websocket,
};
use crate::declaration::Declared;
use crate::diagnostic::Position;
use crate::duration::parse_long_duration;
use crate::field::{Field, SIZE_MAX};
use crate::lang::{Kind, Map, Source};
use crate::options::{
    CONFIG_HASH, EPHEMERAL_STORAGE, FINALIZE_UPGRADE_AFTER, HOST_DEFAULT, Options, PORT_DEFAULT, Port,
};
use crate::schema::Section;

/// Options whose parts may stand in several keys.
#[derive(Default)]
struct Parts {
    client: AddressParts,
    http: AddressParts,
    https: AddressParts,
    /// `max_payload: -1`.
    is_payload_unlimited: bool,
    /// `store_dir` of `jetstream`.
    jetstream_store_dir: Option<(String, Position)>,
}

/// Decodes the outermost map.
pub(super) fn decode(map: &Map, source: &dyn Source, report: &mut Report) -> Options {
    let mut options = Options::default();
    let mut parts = Parts::default();
    for field in report.fields(Section::Top, map) {
        let is_taken = identity(&field, &mut options, report)
            || listen(&field, &mut options, &mut parts, report)
            || declared(&field, &mut options, &mut parts, report)
            || trust::decode(&field, source, &mut options.trust, report)
            || links(&field, source, &mut options, report)
            || blocks(&field, &mut options, &mut parts, report);
        assert!(is_taken, "key {} is in the table of options but is not decoded", field.name());
    }
    options.logging.trace |= options.logging.trace_verbose || options.logging.trace_headers;
    let host = parts.client.host.unwrap_or_else(|| HOST_DEFAULT.into());
    options.monitoring.http = parts.http.address(&host);
    options.monitoring.https = parts.https.address(&host);
    options.listen.address.host = host;
    options.listen.address.port = parts.client.port.flatten().unwrap_or(Port::Fixed(PORT_DEFAULT));
    if parts.is_payload_unlimited {
        options.limits.max_payload =
            u32::try_from(options.limits.max_pending).map_or(SIZE_MAX, |size| size.min(SIZE_MAX));
    }
    match parts.jetstream_store_dir {
        Some((_, position)) if options.store_dir.is_some() => {
            report.error(&position, "Duplicate 'store_dir' configuration");
        }
        Some((directory, _)) => options.store_dir = (!directory.is_empty()).then_some(directory),
        None => {}
    }
    trust::apply_operators(&mut options);
    authorization::report_duplicate_users(map, report);
    options
}

fn identity(field: &Field<'_>, options: &mut Options, report: &mut Report) -> bool {
    match field.name() {
        "server_name" => {
            let name = field.optional_string(report);
            if name
                .as_ref()
                .is_some_and(|name| name.as_deref().is_some_and(|name| name.contains(char::is_whitespace)))
            {
                report.error(&field.value.position, "server name cannot contain spaces");
            }
            set(&mut options.server_name, name);
        }
        "server_tags" => {
            let tags = field.strings(report).unwrap_or_default();
            options.server_tags = tags.into_iter().map(|(tag, _)| tag.into()).collect();
        }
        "server_metadata" => server_metadata(field, options, report),
        "prof_port" | "prof_block_rate" | "disable_sublist_cache" => field.ignore(report),
        "feature_flags" if super::is_switched_off(field.value) => {}
        "feature_flags" => feature_flags(field, options, report),
        "pid_file" => set(&mut options.pid_file, field.optional_string(report)),
        "store_dir" => set(&mut options.store_dir, field.optional_string(report)),
        "ports_file_dir" => set(&mut options.ports_file_dir, field.optional_string(report)),
        _ => return false,
    }
    true
}

fn server_metadata(field: &Field<'_>, options: &mut Options, report: &mut Report) {
    set(&mut options.server_metadata, field.string_map(report));
    let known = [CONFIG_HASH, EPHEMERAL_STORAGE, FINALIZE_UPGRADE_AFTER];
    let unknown = options.server_metadata.keys().filter(|key| !known.contains(&key.as_str()));
    for key in unknown.filter(|key| key.starts_with("myelin.")) {
        // Only a near miss is reported: a later release may know other keys.
        let advice = suggestion(key, known.into_iter());
        if !advice.is_empty() {
            report.warn(&field.value.position, format!("server_metadata {key:?} has no effect{advice}"));
        }
    }
    let ephemeral = options.server_metadata.get(EPHEMERAL_STORAGE);
    if let Some(text) = ephemeral.filter(|text| text.parse::<bool>().is_err()) {
        let message = format!("invalid {EPHEMERAL_STORAGE}: {text:?}; use \"true\" or \"false\"");
        report.error(&field.value.position, message);
    }
    let Some(text) = options.server_metadata.get(FINALIZE_UPGRADE_AFTER) else { return };
    match (text != "never").then(|| parse_long_duration(text)).transpose() {
        Ok(time) => options.finalize_upgrade_after = time,
        Err(problem) => {
            let message = format!("invalid {FINALIZE_UPGRADE_AFTER}: {problem}; use one, or \"never\"");
            report.error(&field.value.position, message);
        }
    }
}

fn feature_flags(field: &Field<'_>, options: &mut Options, report: &mut Report) {
    for (name, entry) in field.map(report).into_iter().flatten() {
        match &entry.value.kind {
            Kind::Bool(enabled) if name == "js_ack_fc_v2" => options.js_ack_fc_v2 = *enabled,
            Kind::Bool(_) => report.warn(&entry.key_position, format!("feature flag {name:?} has no effect")),
            kind => {
                let message =
                    format!("error parsing feature flag {name:?}: expected bool, got {}", kind.name());
                report.error(&entry.value.position, message);
            }
        }
    }
}

fn listen(field: &Field<'_>, options: &mut Options, parts: &mut Parts, report: &mut Report) -> bool {
    match field.name() {
        "listen" => parts.client.read(field, report),
        "host" => set(&mut parts.client.host, field.optional_string(report)),
        "port" => parts.client.port = field.port(report),
        "http" => parts.http.read(field, report),
        "https" => parts.https.read(field, report),
        "http_port" => parts.http.port = field.port(report),
        "https_port" => parts.https.port = field.port(report),
        "http_base_path" => {
            let path = field.text(report).unwrap_or_default().trim_matches('/');
            options.monitoring.http_base_path = format!("/{path}");
        }
        "client_advertise" => set(&mut options.listen.client_advertise, field.optional_string(report)),
        "allow_non_tls" => set(&mut options.listen.allow_non_tls, field.boolean(report)),
        "proxy_protocol" => set(&mut options.listen.proxy_protocol, field.boolean(report)),
        "no_header_support" => set(&mut options.listen.no_header_support, field.boolean(report)),
        "no_fast_producer_stall" => set(&mut options.listen.no_fast_producer_stall, field.boolean(report)),
        _ => return false,
    }
    true
}

/// The keys of the declared blocks.
fn declared(field: &Field<'_>, options: &mut Options, parts: &mut Parts, report: &mut Report) -> bool {
    if field.name() == "max_payload" && field.value.kind == Kind::Integer(-1) {
        parts.is_payload_unlimited = true;
        return true;
    }
    options.logging.read(field, report)
        || options.limits.read(field, report)
        || options.lame_duck.read(field, report)
}

fn links(field: &Field<'_>, source: &dyn Source, options: &mut Options, report: &mut Report) -> bool {
    match field.name() {
        "cluster" => options.cluster = cluster::decode(field, report),
        "gateway" => options.gateway = gateway::decode(field, report),
        "leafnodes" => options.leafnodes = leafnodes::decode(field, source, report),
        "connect_error_reports" => set(&mut options.connect_error_reports, field.unsigned(u32::MAX, report)),
        "reconnect_error_reports" => {
            set(&mut options.reconnect_error_reports, field.unsigned(u32::MAX, report))
        }
        "default_js_domain" => set(&mut options.default_js_domain, field.string_map(report)),
        _ => return false,
    }
    true
}

fn blocks(field: &Field<'_>, options: &mut Options, parts: &mut Parts, report: &mut Report) -> bool {
    match field.name() {
        "tls" => options.tls = tls::decode(field, tls::Use::Clients, report),
        "ocsp" => options.ocsp = ocsp::stapling(field, report),
        "ocsp_cache" => options.ocsp_cache = ocsp::cache(field, report),
        "websocket" => options.websocket = websocket::decode(field, report),
        "oidc" => options.oidc = oidc::issuers(field, report),
        "proxies" => options.trusted_proxies = authorization::trusted_proxies(field, report),
        "authorization" => set(&mut options.authorization, authorization::decode(field, report)),
        "accounts" => options.accounts = accounts::decode(field, report),
        "mappings" => options.mappings = imports::mappings(field, crate::options::GLOBAL_ACCOUNT, report),
        "stamp" => options.stamp = stamp::decode(field, report),
        "no_auth_user" => set(&mut options.no_auth_user, field.optional_string(report)),
        "system_account" => match field.value.as_str() {
            Some(name) => options.system_account = (!name.is_empty()).then(|| name.into()),
            None => report.error(&field.value.position, "system account name must be a string"),
        },
        "no_system_account" => set(&mut options.no_system_account, field.boolean(report)),
        "mqtt" => options.mqtt = mqtt::decode(field, report),
        "jetstream" => {
            let block = jetstream::decode(field, report);
            options.jetstream = block.options;
            parts.jetstream_store_dir = block.store_dir;
        }
        _ => return false,
    }
    true
}
