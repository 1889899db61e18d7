//! Requests that make the server do something.

use std::sync::Arc;

use api::ApiError;
use api::event::{ClientRequest, ServerApiResponse, decode_request};
use api::monitor::Empty;
use protocol::client::encode;
use protocol::error::CloseReason;
use serde::de::DeserializeOwned;

use super::answer::{Answer, encode as document, plain};
use super::server_info;

use crate::system::SystemService;

/// Reads the configuration again.
pub(super) async fn reload(service: &Arc<SystemService>, body: &[u8]) -> Option<Answer> {
    match asked::<Empty>(service, body) {
        Asked::OfOthers => None,
        Asked::Unreadable(answer) => answer,
        Asked::OfUs(_) => {
            let (request, outcome) = tokio::sync::oneshot::channel();
            service.reloads.send(request).await.ok()?;
            outcome_of(service, outcome.await.ok()?)
        }
    }
}

/// Closes one client or leafnode.
pub(super) fn kick(service: &SystemService, body: &[u8]) -> Option<Answer> {
    to_connection(service, body, "no such client or leafnode id", |id| {
        match service.bus.clients.get(id) {
            Some(client) => client.close(CloseReason::Kicked),
            None => service.bus.leafnodes.get(id)?.link.out.finish(b"", CloseReason::Kicked),
        }
        Some(())
    })
}

/// Sends a lame duck INFO to one client.
pub(super) fn lame_duck(service: &SystemService, body: &[u8]) -> Option<Answer> {
    to_connection(service, body, "no such client id", |id| {
        let client = service.bus.clients.get(id)?;
        // MQTT has no such notice.
        if client.mqtt.is_some() {
            return Some(());
        }
        let mut info = service.bus.info_for(&client);
        info.ldm = true;
        client.out.append(&encode::info(&info));
        client.out.flush();
        Some(())
    })
}

/// `act` returns `None` if there is no connection with that ID.
fn to_connection(
    service: &SystemService,
    body: &[u8],
    unknown: &str,
    act: impl FnOnce(u64) -> Option<()>,
) -> Option<Answer> {
    match asked::<ClientRequest>(service, body) {
        Asked::OfOthers => None,
        Asked::Unreadable(answer) => answer,
        Asked::OfUs(request) => outcome_of(service, act(request.cid).ok_or_else(|| unknown.to_owned())),
    }
}

/// Whom a request is for.
enum Asked<O> {
    OfUs(O),
    OfOthers,
    /// The request is malformed. Holds the error response.
    Unreadable(Option<Answer>),
}

fn asked<O: DeserializeOwned>(service: &SystemService, body: &[u8]) -> Asked<O> {
    let info = server_info(service);
    match decode_request::<O>(body) {
        Ok((filter, options)) if filter.selects(&info) => Asked::OfUs(options),
        Ok(_) => Asked::OfOthers,
        Err(error) => Asked::Unreadable(plain(&ServerApiResponse::<Empty>::unreadable(info, &error))),
    }
}

fn outcome_of(service: &SystemService, outcome: Result<(), String>) -> Option<Answer> {
    let kind = if outcome.is_ok() { Answer::Data } else { Answer::Plain };
    document(&ServerApiResponse::action(server_info(service), outcome.map_err(ApiError::internal))).map(kind)
}
