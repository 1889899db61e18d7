//! The bodies of responses to system requests.

use api::ApiError;
use api::event::{ServerApiResponse, decode_request};
use api::json::to_vec;
use api::monitor::Empty;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{SystemService, server_info};
use crate::report::PageError;

/// The body of a response.
#[derive(Debug)]
pub(super) enum Answer {
    /// A result in the response envelope. It is compressed if the request has `Accept-Encoding`.
    Data(Vec<u8>),
    /// An error, or a document with a format of its own.
    Plain(Vec<u8>),
}

/// Wraps a document or error in the response envelope. `None` if the filter excludes this server.
pub(super) fn page<O, T>(
    service: &SystemService,
    body: &[u8],
    build: impl FnOnce(&O) -> Result<T, PageError>,
) -> Option<Answer>
where
    O: DeserializeOwned,
    T: Serialize,
{
    let info = server_info(service);
    let (filter, options) = match decode_request::<O>(body) {
        Ok(decoded) => decoded,
        Err(error) => return plain(&ServerApiResponse::<Empty>::unreadable(info, &error)),
    };
    if !filter.selects(&info) {
        return None;
    }
    match build(&options) {
        Err(PageError::NotLeader) => None,
        Ok(data) => encode(&ServerApiResponse::data(info, data)).map(Answer::Data),
        Err(error) => plain(&ServerApiResponse::<Empty>::failed(info, ApiError::internal(error.to_string()))),
    }
}

/// A document as it is sent.
pub(super) fn encode<T: Serialize>(document: &T) -> Option<Vec<u8>> {
    to_vec(document).inspect_err(|e| tracing::error!("error encoding a system message: {e}")).ok()
}

/// A document that is never compressed.
pub(super) fn plain<T: Serialize>(document: &T) -> Option<Answer> {
    encode(document).map(Answer::Plain)
}
