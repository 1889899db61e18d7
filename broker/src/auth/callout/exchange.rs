//! Sends a callout request on the bus and receives its response, with encryption if the service has an xkey.

use std::sync::Arc;

use nkeys::XKey;

use crate::bus::request::{self, NoResponse, Request};
use crate::bus::{Account, Bus};

/// The subject of requests, in the service's account.
pub(super) const SUBJECT: &str = "$SYS.REQ.USER.AUTH";
/// The start of every JWT: `{"` in base64.
const JWT_PREFIX: &[u8] = b"eyJ";

/// A response whose claims have not been checked.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) jwt: String,
    pub(super) was_encrypted: bool,
}

/// Sends the request and waits for the first response. Dropping the future cancels the wait.
pub(super) async fn send(
    bus: &Arc<Bus>,
    account: &Arc<Account>,
    request: &str,
    xkey: Option<&str>,
) -> Result<Response, String> {
    let own = &bus.identity.curve_key;
    let cannot_encrypt = |error| format!("Cannot encrypt the auth callout request: {error}");
    let xkey = xkey.map(XKey::from_public_key).transpose().map_err(cannot_encrypt)?;
    let mut payload = match &xkey {
        None => round_trip(bus, account, b"", request.as_bytes()).await?,
        Some(xkey) => {
            let headers = format!("NATS/1.0\r\nNats-Server-Xkey: {}\r\n\r\n", bus.identity.xkey);
            let sealed = own.seal(request.as_bytes(), xkey).map_err(cannot_encrypt)?;
            round_trip(bus, account, headers.as_bytes(), &sealed).await?
        }
    };
    if payload.is_empty() {
        return Err("Auth callout service refused the client without a reason".to_owned());
    }
    let sender = xkey.filter(|_| !payload.starts_with(JWT_PREFIX));
    if let Some(sender) = &sender {
        payload = own.open(&payload, sender).map_err(|_| "Cannot decrypt the auth callout response")?;
    }
    let jwt = String::from_utf8(payload).map_err(|_| "Auth callout response is not a JWT")?;
    Ok(Response { jwt, was_encrypted: sender.is_some() })
}

async fn round_trip(
    bus: &Arc<Bus>,
    account: &Arc<Account>,
    headers: &[u8],
    payload: &[u8],
) -> Result<Vec<u8>, String> {
    let response =
        request::send(bus, account, Request { subject: SUBJECT, headers, payload }, jwt::TOKEN_BYTES_MAX);
    response.await.map_err(|error| match error {
        NoResponse::NoResponders => {
            format!("No auth callout service subscribes to {SUBJECT} in account {:?}", account.name())
        }
        NoResponse::TooLarge => format!("Auth callout response exceeds {} bytes", jwt::TOKEN_BYTES_MAX),
    })
}
