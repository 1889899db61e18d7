//! Gives the subcommands the server's readers of configuration, certificates and credentials.

use std::io;
use std::path::Path;
use std::sync::Arc;

use backup::Repository;
use config::flags::Overrides;
use config::options::{ObjectStorage, Options, Tls};
use rustls::ClientConfig;

use crate::base::text_file;
use crate::object_storage::{self, Material};
use crate::server::Loaded;
use crate::transport::tls::Connector;

/// Reads from the file system and the environment.
#[derive(Debug)]
pub struct FileLoader;

impl cli::Loader for FileLoader {
    fn text(&self, path: &Path) -> io::Result<String> {
        text_file::read(path)
    }

    fn server_options(&self, path: &str) -> Result<Options, String> {
        let (loaded, _) = Loaded::read(Some(path.to_owned()), Overrides::default())
            .map_err(|errors| errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))?;
        Ok(loaded.options)
    }

    fn tls_client(&self, settings: &Tls) -> Result<ClientConfig, String> {
        Ok(Connector::new(settings, &[]).map_err(|error| error.to_string())?.client_config())
    }

    fn set_aside(&self, store_dir: &Path, options: &Options) -> engine::SetAside {
        crate::jetstream::open_set_aside(store_dir, options)
    }

    fn repository(&self, storage: &ObjectStorage, key_file: Option<&str>) -> Result<Repository, String> {
        let env = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let material = Material::read(storage, key_file, env).map_err(|error| error.to_string())?;
        let bucket = object_storage::open(&material).map_err(|error| error.to_string())?;
        Ok(Repository::new(bucket, material.keys(), Arc::default()))
    }
}
