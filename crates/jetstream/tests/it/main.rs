//! Tests of the state machines of streams, consumers and sources.

mod consumer;
mod snapshot;
mod source;
mod stream;
