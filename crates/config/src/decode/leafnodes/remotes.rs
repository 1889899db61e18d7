//! `remotes` of `leafnodes`.

use std::time::Duration;

use crate::Secret;
use crate::account_hash::Scope;
use crate::decode::address::{hide_credentials, parse_url};
use crate::decode::{Report, set, tls};
use crate::diagnostic::Position;
use crate::field::Field;
use crate::lang::{Kind, Source};
use crate::options::{HttpProxy, LEAFNODE_PORT_DEFAULT, LeafRemote, LeafUrl};
use crate::schema::Section;

pub(super) fn decode(field: &Field<'_>, source: &dyn Source, report: &mut Report) -> Vec<LeafRemote> {
    let mut remotes: Vec<LeafRemote> = Vec::new();
    for (map, position) in field.maps(report) {
        let mut remote = LeafRemote::default();
        let errors_before = report.errors.len();
        for inner in report.fields(Section::LeafRemote, map) {
            decode_key(&inner, &mut remote, source, report);
        }
        if report.errors.len() == errors_before {
            check(&remote, position, report);
        }
        if !remote.urls.is_empty() && remotes.iter().any(|other| other.is_same_remote(&remote)) {
            report.error(
                position,
                format!("duplicate remote {:?} of account {:?}", remote.urls, remote.account),
            );
        }
        remotes.push(remote);
    }
    remotes
}

fn decode_key(field: &Field<'_>, remote: &mut LeafRemote, source: &dyn Source, report: &mut Report) {
    match field.name() {
        "url" => remote.urls.extend(urls(field, report)),
        "account" => set(&mut remote.account, field.optional_string(report).flatten()),
        "credentials" => {
            remote.credentials =
                field.optional_string(report).flatten().map(|path| expand_path(&path, source));
        }
        "nkey" => remote.nkey = seed(field, report),
        "tls" => remote.tls = tls::decode(field, tls::Use::Leafnodes, report),
        "hub" => set(&mut remote.hub, field.boolean(report)),
        "deny_imports" => remote.deny_imports = subjects(field, report),
        "deny_exports" => remote.deny_exports = subjects(field, report),
        "no_randomize" => set(&mut remote.no_randomize, field.boolean(report)),
        "ws_compression" => set(&mut remote.ws_compression, field.boolean(report)),
        "ws_no_masking" => set(&mut remote.ws_no_masking, field.boolean(report)),
        "jetstream_cluster_migrate" => remote.migrate_after = migrate_after(field, report),
        "isolate_leafnode_interest" => set(&mut remote.isolate, field.boolean(report)),
        "request_isolation" => set(&mut remote.request_isolation, field.boolean(report)),
        "compression" => remote.compression = super::compression(field, report),
        "first_info_timeout" => set(&mut remote.first_info_timeout, field.nonzero_duration(report)),
        "dial_timeout" => remote.dial_timeout = field.nonzero_duration(report),
        "disabled" => set(&mut remote.disabled, field.boolean(report)),
        "proxy" => remote.proxy = proxy(field, report),
        "ignore_discovered_servers" => set(&mut remote.ignore_discovered_servers, field.boolean(report)),
        "trust_stamps" => set(&mut remote.trust_stamps, field.boolean(report)),
        name => unreachable!("remote key {name}"),
    }
}

fn check(remote: &LeafRemote, position: &Position, report: &mut Report) {
    let Some(first) = remote.urls.first() else {
        return report.error(position, "remote leafnode has no url");
    };
    // The hub names its account only when it accepts the connection.
    for subject in remote.deny_imports.iter().chain(&remote.deny_exports) {
        if let Err(error) = Scope::deny_list(&remote.account, "").expand(subject) {
            report.error(position, format!("Error in subject {subject:?}: {error}"));
        }
    }
    if remote.credentials.is_some() && remote.nkey.is_some() {
        report.error(position, "Remote leafnode can not have both creds and nkey defined");
    }
    if remote.urls.iter().any(|url| url.is_websocket() != first.is_websocket()) {
        let urls = &remote.urls;
        report.error(
            position,
            format!("remote leaf node configuration cannot have a mix of websocket and non-websocket urls: {urls:?}"),
        );
    }
}

