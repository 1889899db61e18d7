//! The shared parts of the program's subcommands: arguments, output, and a connection to running servers.

pub(crate) mod arguments;
mod client;
mod endpoint;
pub(crate) mod export;
pub(crate) mod output;
mod store;
mod terminal;
pub(crate) mod time;

pub(crate) use client::{ApiClient, RequestError};
pub(crate) use endpoint::{Endpoint, EndpointFlags, SERVERS};
pub(crate) use store::StoreFlags;
pub(crate) use terminal::{Usage, parse_arguments, print, print_note, run};
