//! Tests of the JSON documents and their validation.

mod golden;
mod jetstream;
mod validate;
