//! The clients: random requests, and the interpretation of the answers.

mod admin;
mod answers;
mod clients;
mod configs;
mod consume;
mod neighbour;
mod publish;
mod tenants;

pub(crate) use clients::{Clients, Outgoing, Scope};
pub(crate) use configs::{BUCKET, COPY, STREAMS};
pub(crate) use neighbour::{JOBS, LETTERS, WORKER};
pub(crate) use tenants::{QUEUE, SHARED, TENANTS, shared_consumer, some_options};
