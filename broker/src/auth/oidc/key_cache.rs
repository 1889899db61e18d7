//! Keeps one issuer's keys up to date.
//!
//! One task does all loading, so logins never multiply the requests to an issuer. A failed load keeps the cached
//! keys; a successful one replaces them all, so a withdrawn key stops working.

use std::sync::Arc;
use std::time::{Duration, Instant};

use budget::Backoff;
use pki::oidc::KeySet;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::{sleep, sleep_until, timeout_at};

use super::key_source::KeySource;
use crate::base::clock;

/// Logins wait for a load only this long after it began.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Least time between two loads that are caused by unknown keys.
const REFETCH_INTERVAL: Duration = Duration::from_secs(5);

/// The delay after a failed load.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

#[derive(Debug)]
struct State {
    keys: Option<Arc<KeySet>>,
    phase: Phase,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Loading { since: Instant },
    Idle { refetch_from: Instant },
}

#[derive(Debug)]
struct Shared {
    state: watch::Sender<State>,
    refetch: Notify,
}

/// The keys of one issuer. Dropping it ends the refresh task.
#[derive(Debug)]
pub(super) struct KeyCache {
    shared: Arc<Shared>,
    task: AbortHandle,
}

impl KeyCache {
    pub(super) fn start(source: KeySource, interval: Duration, keys: Option<Arc<KeySet>>) -> Self {
        let state = watch::Sender::new(State { keys, phase: Phase::Loading { since: clock::now() } });
        let shared = Arc::new(Shared { state, refetch: Notify::new() });
        let task = tokio::spawn(refresh(Arc::clone(&shared), source, interval)).abort_handle();
        Self { shared, task }
    }

    /// The keys of the last successful load.
    pub(super) fn get(&self) -> Option<Arc<KeySet>> {
        self.shared.state.borrow().keys.clone()
    }

    /// Asks for newer keys, and waits for them unless the rate limit defers the load or the issuer is slow.
    pub(super) async fn refetch(&self) {
        let mut state = self.shared.state.subscribe();
        let phase = state.borrow_and_update().phase;
        let since = match phase {
            Phase::Loading { since } => since,
            Phase::Idle { refetch_from } => {
                self.shared.refetch.notify_one();
                let now = clock::now();
                if now < refetch_from {
                    return;
                }
                now
            }
        };
        // The caller verifies again with whichever keys there are then.
        let _ = timeout_at((since + WAIT_MAX).into(), state.changed()).await;
    }
}

impl Drop for KeyCache {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn refresh(shared: Arc<Shared>, source: KeySource, interval: Duration) {
    let (mut refetch_from, mut failures) = (clock::now(), 0_u32);
    loop {
        let mut keys = shared.state.borrow().keys.clone();
        let (mut delay, mut announced) = (interval, None);
        match source.load().await {
            Ok(loaded) => {
                if keys.as_deref() != Some(&loaded) || failures > 0 {
                    announced = Some(loaded.count());
                }
                (keys, failures) = (Some(Arc::new(loaded)), 0);
            }
            Err(error) => {
                let effect = if keys.is_some() { "using cached keys" } else { "refusing its tokens" };
                tracing::warn!("Cannot load the keys of OIDC issuer {:?} ({effect}): {error}", source.issuer);
                failures = failures.saturating_add(1);
                delay = RETRY.after(failures).min(interval);
            }
        }
        shared.state.send_replace(State { keys, phase: Phase::Idle { refetch_from } });
        // A login that follows this line must find the keys.
        if let Some(count) = announced {
            log_keys(&source.issuer, count);
        }
        let requested = async {
            sleep_until(refetch_from.into()).await;
            shared.refetch.notified().await;
        };
        let is_requested = tokio::select! {
            () = requested => true,
            () = sleep(delay) => false,
        };
        let since = clock::now();
        if is_requested {
            refetch_from = since + REFETCH_INTERVAL;
        }
        // Waiting logins are woken only by the end of a load.
        shared.state.send_if_modified(|state| {
            state.phase = Phase::Loading { since };
            false
        });
    }
}

fn log_keys(issuer: &str, count: usize) {
    if count == 0 {
        tracing::warn!(
            "OIDC issuer {issuer:?} has no usable key: it needs an RSA (2048 bits or more), EC or Ed25519 key"
        );
    } else {
        tracing::info!("Loaded {count} keys of OIDC issuer {issuer:?}");
    }
}

#[cfg(test)]
mod tests {
    use config::options::OidcIssuer;
    use tokio::sync::mpsc;

    use super::*;

    /// One Ed25519 public key.
    const JWKS: &str =
        r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;

    #[tokio::test]
    async fn logins_can_use_the_keys_when_their_load_is_logged() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, JWKS).unwrap();
        let issuer =
            OidcIssuer { jwks_file: Some(file.path().display().to_string()), ..OidcIssuer::default() };
        let cache = KeyCache::start(KeySource::new(&issuer), issuer.refresh_interval, None);
        // The refresh task runs on this thread, from the first await on.
        let (sender, mut counts) = mpsc::unbounded_channel();
        let on_line = move || {
            sender.send(cache.get().map(|keys| keys.count())).unwrap();
            std::io::sink()
        };
        let _log = tracing::subscriber::set_default(tracing_subscriber::fmt().with_writer(on_line).finish());
        assert_eq!(counts.recv().await, Some(Some(1)));
    }
}
