//! The inputs and the error that all checks of a stream share.

use std::fmt::Display;

use crate::ApiError;
use crate::error::jetstream::ErrorCode;
use crate::jetstream::limits::{AccountView, ServerLimits};

/// What a configuration is checked against.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) server: &'a ServerLimits,
    pub(super) account: &'a AccountView<'a>,
    /// Refuse what would otherwise be put right.
    pub(super) pedantic: bool,
}

pub(super) fn invalid(text: impl Display) -> ApiError {
    ErrorCode::STREAM_INVALID_CONFIG.because(text)
}
