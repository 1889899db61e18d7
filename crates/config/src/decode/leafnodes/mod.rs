//! `leafnodes`.

mod remotes;

use std::collections::HashSet;

use super::address::AddressParts;
use super::authorization::PASSWORD_WITHOUT_USER;
use super::{Report, cluster, is_public_key, set, shown_key, tls};
use crate::Secret;
use crate::field::Field;
use crate::lang::Source;
use crate::options::{Compression, HOST_DEFAULT, LeafAuthorization, LeafCompression, LeafUser, Leafnodes};
use crate::schema::Section;

/// The first nats-server version that reports its version to a hub.
const MIN_VERSION_MIN: [u32; 3] = [2, 8, 0];

/// Decodes the `leafnodes` block. `source` supplies the environment for paths of creds files.
pub(super) fn decode(field: &Field<'_>, source: &dyn Source, report: &mut Report) -> Leafnodes {
    let mut block = Leafnodes::default();
    let Some(map) = field.map(report) else { return block };
    let mut address = AddressParts::default();
    for inner in report.fields(Section::Leafnodes, map) {
        match inner.name() {
            "listen" | "host" | "port" => address.read_key(&inner, report),
            "authorization" => block.authorization = authorization(&inner, report),
            "tls" => block.tls = tls::decode(&inner, tls::Use::Leafnodes, report),
            "advertise" => set(&mut block.advertise, inner.optional_string(report)),
            "no_advertise" => set(&mut block.no_advertise, inner.boolean(report)),
            "min_version" => block.min_version = min_version(&inner, report),
            "compression" => block.compression = compression(&inner, report),
            "isolate_leafnode_interest" => set(&mut block.isolate, inner.boolean(report)),
            "reconnect" => set(&mut block.reconnect, inner.seconds(report).filter(|time| !time.is_zero())),
            "dial_timeout" => set(&mut block.dial_timeout, inner.nonzero_duration(report)),
            "ping_interval" => block.ping_interval = inner.nonzero_duration(report),
            "ping_max" => set(&mut block.ping_max, inner.optional_count(i32::MAX as u32, report)),
            "write_deadline" => block.write_deadline = inner.nonzero_duration(report),
            "write_timeout" => set(&mut block.write_timeout, inner.write_timeout(report)),
            "remotes" => block.remotes = remotes::decode(&inner, source, report),
            name => unreachable!("leafnodes key {name}"),
        }
    }
    block.listen = address.address(HOST_DEFAULT);
    block
}

fn compression(field: &Field<'_>, report: &mut Report) -> LeafCompression {
    let (mode, rtt_thresholds) = cluster::compression(field, [Compression::S2Auto; 2], report);
    LeafCompression { mode, rtt_thresholds }
}

fn min_version(field: &Field<'_>, report: &mut Report) -> Option<[u32; 3]> {
    let text = field.text(report).filter(|text| !text.is_empty())?;
    let release = text.trim_start_matches('v').split(['-', '+']).next().unwrap_or_default();
    let numbers: Option<Vec<u32>> = release.split('.').map(|number| number.parse().ok()).collect();
    let message = match numbers.and_then(|numbers| <[u32; 3]>::try_from(numbers).ok()) {
        Some(version) if version >= MIN_VERSION_MIN => return Some(version),
        Some(_) => "the minimum version should be at least 2.8.0".into(),
        None => format!("invalid leafnode's minimum version {text:?}: expected a version such as \"2.10.0\""),
    };
    report.error(&field.value.position, message);
    None
}

fn authorization(field: &Field<'_>, report: &mut Report) -> LeafAuthorization {
    let mut block = LeafAuthorization::default();
    let Some(map) = field.map(report) else { return block };
    for inner in report.fields(Section::LeafAuthorization, map) {
        match inner.name() {
            "user" => set(&mut block.username, inner.string(report)),
            "password" => set(&mut block.password, inner.text(report).map(Secret::new)),
            "nkey" => block.nkey = inner.string(report),
            "account" => set(&mut block.account, inner.optional_string(report)),
            "users" => block.users = users(&inner, report),
            "timeout" => {
                block.timeout =
                    inner.timeout("leafnode authorization", report).filter(|time| !time.is_zero());
            }
            "proxy_required" => set(&mut block.proxy_required, inner.boolean(report)),
            name => unreachable!("leafnode authorization key {name}"),
        }
    }
    if let Some(key) = block.nkey.as_ref().filter(|key| !is_public_key(key, 'U')) {
        let message = format!("Not a valid public nkey for leafnode authorization: {}", shown_key(key));
        report.error(field.position, message);
    }
    if !block.users.is_empty() && !block.username.is_empty() {
        report.error(field.position, "can not have a single user/pass and a users array");
    }
    if !block.users.is_empty() && block.nkey.is_some() {
        report.error(field.position, "can not have a single nkey and a users array");
    }
    let has_user = !block.username.is_empty() || !block.users.is_empty() || block.nkey.is_some();
    if !has_user && !block.password.is_empty() {
        report.error(field.position, PASSWORD_WITHOUT_USER);
    }
    block
}

fn users(field: &Field<'_>, report: &mut Report) -> Vec<LeafUser> {
    let mut users = Vec::new();
    let mut names = HashSet::new();
    for (map, position) in field.maps(report) {
        let mut user = LeafUser::default();
        for inner in report.fields(Section::LeafUser, map) {
            match inner.name() {
                "user" => set(&mut user.username, inner.string(report)),
                "password" => set(&mut user.password, inner.text(report).map(Secret::new)),
                "account" => set(&mut user.account, inner.optional_string(report)),
                _ => set(&mut user.proxy_required, inner.boolean(report)),
            }
        }
        if user.username.is_empty() {
            report.error(position, "User entry requires a user");
        } else if !names.insert(user.username.clone()) {
            let message = format!("duplicate user {:?} detected in leafnode authorization", user.username);
            report.error(position, message);
        }
        users.push(user);
    }
    users
}
