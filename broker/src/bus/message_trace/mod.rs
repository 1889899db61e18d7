//! Message tracing: each server that handles a traced message publishes one document about its path.

use config::options::MessageTrace;
use routing::trace as settings;

/// State that all traces of a server share.
#[derive(Debug, Default)]
pub struct Traces {}

/// Converts an account's `msg_trace` setting.
pub fn lower(options: &MessageTrace) -> settings::Destination {
    settings::Destination { subject: options.destination.as_bytes().into(), percent: options.sampling }
}
