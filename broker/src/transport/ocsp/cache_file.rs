//! The file of `ocsp_cache`, in nats-server's format: JSON with S2-compressed responses.
//!
//! The file only saves requests, so an error in reading or writing it is logged and changes nothing else.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::Time;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use codec::s2::{Packer, Unpacker};
use config::options::OcspCache;
use pki::ocsp::Status;
use serde::{Deserialize, Serialize};

use super::cache::{BYTES_MAX, Cache, Entry};
use super::files;
use super::responder::RESPONSE_BYTES_MAX;

/// A full cache with base64, subjects and times.
const FILE_BYTES_MAX: usize = 4 * BYTES_MAX;

const NANOS: i128 = 1_000_000_000;

#[derive(Serialize, Deserialize)]
struct Record {
    #[serde(default)]
    subject: String,
    cached_at: Time,
    resp_status: String,
    #[serde(default)]
    resp_expires: Time,
    resp: String,
}

impl Record {
    fn new(entry: Entry) -> Self {
        let time = |seconds: i64| Time::from_unix_nanos(i128::from(seconds) * NANOS);
        let (mut packer, mut compressed) = (Packer::default(), Vec::new());
        packer.write(&entry.der, &mut compressed);
        packer.flush(&mut compressed);
        Self {
            subject: entry.subject,
            cached_at: time(entry.cached_at),
            resp_status: entry.status.to_string(),
            resp_expires: entry.next_update.map_or(Time::ZERO, time),
            resp: STANDARD.encode(compressed),
        }
    }

    fn into_entry(self) -> Option<Entry> {
        let seconds = |time: Time| i64::try_from(time.unix_nanos() / NANOS).ok();
        let (mut unpacker, mut der) = (Unpacker::default(), Vec::new());
        unpacker.push(&STANDARD.decode(&self.resp).ok()?);
        while unpacker.next(&mut der).ok()? {
            if der.len() > RESPONSE_BYTES_MAX {
                return None;
            }
        }
        Some(Entry {
            subject: self.subject,
            cached_at: seconds(self.cached_at)?,
            status: match self.resp_status.as_str() {
                "good" => Status::Good,
                "revoked" => Status::Revoked,
                _ => Status::Unknown,
            },
            next_update: seconds(self.resp_expires).filter(|_| !self.resp_expires.is_zero()),
            der: der.into(),
        })
    }
}

/// Loads the cache, and saves it periodically for as long as it exists.
pub(super) async fn open(options: OcspCache) -> Arc<Cache> {
    let cache = Arc::new(Cache::new(options));
    match load(&cache).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!("Unable to load OCSP peer cache {}: {error}", path(&cache).display());
        }
        _ => cache.set_dirty(false),
    }
    tracing::info!("OCSP peer cache online, type [local]");
    tokio::spawn(save_periodically(Arc::downgrade(&cache), cache.options.save_interval));
    cache
}

async fn load(cache: &Arc<Cache>) -> io::Result<()> {
    let json = files::read(&path(cache), FILE_BYTES_MAX).await?;
    let cache = Arc::clone(cache);
    let decode = move || {
        for (key, record) in serde_json::from_slice::<HashMap<String, Record>>(&json)? {
            match record.into_entry() {
                Some(entry) => cache.insert(key, entry),
                None => tracing::warn!("Ignoring damaged entry {key:?} of the OCSP peer cache"),
            }
        }
        Ok(())
    };
    tokio::task::spawn_blocking(decode).await?
}

async fn save_periodically(cache: Weak<Cache>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let Some(cache) = cache.upgrade() else { return };
        save(&cache).await;
    }
}

/// Writes the cache if it has changed.
pub(super) async fn save(cache: &Cache) {
    let _one_at_a_time = cache.saving.lock().await;
    let Some(entries) = cache.take_changes() else { return };
    let encode = move || {
        let records: BTreeMap<_, _> =
            entries.into_iter().map(|(key, entry)| (key, Record::new(entry))).collect();
        serde_json::to_vec_pretty(&records)
    };
    let path = path(cache);
    let write = async { files::write(&path, &tokio::task::spawn_blocking(encode).await??).await };
    if let Err(error) = write.await {
        cache.set_dirty(true);
        tracing::error!(
            "Unable to save OCSP peer cache {}: {error}; set ocsp_cache.local_store",
            path.display()
        );
    }
}

fn path(cache: &Cache) -> PathBuf {
    Path::new(&cache.options.directory).join("cache.json")
}
