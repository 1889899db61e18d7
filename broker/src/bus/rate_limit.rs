//! Publish rate limits.
