//! `mqtt`.

use super::address::AddressParts;
use super::authorization::listener_credentials;
use super::{Report, tls};
use crate::declaration::Declared;
use crate::field::Field;
use crate::options::{HOST_DEFAULT, Mqtt};
use crate::schema::Section;

/// Decodes the `mqtt` block. `None` without a port.
pub(super) fn decode(field: &Field<'_>, report: &mut Report) -> Option<Mqtt> {
    let map = field.map(report)?;
    let mut block = Mqtt::default();
    let mut address = AddressParts::default();
    for inner in report.fields(Section::Mqtt, map) {
        match inner.name() {
            "listen" | "host" | "port" => address.read_key(&inner, report),
            "tls" => block.tls = tls::decode(&inner, tls::Use::Clients, report),
            "authorization" => (block.credentials, block.auth_timeout) = listener_credentials(&inner, report),
            "consumer_replicas" => inner.ignore(report),
            _ => block.read_known(&inner, report),
        }
    }
    Some(Mqtt { listen: address.address(HOST_DEFAULT)?, ..block })
}
