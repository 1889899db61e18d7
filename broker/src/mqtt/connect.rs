//! From the first byte to a session: reads and validates CONNECT, and logs the client in.

use std::sync::Arc;

use config::Secret;
use protocol::Step;
use protocol::error::{self, CloseReason};
use protocol::mqtt::encode::Encoder;
use protocol::mqtt::headers::PROPERTIES_BYTES_MAX;
use protocol::mqtt::{Connect, Limits, Packet, Qos, Reason, Version, connect_version, parse, topic};

use super::accounts::Accounts;
use super::close::{Close, quoted};
use super::session::{self, Session};
use crate::bus::{Client, Presented};
use crate::client::ClientService;
use crate::transport::buffer::ReadBuffer;
use crate::transport::input::Input;

/// The longest client identifier, which becomes a token of subjects.
const CLIENT_ID_BYTES_MAX: usize = 1024;

/// Returns the session of an authenticated client. It has not been loaded or acknowledged yet.
pub(super) async fn admit(
    (clients, accounts): (&Arc<ClientService>, &Arc<Accounts>),
    client: &Arc<Client>,
    input: &mut Input,
    buffer: &mut ReadBuffer,
) -> Result<Box<Session>, Close> {
    let options = clients.bus().options();
    let limits = Limits { version: None, payload_max: options.limits.max_payload as usize };
    let reading = tokio::time::timeout(clients.connect_timeout(client), read(client, input, buffer, limits));
    let late = |_| Close::error(CloseReason::AuthenticationTimeout, error::AUTHENTICATION_TIMEOUT);
    let mut connect = reading.await.map_err(late)??;
    let Connect { version, packet_max, .. } = *connect;
    session::shared(client).encoder.get_or_init(|| Encoder { version, packet_max });
    if connect.has_authentication_method {
        let error = "enhanced authentication is not supported; send a password, token or JWT as the password";
        return Err(Close::refuse(Reason::BadAuthenticationMethod, error));
    }
    let is_id_assigned = connect.client_id.is_empty() && (connect.clean_start || version == Version::V5);
    if is_id_assigned {
        connect.client_id = clients.bus().event_id();
    }
    check_client_id(&connect.client_id)?;
    session::shared(client).id.get_or_init(|| connect.client_id.as_str().into());
    check_will(&connect, super::settings(&options).reject_qos2_publish)?;
    let login = clients.log_in(client, credentials(&connect)?).await;
    let login = login.ok_or(CloseReason::AuthenticationFailure)?;
    let account = accounts.get(clients.bus(), &login.binding.account);
    let hash = jetstream::source::short_hash(&connect.client_id);
    let seat = account.registry.enter(&hash, client).await.ok_or_else(session::collision)?;
    Ok(Box::new(Session::new(clients, client, (login, account, seat), *connect, is_id_assigned)))
}

async fn read(
    client: &Client,
    input: &mut Input,
    buffer: &mut ReadBuffer,
    limits: Limits,
) -> Result<Box<Connect>, Close> {
    loop {
        let step = parse(buffer.filled(), limits).inspect_err(|_| {
            if let Some(version) = connect_version(buffer.filled()) {
                session::shared(client).encoder.get_or_init(|| Encoder::new(version));
            }
        });
        if let Step::Op { op, consumed } = step? {
            session::trace(client, &op);
            let Packet::Connect(connect) = op else { unreachable!("the parser allows only CONNECT") };
            buffer.consume(consumed);
            return Ok(connect);
        }
        input.fill(buffer, usize::MAX).await?;
    }
}

fn check_client_id(id: &str) -> Result<(), Close> {
    let problem = if id.is_empty() {
        "an empty one needs a clean session".to_owned()
    } else if id.len() > CLIENT_ID_BYTES_MAX {
        format!("it is longer than {CLIENT_ID_BYTES_MAX} bytes")
    } else if id.contains('\0') {
        "it contains NUL".to_owned()
    } else {
        return Ok(());
    };
    Err(Close::refuse(
        Reason::InvalidClientId,
        format_args!("invalid client ID {}: {problem}", quoted(id.as_bytes())),
    ))
}

fn check_will(connect: &Connect, rejects_qos_2: bool) -> Result<(), Close> {
    let Some(will) = &connect.will else { return Ok(()) };
    if will.qos == Qos::ExactlyOnce && rejects_qos_2 {
        return Err(Close::refuse(Reason::QosNotSupported, "reject_qos2_publish forbids a will with QoS 2"));
    }
    let size = will.properties.get().as_bytes().len();
    if size > PROPERTIES_BYTES_MAX {
        let error =
            format_args!("the will has {size} bytes of properties; the limit is {PROPERTIES_BYTES_MAX}");
        return Err(Close::refuse(Reason::ImplementationSpecific, error));
    }
    if let Some(character) = will.properties.get().disallowed() {
        let error =
            format_args!("the will has the character {character:?} in a property; remove or escape it");
        return Err(Close::refuse(Reason::ImplementationSpecific, error));
    }
    let name = will.topic.as_bytes();
    if let Some(character) = topic::disallowed(name).filter(|_| connect.version == Version::V5) {
        let error =
            format_args!("the will topic {} has the character {character:?}; remove it", quoted(name));
        return Err(Close::refuse(Reason::InvalidTopicName, error));
    }
    topic::to_subject(name, &mut Vec::new()).map_err(|error| {
        Close::refuse(Reason::InvalidTopicName, format_args!("invalid will topic {}: {error}", quoted(name)))
    })
}

/// The password also serves as a token or, in operator mode, as a user JWT. Empty fields count as absent.
fn credentials(connect: &Connect) -> Result<Presented, Close> {
    let user = connect.user.clone().filter(|user| !user.is_empty());
    if user.as_ref().is_some_and(|user| user.contains('\0')) {
        return Err(Close::refuse(Reason::BadCredentials, "the user name contains NUL"));
    }
    let password = str::from_utf8(connect.password.as_deref().unwrap_or_default())
        .map_err(|_| Close::refuse(Reason::BadCredentials, "the password is not UTF-8"))?;
    let password = (!password.is_empty()).then(|| Secret::new(password));
    Ok(Presented { user, token: password.clone(), password, ..Presented::default() })
}
