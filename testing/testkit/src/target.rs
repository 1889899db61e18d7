//! Which server binary a test starts.

use std::env;
use std::path::PathBuf;

use crate::skip::skip;

/// Names the server under test: `myelin` (the default) or `reference`.
const TARGET_VARIABLE: &str = "MYELIN_TEST_TARGET";
/// Selects the [`Topology`] of the JetStream suite.
const TOPOLOGY_VARIABLE: &str = "MYELIN_TEST_TOPOLOGY";
/// Path of the reference server's binary.
const REFERENCE_VARIABLE: &str = "MYELIN_REFERENCE";
/// Path of the last release's binary.
const LAST_VARIABLE: &str = "MYELIN_LAST";

/// The two servers that a test can run against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Our broker.
    Myelin,
    /// The server whose behaviour is the yardstick.
    Reference,
}

/// The processes behind one [`Server`](crate::Server) whose configuration enables JetStream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topology {
    /// One server.
    Single,
    /// R3 streams on three servers. Clients use a fourth one, which holds no replica and so never leads.
    R3,
    /// R3 streams on three servers. Clients use one of them, which follows most streams and leads the rest.
    R3Member,
}

impl Topology {
    /// The topology that `MYELIN_TEST_TOPOLOGY` asks for.
    pub fn from_env() -> Self {
        match env::var(TOPOLOGY_VARIABLE).as_deref() {
            Err(_) | Ok("" | "single") => Self::Single,
            Ok("r3") => Self::R3,
            Ok("r3-member") => Self::R3Member,
            Ok(other) => panic!("{TOPOLOGY_VARIABLE}={other}: expected single, r3 or r3-member"),
        }
    }
}

/// A server binary and what it is.
#[derive(Clone, Debug)]
pub struct Target {
    /// Ours or the reference.
    pub kind: Kind,
    /// The program to start.
    pub binary: PathBuf,
    /// What a server with JetStream is started as.
    pub topology: Topology,
}

impl Target {
    /// The server that `MYELIN_TEST_TARGET` asks for.
    pub fn from_env() -> Self {
        match env::var(TARGET_VARIABLE).as_deref() {
            Err(_) | Ok("" | "myelin") => Self::myelin(),
            Ok("reference") => match Self::reference() {
                Some(target) => target,
                None => panic!("{TARGET_VARIABLE}=reference needs {REFERENCE_VARIABLE} to name the binary"),
            },
            Ok(other) => panic!("{TARGET_VARIABLE}={other}: expected myelin or reference"),
        }
    }

    /// The broker of this checkout.
    pub fn myelin() -> Self {
        Self { kind: Kind::Myelin, binary: crate::broker(), topology: Topology::Single }
    }

    /// The reference server, if the environment names it.
    pub fn reference() -> Option<Self> {
        let path = env::var_os(REFERENCE_VARIABLE).filter(|path| !path.is_empty())?;
        let binary = PathBuf::from(path);
        assert!(binary.is_file(), "{REFERENCE_VARIABLE}={}: no such file", binary.display());
        Some(Self { kind: Kind::Reference, binary, topology: Topology::Single })
    }

    /// The last release of our broker, if the environment names its program.
    pub fn named_release() -> Option<Self> {
        let path = env::var_os(LAST_VARIABLE).filter(|path| !path.is_empty())?;
        Some(Self { binary: path.into(), ..Self::myelin() })
    }

    /// The same, and reports a skip if there is none.
    pub fn last_release() -> Option<Self> {
        let release = Self::named_release();
        if release.is_none() {
            skip(&format!("{LAST_VARIABLE} is not set; see testing/tools/previous.sh"));
        }
        release
    }

    /// Whether this is our broker.
    pub fn is_myelin(&self) -> bool {
        self.kind == Kind::Myelin
    }
}
