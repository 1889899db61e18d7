//! Checks passwords and tokens against their configured value, which may be a bcrypt hash.
//!
//! One bcrypt check costs about 100 ms of CPU time. The last accepted password of each hash is therefore
//! remembered as a keyed digest, so that clients that reconnect together pay for one check.

use std::num::NonZero;
use std::sync::{Arc, LazyLock};

use config::Secret;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::base::gate::{CLIENT_TIMEOUT, Gate};

/// Longest password that is hashed; bcrypt itself looks at 72 bytes.
const PASSWORD_MAX: usize = 1024;
/// The length of a bcrypt hash.
const HASH_BYTES: usize = 60;

/// Runs one bcrypt check per core, so that failed logins cannot take the CPU from connected clients.
static HASHING: LazyLock<Gate> =
    LazyLock::new(|| Gate::new(std::thread::available_parallelism().map_or(1, NonZero::get)));

/// The reason for a check, which decides its place in the queue for hashing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// The peer soon gives up and dials again.
    Login,
    /// The reload waits for the result, however long that takes.
    Reload,
}

/// A configured password or token.
pub struct Password {
    pub(super) secret: Secret,
    /// Present if the secret is a bcrypt hash.
    accepted: Option<Arc<Mutex<Option<[u8; 32]>>>>,
}

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.secret.fmt(f)
    }
}

impl Password {
    /// Takes a plain password or a bcrypt hash.
    pub fn new(secret: &Secret) -> Self {
        Self { secret: secret.clone(), accepted: secret.is_bcrypt().then(Arc::default) }
    }

    /// Whether a login has the password. Hashing runs on a blocking thread.
    pub async fn matches(&self, candidate: Secret) -> bool {
        self.check(candidate, Occasion::Login).await
    }

    pub(super) async fn check(&self, candidate: Secret, occasion: Occasion) -> bool {
        let Some(accepted) = &self.accepted else {
            return self.secret.matches(candidate.expose().as_bytes());
        };
        if candidate.expose().len() > PASSWORD_MAX {
            return false;
        }
        let digest = keyed_digest(&candidate);
        let is_remembered = || *accepted.lock() == Some(digest);
        if is_remembered() {
            return true;
        }
        let permit = HASHING.enter((occasion == Occasion::Login).then_some(CLIENT_TIMEOUT)).await;
        if is_remembered() {
            return true;
        }
        let (hash, accepted) = (self.secret.clone(), Arc::clone(accepted));
        // The result is remembered even if the client has given up, so that its next attempt succeeds.
        let check = tokio::task::spawn_blocking(move || {
            // Like nats-server, it ignores what follows the hash, such as the line end of a file.
            let hash = hash.expose().get(..HASH_BYTES).unwrap_or_default();
            let is_right = matches!(bcrypt::verify(candidate.expose(), hash), Ok(true));
            if is_right {
                *accepted.lock() = Some(digest);
            }
            drop(permit);
            is_right
        });
        check.await.unwrap_or(false)
    }
}

/// The key is random for each process, so the time to compare two digests reveals nothing.
fn keyed_digest(password: &Secret) -> [u8; 32] {
    static KEY: LazyLock<[u8; 32]> = LazyLock::new(rand::random);
    Sha256::new().chain_update(*KEY).chain_update(password.expose()).finalize().into()
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[tokio::test]
    async fn text_after_a_hash_is_ignored_and_a_short_one_matches_nothing() {
        let hash = bcrypt::hash("right", 4).unwrap();
        for (hash, is_whole) in [(format!("{hash}\n"), true), (hash[..HASH_BYTES - 1].into(), false)] {
            let password = Password::new(&Secret::new(hash));
            assert_eq!(password.matches(Secret::new("right")).await, is_whole);
            assert!(!password.matches(Secret::new("wrong")).await);
        }
    }

    #[tokio::test]
    async fn only_the_accepted_password_skips_hashing() {
        let password = Password::new(&Secret::new(bcrypt::hash("right", 4).unwrap()));
        for (candidate, expected) in [("wrong", false), ("right", true), ("wrong", false)] {
            assert_eq!(password.matches(Secret::new(candidate)).await, expected, "{candidate}");
        }

        let cores = std::thread::available_parallelism().unwrap().get();
        let mut busy = Vec::new();
        for _ in 0..cores {
            busy.push(HASHING.enter(None).await);
        }
        let poll = |candidate: &str| {
            let check = std::pin::pin!(password.matches(Secret::new(candidate)));
            check.poll(&mut Context::from_waker(Waker::noop()))
        };
        assert_eq!(poll("right"), Poll::Ready(true));
        assert_eq!(poll("wrong"), Poll::Pending);
    }
}
