//! Steps that race the expiry of a JWT, a token or a certificate.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::task::Poll;
use std::time::Instant;

use crate::jwt::now;
use crate::wait::PATIENCE;

/// The credential's lifetime in each attempt. The test then waits for the expiry, so all are well below [`PATIENCE`].
const LIFETIMES_SECONDS: [u64; 4] = [2, 4, 8, 8];

/// Runs steps that must finish while a short-lived credential is valid, such as a login.
///
/// `attempt` gets the expiry in Unix seconds, issues the credential and uses it. If it panics after that time, the
/// machine has stalled, and it runs again with a later expiry. A panic before that time fails the test, and so does a
/// wait that has used up [`PATIENCE`].
pub async fn before_expiry<T>(mut attempt: impl AsyncFnMut(u64) -> T) -> T {
    for seconds in LIFETIMES_SECONDS {
        let (expires, started) = (now() + seconds, Instant::now());
        let mut steps = Box::pin(attempt(expires));
        let outcome =
            poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| steps.as_mut().poll(context))) {
                Ok(progress) => progress.map(Ok),
                Err(payload) => Poll::Ready(Err(payload)),
            })
            .await;
        match outcome {
            Ok(value) => return value,
            Err(payload) if now() < expires || started.elapsed() >= PATIENCE => resume_unwind(payload),
            Err(_) => eprintln!("the credential of {seconds} s expired during that attempt"),
        }
    }
    panic!("each attempt failed after its credential had expired; see the panics above")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wait::eventually;

    #[tokio::test]
    async fn a_late_attempt_is_repeated_with_a_later_expiry() {
        let mut expiries = Vec::new();
        before_expiry(async |expires| {
            expiries.push(expires);
            if expiries.len() == 1 {
                eventually("the credential expires", async || (now() >= expires).then_some(())).await;
                panic!("the login is refused");
            }
        })
        .await;
        assert!(expiries.len() == 2 && expiries[1] >= expiries[0] + 4, "{expiries:?}");
    }

    #[tokio::test]
    #[should_panic(expected = "the login is refused")]
    async fn a_failure_with_a_valid_credential_fails_the_test() {
        before_expiry(async |expires| assert_eq!(expires, 0, "the login is refused")).await;
    }
}
