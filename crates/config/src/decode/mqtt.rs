//! `mqtt`.

use super::address::AddressParts;
use super::authorization::listener_credentials;
use super::{Report, set, tls};
use crate::field::Field;
use crate::options::{Address, HOST_DEFAULT, Mqtt, Port};
use crate::schema::Section;

/// Decodes the `mqtt` block. `None` without a port.
pub(super) fn decode(field: &Field<'_>, report: &mut Report) -> Option<Mqtt> {
    let map = field.map(report)?;
    let mut block = Mqtt::new(Address { host: HOST_DEFAULT.into(), port: Port::Random });
    let mut address = AddressParts::default();
    for inner in report.fields(Section::Mqtt, map) {
        match inner.name() {
            "listen" | "host" | "port" => address.read_key(&inner, report),
            "tls" => block.tls = tls::decode(&inner, tls::Use::Clients, report),
            "authorization" => (block.credentials, block.auth_timeout) = listener_credentials(&inner, report),
            "no_auth_user" => set(&mut block.no_auth_user, inner.optional_string(report)),
            "ack_wait" => set(&mut block.ack_wait, inner.nonzero_duration(report)),
            "js_api_timeout" => set(&mut block.js_api_timeout, inner.nonzero_duration(report)),
            "max_ack_pending" => set(&mut block.max_ack_pending, max_ack_pending(&inner, report)),
            "js_domain" => set(&mut block.js_domain, inner.optional_string(report)),
            "stream_replicas" => set(&mut block.stream_replicas, inner.optional_count(u32::MAX, report)),
            "consumer_replicas" => inner.ignore(report),
            "consumer_memory_storage" => set(&mut block.consumer_memory_storage, inner.boolean(report)),
            "consumer_inactive_threshold" => {
                block.consumer_inactive_threshold = inner.nonzero_duration(report)
            }
            "reject_qos2_publish" => set(&mut block.reject_qos2_publish, inner.boolean(report)),
            "downgrade_qos2_subscribe" => set(&mut block.downgrade_qos2_subscribe, inner.boolean(report)),
            name => unreachable!("mqtt key {name}"),
        }
    }
    Some(Mqtt { listen: address.address(HOST_DEFAULT)?, ..block })
}

/// `None` for zero, which means the default.
fn max_ack_pending(field: &Field<'_>, report: &mut Report) -> Option<u16> {
    let number = field.integer(report)?;
    let count = u16::try_from(number).ok();
    if count.is_none() {
        report.error(&field.value.position, format!("invalid value {number}, should in [0..65535] range"));
    }
    count.filter(|count| *count > 0)
}
