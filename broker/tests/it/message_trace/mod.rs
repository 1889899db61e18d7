//! Message tracing.
