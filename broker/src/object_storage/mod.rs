//! The S3 bucket of continuous backups, for the server and for the `backup` command.
//!
//! Only this module uses `object_store`; see `docs/decisions/0011-s3-client.md`. That library asks the cloud's
//! metadata address when it has no credentials, so a client is built only from a [`Material`], which always has some.

mod bucket;
mod client;
mod failure;
mod material;
mod service;

pub use bucket::{S3Bucket, open};
pub use client::Client;
pub use material::{Material, OpenError};
