//! Builds the signed request of an auth callout.

use std::time::Duration;

use config::Secret;
use config::options::ConnectionType;
use jwt::{AuthorizationRequestClaims, ClientInformation, ClientTls, ConnectOptions, ServerId};
use pem::{EncodeConfig, LineEnding, Pem};

use super::service::Service;
use crate::auth::attempt::Attempt;
use crate::base::{COMPATIBLE_VERSION, clock};
use crate::bus::{Bus, Presented};
use crate::transport::tls;

const AUDIENCE: &str = "nats-authorization-request";

/// The request as a JWT that the server's key signed.
pub(super) fn encode(
    bus: &Bus,
    service: Service<'_>,
    attempt: &Attempt,
    credentials: &Presented,
    user_key: &str,
    timeout: Duration,
) -> Result<String, String> {
    let now = clock::unix_seconds();
    let mut claims = AuthorizationRequestClaims::new(service.key());
    AUDIENCE.clone_into(&mut claims.audience);
    // Rounded up, so that the request is valid for as long as the server waits.
    claims.expires = now.saturating_add_unsigned(timeout.as_secs()).saturating_add(1);
    claims.nats.server_id = server(bus, service);
    user_key.clone_into(&mut claims.nats.user_nkey);
    claims.nats.client_info = client(service, attempt, credentials);
    claims.nats.connect_opts = connect_options(attempt, credentials);
    claims.nats.client_tls = attempt.tls.as_ref().map(client_tls);
    claims
        .encode(&bus.identity.key, now)
        .map_err(|error| format!("Cannot encode the auth callout request: {error}"))
}

fn server(bus: &Bus, service: Service<'_>) -> ServerId {
    let identity = &bus.identity;
    ServerId {
        name: identity.name.clone(),
        host: bus.info().host,
        id: identity.id.clone(),
        version: COMPATIBLE_VERSION.to_owned(),
        cluster: bus.cluster_name().unwrap_or_default(),
        tags: bus.options().server_tags.iter().map(|tag| tag.to_lowercase()).collect(),
        xkey: service.xkey().map(|_| identity.xkey.clone()).unwrap_or_default(),
    }
}

fn client(service: Service<'_>, attempt: &Attempt, credentials: &Presented) -> ClientInformation {
    let jwt = service.user();
    let redacted = credentials.token.as_ref().map(|_| "[REDACTED]");
    let user = credentials.user().or_else(|| Some(&jwt?.subject)).or(redacted);
    let (kind, client_type) = match attempt.connection_type {
        ConnectionType::Standard | ConnectionType::InProcess => ("Client", "nats"),
        ConnectionType::Websocket => ("Client", "websocket"),
        ConnectionType::Mqtt | ConnectionType::MqttWebsocket => ("Client", "mqtt"),
        ConnectionType::Leafnode | ConnectionType::LeafnodeWebsocket => ("Leafnode", ""),
    };
    ClientInformation {
        host: attempt.peer.ip().to_canonical().to_string(),
        id: attempt.id,
        user: user.unwrap_or_default().to_owned(),
        name: attempt.library.name.clone().unwrap_or_default(),
        tags: jwt.map(|jwt| jwt.nats.tags.clone()).unwrap_or_default(),
        name_tag: jwt.map(|jwt| jwt.name.clone()).unwrap_or_default(),
        kind: kind.to_owned(),
        client_type: client_type.to_owned(),
        mqtt_id: attempt.library.mqtt_id.clone().unwrap_or_default(),
        nonce: credentials.signature.as_ref().map(|_| attempt.nonce.to_string()).unwrap_or_default(),
    }
}

fn connect_options(attempt: &Attempt, credentials: &Presented) -> ConnectOptions {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let secret = |value: &Option<Secret>| value.as_ref().map(Secret::expose).unwrap_or_default().to_owned();
    ConnectOptions {
        jwt: secret(&credentials.jwt),
        nkey: text(&credentials.nkey),
        sig: text(&credentials.signature),
        auth_token: secret(&credentials.token),
        user: text(&credentials.user),
        pass: secret(&credentials.password),
        name: text(&attempt.library.name),
        lang: text(&attempt.library.lang),
        version: text(&attempt.library.version),
        protocol: attempt.library.protocol,
    }
}

fn client_tls(session: &tls::Session) -> ClientTls {
    let format = EncodeConfig::new().set_line_ending(LineEnding::LF);
    let encode = |der: &[u8]| pem::encode_config(&Pem::new("CERTIFICATE", der), format);
    let chain: Vec<String> = session.verified_chain().iter().map(|der| encode(der)).collect();
    ClientTls {
        version: session.version().to_owned(),
        cipher: session.cipher_suite().to_owned(),
        certs: Vec::new(),
        verified_chains: if chain.is_empty() { Vec::new() } else { vec![chain] },
    }
}
