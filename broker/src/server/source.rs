//! Loads options from the configuration file and the command line.

use config::flags::Overrides;
use config::lang::Source;
use config::{Diagnostic, Options};

use crate::client::ClientService;
use crate::route::RouteService;
use crate::transport::tls::TlsError;

/// Options with what is needed to read them again.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The options.
    pub options: Options,
    /// Digest of the file.
    pub digest: Option<String>,
    /// The file; a server without one cannot be reloaded.
    pub path: Option<String>,
    /// Command line overrides.
    pub overrides: Overrides,
}

impl Loaded {
    /// Loads all configured certificates and keys, to report problems without starting a server.
    pub fn check_tls(&self) -> Result<(), TlsError> {
        ClientService::prepare(&self.options)?;
        RouteService::prepare(&self.options).map(drop)
    }

    /// Loads and validates the options. Also returns warnings.
    pub fn read(
        path: Option<String>,
        overrides: Overrides,
    ) -> Result<(Self, Vec<Diagnostic>), Vec<Diagnostic>> {
        let config::Loaded { options, warnings, digest } = config::load(&Files, path.as_deref(), &overrides)?;
        Ok((Self { options, digest, path, overrides }, warnings))
    }
}

/// File and overrides of a running server.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    pub(crate) path: Option<String>,
    pub(crate) overrides: Overrides,
}

/// The files and the environment of this process.
#[derive(Debug, Clone, Copy)]
pub struct Files;

impl Source for Files {
    fn read(&self, path: &str) -> Result<String, String> {
        std::fs::read(path)
            .map(|bytes| config::lang::decode_bytes(&bytes))
            .map_err(|error| format!("open {path}: {error}"))
    }

    fn env(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}
