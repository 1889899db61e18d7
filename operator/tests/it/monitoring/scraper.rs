//! A Prometheus process and its query API.

use std::path::Path;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

use crate::support::{reserve_port, until};

/// A running Prometheus. Dropping it kills the process.
pub(super) struct Prometheus {
    address: String,
    _reserved: tokio::net::TcpSocket,
    _process: Child,
    _directory: TempDir,
}

impl Prometheus {
    /// Checks the scrape jobs and rules with promtool, then starts on a free port of `host`.
    pub(super) fn start(host: &str, jobs: &[Value], rules: &Value) -> Self {
        let directory = TempDir::new().unwrap();
        let config = json!({
            "global": { "scrape_interval": "2s" },
            "rule_files": ["rules.yml"],
            "scrape_configs": jobs,
        });
        for (name, content) in [("prometheus.yml", &config), ("rules.yml", rules)] {
            std::fs::write(directory.path().join(name), content.to_string()).unwrap();
        }
        promtool(["check", "config"], &directory.path().join("prometheus.yml"));
        let (reserved, address) = reserve_port(host);
        let address = address.to_string();
        let process = Command::new("prometheus")
            .current_dir(directory.path())
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=error"])
            .args(["--web.listen-address", &address])
            .kill_on_drop(true)
            .spawn()
            .expect("prometheus must be on PATH");
        Self { address, _reserved: reserved, _process: process, _directory: directory }
    }

    /// Waits until a query returns a finite value.
    pub(super) async fn until_data(&self, query: &str) {
        let path = format!("/api/v1/query?query={}", utf8_percent_encode(query, NON_ALPHANUMERIC));
        until(&format!("data from {query}"), async || {
            // Until Prometheus is ready, it answers in plain text.
            let answer: Value = serde_json::from_str(&get(&self.address, &path).await?).ok()?;
            assert_ne!(answer["errorType"], "bad_data", "{query}: {answer}");
            let samples = answer["data"]["result"].as_array()?.iter();
            let mut values = samples.filter_map(|sample| sample["value"][1].as_str()?.parse().ok());
            values.any(f64::is_finite).then_some(())
        })
        .await;
    }
}

/// Runs promtool on a file and expects success.
pub(super) fn promtool(command: [&str; 2], file: &Path) {
    let output = std::process::Command::new("promtool")
        .args(command)
        .arg(file)
        .output()
        .expect("promtool must be on PATH");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}

/// The body of an HTTP response, or `None` if the request fails.
pub(super) async fn get(address: &str, path: &str) -> Option<String> {
    let mut stream = tokio::net::TcpStream::connect(address).await.ok()?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.ok()?;
    Some(response.split_once("\r\n\r\n")?.1.to_owned())
}
