//! Files by which others find a running server: its process id and its ports.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::server::Server;

/// The ports file, which is removed when this is dropped. The PID file stays, as with nats-server.
#[derive(Debug, Default)]
pub struct Written(Option<PathBuf>);

/// A file cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("error writing {path:?}: {source}")]
pub struct FileError {
    path: PathBuf,
    source: std::io::Error,
}

impl Written {
    /// Writes the configured files. Call it once all listeners are open.
    pub fn write(server: &Arc<Server>) -> Result<Self, FileError> {
        let options = server.bus.options();
        if let Some(path) = &options.pid_file {
            put(Path::new(path), std::process::id().to_string())?;
        }
        let Some(folder) = &options.ports_file_dir else { return Ok(Self(None)) };
        let path = Path::new(folder).join(format!("{}_{}.ports", program(), std::process::id()));
        put(&path, ports(server))?;
        Ok(Self(Some(path)))
    }
}

fn put(path: &Path, text: String) -> Result<(), FileError> {
    fs::write(path, text).map_err(|source| FileError { path: path.to_owned(), source })
}

impl Drop for Written {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            // The file may already be deleted.
            let _ = fs::remove_file(path);
        }
    }
}

/// Name that this program was started under; it may be installed as `nats-server`.
pub fn program() -> String {
    let path = std::env::args_os().next().map(PathBuf::from);
    let name = path.as_deref().and_then(Path::file_name).map(|name| name.to_string_lossy().into_owned());
    name.unwrap_or_else(|| "myelin".to_owned())
}

/// The ports document: for each protocol the addresses that it is served on.
fn ports(server: &Server) -> String {
    let tls = server.bus.options().tls.is_some();
    let mut document = serde_json::Map::new();
    let mut add = |name: &str, scheme: &str, address: Option<SocketAddr>| {
        let Some(address) = address else { return };
        let urls: Vec<String> = reachable(address).iter().map(|a| format!("{scheme}://{a}")).collect();
        document.insert(name.to_owned(), urls.into());
    };
    add("nats", if tls { "tls" } else { "nats" }, server.bus.client_address());
    let monitoring = server.reporter.http_address.get().copied();
    add(
        "monitoring",
        if server.bus.options().monitoring.https.is_some() { "https" } else { "http" },
        monitoring,
    );
    add("cluster", "nats", server.route_service.address());
    let is_secure = server.bus.options().websocket.as_ref().is_some_and(|websocket| websocket.tls.is_some());
    add("websocket", if is_secure { "wss" } else { "ws" }, server.bus.websocket_address.get().copied());
    let is_secure = server.bus.options().mqtt.as_ref().is_some_and(|mqtt| mqtt.tls.is_some());
    add("mqtt", if is_secure { "tls" } else { "mqtt" }, server.client_service.mqtt_address());
    serde_json::Value::Object(document).to_string()
}

/// An address that stands for all of the machine's, written out.
fn reachable(address: SocketAddr) -> Vec<SocketAddr> {
    if !address.ip().is_unspecified() {
        return vec![address];
    }
    let local = IpAddr::from(Ipv4Addr::LOCALHOST);
    let others = crate::transport::address::interface_addresses(address.is_ipv4());
    std::iter::once(local).chain(others).map(|ip| SocketAddr::new(ip, address.port())).collect()
}
