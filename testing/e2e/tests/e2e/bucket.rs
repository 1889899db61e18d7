//! MinIO on the node's address, inside the cluster's network, where the pods reach it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::command::Background;
use crate::kubernetes::Kubernetes;
use crate::wait;

/// The node's address is fixed in `testing/kubernetes/node/member.go`.
const ADDRESS: &str = "172.30.0.1:9000";

/// The bucket `backups`, with the credentials of the backup guide. Dropping it stops the server.
pub(crate) struct Bucket {
    _server: Background,
}

impl Bucket {
    pub(crate) fn start(kubernetes: &Kubernetes) -> Result<Self> {
        let program = std::env::var_os("MYELIN_MINIO").map(PathBuf::from);
        let program = program.context("set MYELIN_MINIO to the path that testing/tools/minio.sh prints")?;
        let directory = kubernetes.scratch_file("minio");
        std::fs::create_dir_all(directory.join("data/backups"))?;
        let mut command = kubernetes.inside(&program);
        command.args(["server", "--address", ADDRESS, "--certs-dir"]);
        command.args([directory.join("certs"), directory.join("data")]);
        command.envs([("MINIO_ROOT_USER", "my-access-key"), ("MINIO_ROOT_PASSWORD", "my-secret-key")]);
        command.envs(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"].map(|name| (name, "off")));
        let mut server = Background::start(command.env("MINIO_CI_CD", "on"))?;
        wait::until("MinIO listens", Duration::from_secs(90), || {
            server.check_running()?;
            server
                .lines()
                .iter()
                .find(|line| line.contains("API: "))
                .map(drop)
                .context("it is still starting")
        })?;
        Ok(Self { _server: server })
    }

    /// The value of `backup.endpoint`.
    pub(crate) fn endpoint() -> String {
        format!("http://{ADDRESS}")
    }
}
