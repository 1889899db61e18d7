//! The `healthcheck` command, for container images that have no HTTP client.

use std::io;
use std::time::Duration;

use hyper::Uri;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Time limit for the whole check.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A longer response is truncated.
const RESPONSE_BYTES_MAX: u64 = 64 * 1024;

/// A health check failed.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// The URL is malformed or not plain HTTP.
    #[error("expected a URL of the form http://host:port/healthz")]
    Url,
    /// The server did not respond.
    #[error("{0}; check that the server is running with monitoring enabled (-m 8222)")]
    Io(#[from] io::Error),
    /// The status was not 200. Holds the status line and the body.
    #[error("{0}")]
    Unhealthy(String),
}

/// Requests the URL, and returns the body if the status is 200. An empty path means `/healthz`.
pub fn run(url: &str) -> Result<String, CheckError> {
    let uri: Uri = url.parse().map_err(|_| CheckError::Url)?;
    let (Some("http"), Some(host)) = (uri.scheme_str(), uri.host()) else { return Err(CheckError::Url) };
    let address = format!("{host}:{}", uri.port_u16().unwrap_or(80));
    let path = if uri.path() == "/" { "/healthz" } else { uri.path() };
    let request =
        format!("GET {path}?{} HTTP/1.0\r\nHost: {address}\r\n\r\n", uri.query().unwrap_or_default());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let response =
        runtime.block_on(async { tokio::time::timeout(TIMEOUT, exchange(&address, &request)).await? });
    runtime.shutdown_background();
    let response = response?;
    let status = response.lines().next().unwrap_or("empty response");
    let body = response.split_once("\r\n\r\n").map_or("", |(_, body)| body.trim());
    if status.split(' ').nth(1) == Some("200") {
        Ok(body.to_owned())
    } else {
        Err(CheckError::Unhealthy(format!("{status} {body}")))
    }
}

async fn exchange(address: &str, request: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}
