//! The interface through which commands read files the way the server does.

use std::io;
use std::path::Path;

use backup::Repository;
use config::options::{ObjectStorage, Options, Tls};
use rustls::ClientConfig;

/// Reads the files that a user names. Its errors are ready to print.
pub trait Loader: Sync {
    /// A text file in any supported encoding.
    fn text(&self, path: &Path) -> io::Result<String>;
    /// A server's configuration file.
    fn server_options(&self, path: &str) -> Result<Options, String>;
    /// The certificates and keys of a TLS client.
    fn tls_client(&self, settings: &Tls) -> Result<ClientConfig, String>;
    /// The copies that were set aside in a `store_dir`, with the server's encryption keys.
    fn set_aside(&self, store_dir: &Path, options: &Options) -> engine::SetAside;
    /// A client of a bucket, with its credentials and encryption keys.
    fn repository(&self, storage: &ObjectStorage, key_file: Option<&str>) -> Result<Repository, String>;
}
