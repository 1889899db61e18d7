//! A real S3 server for the backup tests: MinIO with one bucket and fixed keys, stopped when dropped.
//!
//! Its update check, its reports to the vendor and its web console are off, so it makes no connections.

pub mod mock;
mod request;

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::certs::Identity;
use crate::port::ReservedPort;
use crate::tools::clean_command;
use crate::wait::poll;

/// The bucket that exists from the start.
pub const BUCKET: &str = "backups";
/// The access key id.
pub const ACCESS_KEY_ID: &str = "TESTACCESSKEYID";
/// The secret access key.
pub const SECRET_ACCESS_KEY: &str = "test/secret+access-key";

/// The path that `testing/tools/minio.sh` prints.
const PROGRAM_VARIABLE: &str = "MYELIN_MINIO";
const START_WITHIN: Duration = Duration::from_secs(90);

/// A running server.
pub struct S3 {
    program: PathBuf,
    child: Child,
    dir: TempDir,
    address: SocketAddr,
    _port: ReservedPort,
}

/// MinIO's program: named by `MYELIN_MINIO`, or the newest in the cache. Without one, reports the test as skipped.
pub fn program() -> Option<PathBuf> {
    let cached = || {
        let entries = fs::read_dir(crate::tools::cache()?).ok()?.flatten().map(|entry| entry.path());
        let complete = entries.filter(|prefix| prefix.join(".complete").exists());
        complete.map(|prefix| prefix.join("bin/minio")).filter(|path| path.is_file()).max()
    };
    let path =
        std::env::var_os(PROGRAM_VARIABLE).map(PathBuf::from).filter(|path| path.is_file()).or_else(cached);
    if path.is_none() {
        crate::skip("MinIO is missing; see testing/tools/minio.sh");
    }
    path
}

impl S3 {
    /// Starts a server on the loopback address. `None` if MinIO is not installed.
    pub async fn start() -> Option<Self> {
        Self::start_on(Ipv4Addr::LOCALHOST.into()).await
    }

    /// Starts a server on another address of this machine, such as that of a bridge to pods.
    pub async fn start_on(host: IpAddr) -> Option<Self> {
        let program = program()?;
        let dir = checked("temporary directory", tempfile::Builder::new().prefix("testkit-s3-").tempdir());
        let port = ReservedPort::any();
        let address = SocketAddr::new(host, port.number());
        checked("create the bucket", fs::create_dir_all(dir.path().join("data").join(BUCKET)));
        let child = spawn(&program, dir.path(), address);
        let mut server = Self { program, child, dir, address, _port: port };
        server.await_ready().await;
        Some(server)
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The value of the option `endpoint`.
    pub fn endpoint(&self) -> String {
        let scheme = if self.dir.path().join("certs/public.crt").exists() { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }

    /// Kills it. Connections are refused until it is restarted.
    pub fn stop(&mut self) {
        // A process that has ended already is what is wanted.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Starts it again, with the same port and objects.
    pub async fn restart(&mut self) {
        self.stop();
        self.child = spawn(&self.program, self.dir.path(), self.address);
        self.await_ready().await;
    }

    /// Starts it again with TLS, and does not wait for it. The methods for objects no longer work.
    pub fn restart_with_tls(&mut self, identity: &Identity) {
        self.stop();
        let certs = self.dir.path().join("certs");
        checked("write the certificate", fs::write(certs.join("public.crt"), identity.pem()));
        checked("write the key", fs::write(certs.join("private.key"), identity.key_pem()));
        self.child = spawn(&self.program, self.dir.path(), self.address);
    }

    /// The keys that start with `prefix`, ascending.
    pub async fn keys(&self, prefix: &str) -> Vec<String> {
        let mut keys: Vec<String> = Vec::new();
        loop {
            let after = keys.last().map_or("", String::as_str);
            let query = [("list-type", "2"), ("prefix", prefix), ("start-after", after)];
            let page = String::from_utf8_lossy(&self.request("GET", "", &query, b"").await).into_owned();
            keys.extend(
                page.split("<Key>").skip(1).filter_map(|rest| Some(rest.split_once('<')?.0.to_owned())),
            );
            if !page.contains("<IsTruncated>true") {
                return keys;
            }
        }
    }

    /// Reads an object, which must exist.
    pub async fn get(&self, key: &str) -> Vec<u8> {
        self.request("GET", key, &[], b"").await
    }

    /// Writes an object.
    pub async fn put(&self, key: &str, body: &[u8]) {
        self.request("PUT", key, &[], body).await;
    }

    /// Deletes an object.
    pub async fn delete(&self, key: &str) {
        self.request("DELETE", key, &[], b"").await;
    }

    async fn request(&self, method: &str, key: &str, query: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
        checked(&format!("{method} {key}"), request::send(self.address, method, key, query, body).await)
    }

    async fn await_ready(&mut self) {
        poll("MinIO lists its bucket", START_WITHIN, Duration::from_millis(50), async || {
            if let Ok(Some(status)) = self.child.try_wait() {
                let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
                panic!("MinIO ended at start with {status}; log: {log}");
            }
            request::send(self.address, "GET", "", &[("list-type", "2"), ("max-keys", "1")], b"").await
        })
        .await;
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        self.stop();
    }
}

fn spawn(program: &Path, dir: &Path, address: SocketAddr) -> Child {
    let log = || checked("open the log", File::options().create(true).append(true).open(dir.join("log")));
    let mut command = clean_command(program, dir);
    command.args(["server", "--quiet", "--address", &address.to_string(), "--certs-dir", "certs", "data"]);
    command.envs([("MINIO_ROOT_USER", ACCESS_KEY_ID), ("MINIO_ROOT_PASSWORD", SECRET_ACCESS_KEY)]);
    command.envs(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"].map(|name| (name, "off")));
    // It then reserves little memory, and accepts a directory on the root file system.
    command.env("MINIO_CI_CD", "on");
    checked("start MinIO", command.current_dir(dir).stdin(Stdio::null()).stdout(log()).stderr(log()).spawn())
}

fn checked<T>(what: &str, result: std::io::Result<T>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{what}: {error}"),
    }
}
