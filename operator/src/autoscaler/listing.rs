//! A listing of a namespace's objects that all its autoscalers share. Each of them reading its own would cost the square
//! of their number.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

/// Its callers share one request at a time.
#[derive(Default)]
pub struct Listing<T>(Mutex<Last<T>>);

#[derive(Default)]
struct Last<T> {
    /// The last result, and when its request began.
    result: Option<(Instant, Arc<T>)>,
    failed_at: Option<Instant>,
}

impl<T> Listing<T> {
    /// A result whose request began at most `age_max` before this call. Runs `read` if there is none.
    ///
    /// # Errors
    /// Those of `read`, which are not cached.
    pub async fn get<E>(
        &self,
        age_max: Duration,
        read: impl Future<Output = Result<T, E>>,
    ) -> Result<Arc<T>, E> {
        let asked = Instant::now();
        let mut last = self.0.lock().await;
        if let Some((_, result)) = last.result.as_ref().filter(|(began, _)| *began + age_max > asked) {
            return Ok(Arc::clone(result));
        }
        // The callers behind a failed request must not wait for each other's timeouts.
        if last.failed_at.is_some_and(|at| at > asked) {
            drop(last);
            return read.await.map(Arc::new);
        }
        let began = Instant::now();
        let result = read.await.inspect_err(|_| last.failed_at = Some(Instant::now()))?;
        Ok(Arc::clone(&last.result.insert((began, Arc::new(result))).1))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn the_callers_behind_a_failed_request_do_not_fail_one_after_another() {
        let (listing, running, most) = (Listing::<()>::default(), Cell::new(0), Cell::new(0));
        let read = async || {
            running.update(|count| count + 1);
            for _ in 0..100 {
                tokio::task::yield_now().await;
            }
            most.set(most.get().max(running.replace(running.get() - 1)));
            Err(())
        };
        let results = join_all((0..10).map(|_| listing.get(Duration::ZERO, read()))).await;
        assert_eq!((results, most.get()), (vec![Err(()); 10], 9));
    }

    #[tokio::test]
    async fn callers_share_a_request_unless_it_began_too_early() {
        for callers in [3, 30] {
            let (listing, requests) = (Listing::default(), Cell::new(0));
            let get = async |age_max| {
                let read = async {
                    requests.update(|count| count + 1);
                    tokio::task::yield_now().await;
                    Ok::<_, ()>(requests.get())
                };
                *listing.get(age_max, read).await.unwrap()
            };
            assert_eq!(listing.get(Duration::ZERO, async { Err(()) }).await, Err(()));
            assert_eq!(join_all((0..callers).map(|_| get(Duration::from_hours(1)))).await, vec![1; callers]);
            // The first one's request is under way when the others ask, so it may miss what they have seen.
            let fresh = join_all((0..callers).map(|_| get(Duration::ZERO)));
            assert_eq!(fresh.await, [vec![2], vec![3; callers - 1]].concat());
        }
    }
}
