//! `gateway`.

use super::address::{AddressParts, hide_credentials};
use super::{Report, cluster, parse_route_url, set, tls};
use crate::field::Field;
use crate::options::{Address, GATEWAY_PING_INTERVAL_MAX, Gateway, HOST_DEFAULT, Port, RemoteGateway};
use crate::schema::Section;

/// Decodes the `gateway` block. `None` if it has neither a name nor a port.
pub(super) fn decode(field: &Field<'_>, report: &mut Report) -> Option<Gateway> {
    let map = field.map(report)?;
    let mut block = Gateway::new(String::new(), Address { host: HOST_DEFAULT.into(), port: Port::Random });
    let mut address = AddressParts::default();
    for inner in report.fields(Section::Gateway, map) {
        match inner.name() {
            "name" => block.name = name(&inner, report),
            "listen" | "host" | "port" => address.read_key(&inner, report),
            "authorization" => {
                if let Some(permissions) =
                    cluster::peer_authorization(&inner, "Gateway", &mut block.authorization, report)
                {
                    let message =
                        "gateways have no permissions: remove these, or connect the clusters with leafnodes";
                    report.error(permissions.position, message);
                }
            }
            "tls" => block.tls = tls::decode(&inner, tls::Use::Cluster, report),
            "advertise" => set(&mut block.advertise, inner.optional_string(report)),
            "connect_retries" => {
                block.connect_retries = inner.optional_count(u32::MAX, report).flatten().unwrap_or(0);
            }
            "connect_backoff" => set(&mut block.connect_backoff, inner.boolean(report)),
            "reject_unknown_cluster" => set(&mut block.reject_unknown, inner.boolean(report)),
            "gateways" => block.remotes = remotes(&inner, report),
            "ping_interval" => {
                block.ping_interval = inner.nonzero_duration(report);
                if block.ping_interval > Some(GATEWAY_PING_INTERVAL_MAX) {
                    let message = "Gateway 'ping_interval' will reset to 15s which is the max for gateways";
                    report.warn(inner.position, message);
                }
            }
            "ping_max" => set(&mut block.ping_max, inner.optional_count(i32::MAX as u32, report)),
            "write_deadline" => block.write_deadline = inner.nonzero_duration(report),
            "write_timeout" => set(&mut block.write_timeout, inner.write_timeout(report)),
            name => unreachable!("gateway key {name}"),
        }
    }
    let name = &block.name;
    match (address.address(HOST_DEFAULT), name.is_empty()) {
        (Some(listen), false) => return Some(Gateway { listen, ..block }),
        (Some(_), true) => report.error(field.position, "gateway has no name"),
        (None, false) => report.error(
            field.position,
            format!("gateway {name:?} has no port specified (select -1 for random port)"),
        ),
        (None, true) if block.remotes.is_empty() => {}
        (None, true) => report.warn(field.position, "gateways have no effect without a name and a port"),
    }
    None
}

fn name(field: &Field<'_>, report: &mut Report) -> String {
    let name = field.string(report).unwrap_or_default();
    if name.contains(char::is_whitespace) {
        report.error(&field.value.position, "gateway name cannot contain spaces");
    }
    name
}

fn remotes(field: &Field<'_>, report: &mut Report) -> Vec<RemoteGateway> {
    let mut remotes = Vec::new();
    for (index, (map, position)) in field.maps(report).into_iter().enumerate() {
        let mut remote = RemoteGateway::default();
        let errors_before = report.errors.len();
        for inner in report.fields(Section::RemoteGateway, map) {
            match inner.name() {
                "name" => remote.name = name(&inner, report),
                "tls" => remote.tls = tls::decode(&inner, tls::Use::Cluster, report),
                _ => {
                    for (text, position) in inner.strings(report).unwrap_or_default() {
                        match parse_route_url(text) {
                            Some(url) => remote.urls.push(url),
                            None => report.error(
                                position,
                                format!(
                                    "error parsing gateway url [{:?}]: expected nats://host:port",
                                    hide_credentials(text)
                                ),
                            ),
                        }
                    }
                }
            }
        }
        if report.errors.len() > errors_before {
            continue;
        }
        if remote.name.is_empty() {
            report.error(position, format!("gateway in the list {index} has no name"));
        } else if remote.urls.is_empty() {
            report.error(position, format!("gateway {:?} has no URL", remote.name));
        }
        remotes.push(remote);
    }
    remotes
}
