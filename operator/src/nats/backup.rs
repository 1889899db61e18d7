//! The system account's backup requests, which the meta leader answers through any server.

use std::time::Duration;

use api::jetstream::backup::{CREATE, Create, Created, INFO, Info, RESTORE, Restore, Restored};
use api::jetstream::response::Response;
use serde::de::DeserializeOwned;

use super::client::{Connection, Error, Target};
use super::document;
use super::system::INBOX_PREFIX;

/// The timeout of the requests that read the bucket before they answer.
const POLL_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of the cluster's backup.
///
/// # Errors
/// If there is no reply, or the reply is an API error.
pub async fn info(target: &Target) -> Result<Info, Error> {
    send(target, INFO, b"").await
}

/// Starts or polls a named backup.
///
/// # Errors
/// If there is no reply, or the reply is an API error.
pub async fn create(target: &Target, request: &Create) -> Result<Created, Error> {
    send(&Target { timeout: POLL_TIMEOUT, ..target.clone() }, CREATE, &serde_json::to_vec(request)?).await
}

/// Starts, polls or cancels a restore.
///
/// # Errors
/// If there is no reply, or the reply is an API error.
pub async fn restore(target: &Target, request: &Restore) -> Result<Restored, Error> {
    send(&Target { timeout: POLL_TIMEOUT, ..target.clone() }, RESTORE, &serde_json::to_vec(request)?).await
}

async fn send<T: DeserializeOwned>(target: &Target, subject: &str, request: &[u8]) -> Result<T, Error> {
    let mut connection = Connection::open(target, INBOX_PREFIX).await?;
    let response: Response<T> = document::parse(&connection.request(subject, request).await?)?;
    response.into_result().map_err(|error| Error::Refused(error.description))
}
