//! The flags of commands that work on a server's store. The comments on them are their help texts.

use std::path::PathBuf;

use clap::Args;
use config::options::Options;

use crate::loader::Loader;

#[derive(Args)]
pub(crate) struct StoreFlags {
    /// The server's configuration file
    #[arg(short, long, global = true, value_name = "FILE")]
    config: Option<String>,
    /// The server's store_dir, instead of the one in the file
    #[arg(long, alias = "store_dir", global = true, value_name = "DIRECTORY")]
    store_dir: Option<String>,
}

impl StoreFlags {
    /// The `store_dir`, and the server's options.
    pub(crate) fn load(&self, loader: &dyn Loader) -> Result<(PathBuf, Options), String> {
        let options = self
            .config
            .as_ref()
            .map_or_else(|| Ok(Options::default()), |path| loader.server_options(path))?;
        let store_dir = self.store_dir.as_ref().or(options.store_dir.as_ref());
        let store_dir =
            store_dir.ok_or("no store is named; pass --store-dir, or -c with a file that sets store_dir")?;
        Ok((store_dir.into(), options))
    }
}
