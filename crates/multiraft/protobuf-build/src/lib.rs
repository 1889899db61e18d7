//! Stands in for the `protobuf-build` crate in raft-proto's build script, so that the build runs no `protoc`.
//!
//! It has only the calls that this script makes. See `docs/decisions/0010-raft.md`.

use std::path::PathBuf;
use std::{env, fs};

/// Generates raft-proto's `eraftpb` module.
#[derive(Default)]
pub struct Builder(protobuf_codegen_pure::Codegen);

impl Builder {
    /// A builder without input.
    pub fn new() -> Self {
        Self::default()
    }

    /// Names the directory of `eraftpb.proto`.
    pub fn search_dir_for_protos(mut self, directory: &str) -> Self {
        self.0.input(format!("{directory}/eraftpb.proto"));
        self
    }

    /// Names the directories that imports resolve in.
    pub fn includes(mut self, directories: &[String]) -> Self {
        self.0.includes(directories);
        self
    }

    /// The parser has these files built in.
    pub fn include_google_protos(self) -> Self {
        self
    }

    /// Writes the code to where raft-proto includes it from.
    pub fn generate(mut self) {
        let output = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR")).join("protos");
        fs::create_dir_all(&output)
            .and_then(|()| self.0.out_dir(&output).run())
            .and_then(|()| fs::write(output.join("mod.rs"), "pub mod eraftpb;\n"))
            .expect("generate the types of raft-proto");
    }
}
