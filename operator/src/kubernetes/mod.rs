//! Access to the Kubernetes API: writes, watch scopes, referenced Secrets, renames and leader election.

pub mod client;
pub mod election;
pub mod leader;
pub mod renames;
pub mod scope;
pub mod secrets;
pub mod writer;

/// Whether text may be the name of an object or a namespace. Names from specs and from servers end up in paths of the API server.
#[must_use]
pub fn is_object_name(text: &str) -> bool {
    let allowed =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'.');
    !text.is_empty() && text.len() <= 253 && text.bytes().all(allowed) && !text.contains("..") && text != "."
}
