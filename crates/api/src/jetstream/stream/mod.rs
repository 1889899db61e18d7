//! Streams: their configuration, their state, and where their messages come from.

mod context;
mod direct_gets;
mod origin;
mod sealing;
mod update;
mod validate;

pub use super::stream_documents::*;
pub use direct_gets::DIRECT_GETS;
pub use sealing::{seal, unsealed};
pub use update::{update_request, validate_update};
pub use validate::{
    DUPLICATE_WINDOW_DEFAULT, REPLICAS_MAX, SEQUENCE_MAX, create_request, validate_create, with_defaults,
};
