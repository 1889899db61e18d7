//! Decodes request bodies by the rules of Go's JSON decoder, which clients of nats-server rely on.
//!
//! Field names match in any letter case, `null` is the zero value, and the last of repeated fields counts. A body may
//! hold several objects, whose fields are merged. In strict mode an unknown field is an error.
//!
//! serde_json checks the syntax. No tree is built, so unknown fields take no memory.

mod value;

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::request::StreamRequest;
use super::stream::StreamConfig;
use crate::ApiError;
use crate::error::jetstream::ErrorCode;
use value::{Body, Fault};

/// Why a body was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DecodeError(String);

impl From<DecodeError> for ApiError {
    fn from(error: DecodeError) -> Self {
        ErrorCode::INVALID_JSON.because(error.0)
    }
}

impl From<serde_json::Error> for DecodeError {
    fn from(error: serde_json::Error) -> Self {
        Self(error.to_string())
    }
}

/// How strictly bodies are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Unknown members are refused.
    Strict,
    /// Unknown members are passed over.
    Lenient,
}

/// Reads the body of a request. An empty body stands for the defaults.
///
/// # Errors
/// When the body is not JSON, has members of the wrong type, or in strict mode members that the request does not have.
pub fn decode<T: DeserializeOwned + Default>(body: &[u8], mode: Mode) -> Result<T, DecodeError> {
    read(&String::from_utf8_lossy(body), mode, &[])
}

/// Reads a body that must be one value, and may have members that the request does not have.
///
/// # Errors
/// When the body is empty or not JSON, has members of the wrong type, or anything behind the value.
pub fn decode_one<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    one_value(&String::from_utf8_lossy(body))
}

/// Reads the body of a request to create or update a stream.
///
/// # Errors
/// As those of [`decode`].
pub fn stream_request(body: &[u8], mode: Mode) -> Result<StreamRequest, DecodeError> {
    let text = String::from_utf8_lossy(body);
    let mut config: StreamConfig = read(&text, mode, &["pedantic"])?;
    let Flags { storage, pedantic } = all_values(&text, Mode::Lenient, &[])?;
    config.normalize_option_keys().map_err(DecodeError)?;
    Ok(StreamRequest { config, pedantic, storage_given: storage.is_some() })
}

/// What a request for a stream says beyond its configuration.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Flags {
    storage: Option<IgnoredAny>,
    pedantic: bool,
}

/// Whether a body looks like an object or array; several endpoints pass over bodies that do not.
pub fn is_object_or_array(body: &[u8]) -> bool {
    matches!(body.trim_ascii_start().first(), Some(b'{' | b'['))
}

/// Whether a body says nothing, as endpoints without options require: it is empty or an object without members.
pub fn is_empty_request(body: &[u8]) -> bool {
    let inner = body.trim_ascii().strip_prefix(b"{").and_then(|rest| rest.strip_suffix(b"}"));
    body.is_empty() || inner.is_some_and(|inner| inner.trim_ascii().is_empty())
}

/// Like nats-server, lenient mode takes several values only if strict mode does. `ignored` names further fields that
/// the top level may have.
fn read<T: DeserializeOwned + Default>(text: &str, mode: Mode, ignored: &[&str]) -> Result<T, DecodeError> {
    match (mode, all_values(text, Mode::Strict, ignored)) {
        (Mode::Lenient, Err(_)) => one_value(text),
        (_, result) => result,
    }
}

fn all_values<T>(text: &str, mode: Mode, ignored: &[&str]) -> Result<T, DecodeError>
where
    T: DeserializeOwned + Default,
{
    let mut stream = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let (mut values, mut start) = (Vec::new(), 0);
    while stream.next().transpose()?.is_some() {
        values.push(text[start..stream.byte_offset()].trim_ascii_start());
        start = stream.byte_offset();
    }
    if values.is_empty() { Ok(T::default()) } else { deserialize(Body { values: &values, mode, ignored }) }
}

fn one_value<T: DeserializeOwned>(text: &str) -> Result<T, DecodeError> {
    serde_json::from_str::<IgnoredAny>(text)?;
    deserialize(Body { values: &[text.trim_ascii()], mode: Mode::Lenient, ignored: &[] })
}

fn deserialize<T: DeserializeOwned>(body: Body<'_>) -> Result<T, DecodeError> {
    serde_path_to_error::deserialize(body).map_err(|error| match error.inner() {
        Fault::UnknownField(_) => DecodeError(error.inner().to_string()),
        Fault::Invalid(_) => DecodeError(error.to_string()),
    })
}

#[cfg(test)]
mod tests;
