//! Sends a callout request on the bus and receives its response, with encryption if the service has an xkey.

use std::sync::Arc;

use nkeys::XKey;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::bus::{Account, Bus, Delivery, Envelope, Handler, Publisher, Subscription};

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
    // The prefix is the one of nats-server, which permissions of services may name.
    let inbox = format!("$SYS._INBOX.{:08x}.{:032x}", rand::random::<u32>(), rand::random::<u128>());
    let (sender, receiver) = oneshot::channel();
    let handler = Arc::new(Inbox { id: bus.next_id(), sender: Mutex::new(Some(sender)) });
    let subscription =
        bus.subscribe(account, inbox.as_bytes(), None, handler).map_err(|error| error.to_string())?;
    let _unsubscribe = Unsubscribe { bus, account, subscription };
    let receivers = {
        let (subject, reply) = (SUBJECT.as_bytes(), Some(inbox.as_bytes()));
        let mut publisher = Publisher::new(Arc::clone(bus));
        let receivers = publisher.send(account, &Envelope { to: subject, subject, reply, headers, payload });
        publisher.flush();
        receivers
    };
    if receivers == 0 {
        return Err(format!(
            "No auth callout service subscribes to {SUBJECT} in account {:?}",
            account.name()
        ));
    }
    receiver.await.map_err(|_| format!("Auth callout response exceeds {} bytes", jwt::TOKEN_BYTES_MAX))
}

/// Receives one response.
#[derive(Debug)]
struct Inbox {
    id: u64,
    sender: Mutex<Option<oneshot::Sender<Vec<u8>>>>,
}

impl Handler for Inbox {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) -> bool {
        let Some(sender) = self.sender.lock().take() else { return false };
        let body = &delivery.message.payload[delivery.message.header_len..];
        body.len() <= jwt::TOKEN_BYTES_MAX && sender.send(body.to_vec()).is_ok()
    }
}

struct Unsubscribe<'a> {
    bus: &'a Bus,
    account: &'a Account,
    subscription: Arc<Subscription>,
}

impl Drop for Unsubscribe<'_> {
    fn drop(&mut self) {
        self.bus.unsubscribe(self.account, &self.subscription);
    }
}
