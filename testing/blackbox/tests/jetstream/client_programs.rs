//! Builds the programs in `testing/clients`, and the manual's examples `parcels` and `tenants` with the same libraries.
//! Those come from registries, so this needs `go`, `pip` and `npm`.

use std::path::Path;

use tempfile::TempDir;
use testkit::Server;
use tokio::process::Command;

#[derive(Clone, Copy)]
pub(super) enum Language {
    Go,
    Python,
    JavaScript,
}

/// The programs of one language with their library, in a directory of their own.
pub(super) struct Programs {
    dir: TempDir,
    language: Language,
}

impl Programs {
    pub(super) async fn install(language: Language) -> Self {
        let (folder, install) = match language {
            Language::Go => (
                "go",
                r#"go build -trimpath -o bin/worker && go build -trimpath -o bin/ ./options &&
                   go -C "$1" build -trimpath -buildvcs=false -o "$PWD/bin/" &&
                   go -C "$2" build -trimpath -buildvcs=false -o "$PWD/bin/""#,
            ),
            Language::Python => (
                "python",
                r#"cp "$1"/*.py "$2"/*.py . && python3 -m pip install --require-hashes --target . -r requirements.txt"#,
            ),
            Language::JavaScript => (
                "javascript",
                r#"cp "$1"/*.mjs "$2"/*.mjs . && npm ci --ignore-scripts --no-audit --no-fund && npm run build"#,
            ),
        };
        let (root, dir) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), TempDir::new().unwrap());
        let mut command = Command::new("sh");
        command.arg("-c").arg(format!(r#"cp -R "$0"/. . && {install}"#));
        command.arg(root.join("testing/clients").join(folder));
        command.args(["parcels", "tenants"].map(|name| root.join("docs/examples").join(name)));
        let output = command.env("CGO_ENABLED", "0").current_dir(&dir).output().await.unwrap();
        assert!(output.status.success(), "{install}: {output:?}");
        Self { dir, language }
    }

    /// The command that runs a program with the server's URL as its first argument.
    pub(super) fn command(&self, name: &str, server: &Server) -> Command {
        let mut command = self.program(name, "js");
        command.arg(format!("nats://{}", server.client_addr()));
        command
    }

    /// The command that runs one of the manual's examples against a server.
    pub(super) fn example(&self, name: &str, server: &Server) -> Command {
        let mut command = self.program(name, "mjs");
        command.env("NATS_URL", format!("nats://{}", server.client_addr()));
        command
    }

    fn program(&self, name: &str, node_extension: &str) -> Command {
        let mut command = Command::new("env");
        match self.language {
            Language::Go => command.arg(format!("bin/{name}")),
            Language::Python => command.args(["python3", &format!("{name}.py")]),
            Language::JavaScript => command.args(["node", &format!("bin/{name}.{node_extension}")]),
        };
        command.current_dir(&self.dir).kill_on_drop(true);
        command
    }
}
