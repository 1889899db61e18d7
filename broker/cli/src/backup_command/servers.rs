//! Requests to the backup API.

use std::time::{Duration, Instant};

use api::error::jetstream::ErrorCode;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::Error;
use super::options::Options;
use crate::command::output::printable;
use crate::command::{ApiClient, RequestError, print};
use crate::loader::Loader;

/// The pause between two polls. A server delays its answer for up to a second more.
pub(super) const POLL_PAUSE: Duration = Duration::from_millis(250);
/// How long a request outwaits elections and restarts. The servers keep a job for longer.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(120);

pub(super) struct Servers(ApiClient);

impl Servers {
    pub(super) async fn open(loader: &dyn Loader, options: &Options) -> Result<Self, Error> {
        let Some(endpoint) = &options.endpoint else { unreachable!("parsing requires it for this action") };
        let client = ApiClient::open(loader, endpoint, "myelin backup", "server").await;
        let client = client.map_err(Error::Failed)?;
        if !client.is_myelin() {
            return Err(Error::Failed(
                "--server is not a Myelin server; use `nats backup` for it".to_owned(),
            ));
        }
        Ok(Self(client))
    }

    /// Sends `$JS.API.BACKUP.<verb>`.
    pub(super) async fn request<T: DeserializeOwned>(
        &self,
        verb: &str,
        body: &impl Serialize,
    ) -> Result<T, Error> {
        let Ok(body) = serde_json::to_string(body) else { unreachable!("plain data has a JSON form") };
        let (path, began) = (format!("BACKUP.{verb}"), Instant::now());
        loop {
            let reason = match self.0.request_with(&path, None, body.clone().into()).await {
                Ok(answer) => return Ok(answer),
                Err(RequestError::Denied(text)) => {
                    return Err(Error::Failed(format!("{text}; grant that to the user")));
                }
                Err(RequestError::Failed(reason)) => reason,
                Err(RequestError::Api(error)) if ErrorCode::CLUSTER_NOT_AVAIL.is(&error) => error.description,
                Err(RequestError::Api(error)) => return Err(Error::Failed(printable(&error.description))),
            };
            if began.elapsed() >= UNAVAILABLE_MAX {
                return Err(Error::Failed(format!("{path}: {reason}")));
            }
            print(&format!("Retrying {path}: {reason}"));
        }
    }
}