fn urls(field: &Field<'_>, report: &mut Report) -> Vec<LeafUrl> {
    let mut urls = Vec::new();
    for (text, position) in field.strings(report).unwrap_or_default() {
        let Some((mut address, path)) = parse_url(text, Some(LEAFNODE_PORT_DEFAULT)) else {
            let shown = hide_credentials(text);
            report.error(
                position,
                format!("error parsing leafnode url [{shown:?}]: expected nats-leaf://host:port"),
            );
            continue;
        };
        address.scheme.make_ascii_lowercase();
        urls.push(LeafUrl { address, path: path.trim_end_matches('/').into() });
    }
    urls
}

fn seed(field: &Field<'_>, report: &mut Report) -> Option<Secret> {
    let text = field.text(report)?;
    if !text.starts_with("SU") || nkeys::KeyPair::from_seed(text).is_err() {
        report.error(
            &field.value.position,
            "Remote leafnode nkey is not a valid seed: a user seed starts with SU",
        );
    }
    Some(Secret::new(text))
}

fn subjects(field: &Field<'_>, report: &mut Report) -> Vec<String> {
    let subjects = field.strings(report).unwrap_or_default();
    for (text, position) in subjects.iter().filter(|(text, _)| !subject::is_valid(text.as_bytes())) {
        report.error(position, format!("subject {text:?} is not a valid subject"));
    }
    subjects.into_iter().map(|(text, _)| text.into()).collect()
}

fn migrate_after(field: &Field<'_>, report: &mut Report) -> Option<Duration> {
    let Kind::Map(map) = &field.value.kind else { return field.boolean(report)?.then_some(Duration::ZERO) };
    let delay = report.fields(Section::LeafMigrate, map).pop();
    Some(delay.and_then(|delay| delay.duration(report)).unwrap_or_default())
}

fn proxy(field: &Field<'_>, report: &mut Report) -> Option<HttpProxy> {
    let map = field.map(report).filter(|map| !map.is_empty())?;
    let (mut text, mut username, mut password, mut timeout, mut tls) = (None, None, None, None, None);
    for inner in report.fields(Section::LeafProxy, map) {
        match inner.name() {
            "url" => set(&mut text, inner.optional_string(report)),
            "username" => set(&mut username, inner.optional_string(report)),
            "password" => set(&mut password, inner.optional_string(report)),
            "timeout" => timeout = inner.nonzero_duration(report),
            _ => tls = tls::decode(&inner, tls::Use::Clients, report),
        }
    }
    let is_https = text.as_ref().is_some_and(|text| text.starts_with("https:"));
    let parsed = text.as_ref().map(|text| (text, parse_url(text, Some(if is_https { 443 } else { 80 }))));
    let message = match parsed {
        None => "proxy URL must be specified when other proxy options are set".into(),
        Some((text, None)) => {
            format!("invalid proxy URL {:?}: expected http://host:port", hide_credentials(text))
        }
        Some((_, Some((url, _)))) if !is_https && url.scheme != "http" => {
            format!("proxy URL scheme must be http or https, got: {}", url.scheme)
        }
        Some(_) if tls.is_some() && !is_https => {
            "proxy TLS configuration requires an https proxy URL, got: http".into()
        }
        Some(_) if username.is_some() != password.is_some() => {
            "proxy username and password must both be specified or both be empty".into()
        }
        Some((_, Some((mut url, _)))) => {
            url.username = username.or(url.username);
            url.password = password.map(Secret::new).or(url.password);
            return Some(HttpProxy { url, timeout, tls });
        }
    };
    report.error(field.position, message);
    None
}

/// Replaces a leading `~`, `$NAME` and `${NAME}`. An unset variable stays, so that a later error names it.
fn expand_path(path: &str, source: &dyn Source) -> String {
    let path = path.strip_prefix("~/").map_or_else(|| path.to_owned(), |rest| format!("$HOME/{rest}"));
    let mut parts = path.split('$');
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) =
            part.strip_prefix('{').and_then(|braced| braced.split_once('}')).unwrap_or_else(|| {
                part.split_at(
                    part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len()),
                )
            });
        match source.env(name) {
            Some(value) => expanded.extend([value.as_str(), rest]),
            None => expanded.extend(["$", part]),
        }
    }
    expanded
}
