//! Serves `myelin request`: takes a request from the store directory, and sends it in the system account.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cli::request::{REQUEST_FILE, RESPONSE_FILE, RESPONSE_WAIT, Request, Response};
use store::disk::os::FILE_MODE;
use tokio::task::spawn_blocking;

use super::store_dir::LOCK;
use crate::base::Life;
use crate::bus::Bus;
use crate::bus::request::{self, NoResponse};

const POLL: Duration = Duration::from_secs(1);
const REQUEST_BYTES_MAX: u64 = 1 << 20;
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// Serves requests until the server stops. One that is older than this process is dropped, because nobody waits for it.
pub(super) fn start(bus: &Arc<Bus>, dir: &Path) {
    for name in [REQUEST_FILE, RESPONSE_FILE] {
        let _ = fs::remove_file(dir.join(name));
    }
    tokio::spawn(serve(Arc::clone(bus), dir.to_owned()));
}

async fn serve(bus: Arc<Bus>, dir: PathBuf) {
    while bus.life() < Life::Stopping {
        tokio::time::sleep(POLL).await;
        let (from, to) = (dir.clone(), dir.join(RESPONSE_FILE));
        let Ok(Some(request)) = spawn_blocking(move || take(&from)).await else { continue };
        let response = Response { id: request.id, result: send(&bus, &request).await };
        if let Ok(Err(error)) = spawn_blocking(move || write(&to, &response)).await {
            tracing::warn!(
                "Cannot write the response to {:?} into the store directory: {error}",
                request.subject
            );
        }
    }
}

/// Removes and returns the request, once it is complete. Only root and the store's owner may make one.
fn take(dir: &Path) -> Option<Request> {
    let path = dir.join(REQUEST_FILE);
    let file = fs::symlink_metadata(&path).ok().filter(fs::Metadata::is_file)?;
    if ![0, fs::metadata(dir.join(LOCK)).ok()?.uid()].contains(&file.uid()) {
        tracing::warn!(
            "Dropping a request of user {}: only root and the server's user may make one",
            file.uid()
        );
        let _ = fs::remove_file(&path);
        return None;
    }
    let opened =
        File::open(&path).ok().filter(|opened| opened.metadata().is_ok_and(|now| now.ino() == file.ino()))?;
    let request = serde_json::from_reader(io::BufReader::new(opened.take(REQUEST_BYTES_MAX))).ok()?;
    fs::remove_file(&path).ok().map(|()| request)
}

async fn send(bus: &Arc<Bus>, request: &Request) -> Result<String, String> {
    request.check()?;
    let account = bus.accounts.system().ok_or("the server has no system account; remove no_sys_acc")?;
    tracing::info!(
        "Sending {:?} in the system account, as requested through the store directory",
        request.subject
    );
    let message =
        request::Request { subject: &request.subject, headers: b"", payload: request.body.as_bytes() };
    match tokio::time::timeout(RESPONSE_WAIT, request::send(bus, &account, message, RESPONSE_BYTES_MAX)).await
    {
        Ok(Ok(body)) => Ok(String::from_utf8_lossy(&body).into_owned()),
        Ok(Err(NoResponse::NoResponders)) => {
            Err(format!("nothing answers {} in the system account", request.subject))
        }
        Ok(Err(NoResponse::TooLarge)) => Err(format!("the response exceeds {RESPONSE_BYTES_MAX} bytes")),
        Err(_) => Err(format!(
            "JetStream has not answered within {RESPONSE_WAIT:?}; the request may still take effect"
        )),
    }
}

fn write(path: &Path, response: &Response) -> io::Result<()> {
    // An interrupted command leaves its response behind.
    let _ = fs::remove_file(path);
    let mut file = File::options().write(true).create_new(true).mode(FILE_MODE).open(path)?;
    file.write_all(&serde_json::to_vec(response)?)
}
