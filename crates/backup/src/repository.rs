//! Reads and writes wrapped objects, and counts the requests.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use budget::{Holder, Lease, Semaphore};
use bytes::Bytes;
use futures::channel::{mpsc, oneshot};
use store::Timestamp;
use store::crypt::KeyId;

use crate::bucket::{Bucket, BucketError, Page, Pending};
use crate::envelope::Keys;
use crate::error::Error;
use crate::names::{Object, PointName, SegmentName, StreamDir};

/// S3 deletes at most this many objects in one request.
const DELETES_MAX: usize = 1000;
/// Listings of several pages that run at a time. Each grows with the retention.
const LONG_LISTINGS_MAX: usize = 8;
/// Ends the listing of a server that always has another page.
const PAGES_MAX: usize = 20_000;

/// Counters of a server's requests.
#[derive(Debug, Default)]
pub struct Stats {
    /// Finished requests.
    pub requests: AtomicU64,
    /// Failed requests.
    pub failures: AtomicU64,
    /// Bytes stored.
    pub uploaded_bytes: AtomicU64,
}

/// A bucket with its keys.
#[derive(Debug, Clone)]
pub struct Repository {
    bucket: Arc<dyn Bucket>,
    keys: Arc<Keys>,
    allows_plain: bool,
    stats: Arc<Stats>,
    long_listings: Arc<Semaphore>,
    scans: Arc<Semaphore>,
    retries: Option<mpsc::UnboundedSender<Retry>>,
}

/// A read that has failed with a transient error. It is repeated when this is dropped.
#[derive(Debug)]
pub struct Retry {
    /// The last error.
    pub error: Error,
    /// How often this read has failed.
    pub failures: u32,
    _resume: oneshot::Sender<()>,
}

/// The objects of one stream, each kind in ascending order.
#[derive(Debug, Default)]
pub struct Listing {
    /// The restore points.
    pub points: Vec<PointName>,
    pub(crate) progress: Vec<PointName>,
    pub(crate) bases: Vec<PointName>,
    pub(crate) segments: Vec<SegmentName>,
    archived: BTreeSet<Object>,
}

impl Listing {
    fn add(&mut self, page: &Page) {
        self.archived.extend(page.archived.iter().filter_map(|name| Object::parse(name)));
        for object in page.objects.iter().filter_map(|name| Object::parse(name)) {
            match object {
                Object::Point(name) => self.points.push(name),
                Object::Progress(name) => self.progress.push(name),
                Object::Base(name) => self.bases.push(name),
                Object::Segment(name) => self.segments.push(name),
            }
        }
    }

    /// The segments and bases, each with the serial of the point that it was written for.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (u64, Object)> {
        let segments = self.segments.iter().map(|name| (name.serial, Object::Segment(*name)));
        segments.chain(self.bases.iter().map(|name| (name.serial, Object::Base(*name))))
    }

    /// Whether an object exists outside the archive tiers.
    pub(crate) fn is_readable(&self, object: Object) -> bool {
        let position = match object {
            Object::Point(name) => self.points.binary_search(&name),
            Object::Progress(name) => self.progress.binary_search(&name),
            Object::Base(name) => self.bases.binary_search(&name),
            Object::Segment(name) => self.segments.binary_search(&name),
        };
        position.is_ok() && !self.archived.contains(&object)
    }

    /// The point that a restore to `time` uses.
    pub fn point_at(&self, time: Timestamp) -> Option<PointName> {
        self.points.iter().rev().find(|point| point.time <= time).copied()
    }
}

impl Repository {
    /// A repository that counts its requests in `stats`.
    pub fn new(bucket: Arc<dyn Bucket>, keys: Arc<Keys>, stats: Arc<Stats>) -> Self {
        Self {
            bucket,
            allows_plain: keys.allow_plain(),
            keys,
            stats,
            long_listings: Semaphore::new(LONG_LISTINGS_MAX),
            scans: Semaphore::new(1),
            retries: None,
        }
    }

    /// A repository that also reads unencrypted objects. Use it to list or to decide what to keep, and never to restore.
    #[must_use]
    pub fn with_plain_objects(&self) -> Self {
        Self { allows_plain: true, ..self.clone() }
    }

    /// A repository whose reads and listings wait out transient errors, so that a long search need not start again.
    /// The receiver paces them, and holds at most one item per open request.
    pub fn with_retries(&self) -> (Self, mpsc::UnboundedReceiver<Retry>) {
        let (sender, receiver) = mpsc::unbounded();
        (Self { retries: Some(sender), ..self.clone() }, receiver)
    }

    /// The URL of an object or directory.
    pub fn url(&self, key: &str) -> String {
        format!("{}/{key}", self.bucket.url())
    }

    pub(crate) fn current_key(&self) -> Option<KeyId> {
        self.keys.current()
    }

    pub(crate) fn damaged(&self, key: &str, reason: impl ToString) -> Error {
        Error::Damaged { object: self.url(key), reason: reason.to_string() }
    }

    async fn finish<T>(&self, operation: &'static str, key: &str, request: Pending<T>) -> Result<T, Error> {
        let result = request.await;
        self.stats.requests.fetch_add(1, Relaxed);
        self.stats.failures.fetch_add(result.is_err().into(), Relaxed);
        result.map_err(|cause| match cause {
            BucketError::Archived => Error::Archived { object: self.url(key) },
            BucketError::Denied(reason) => Error::Denied { object: self.url(key), reason },
            cause => Error::Request { operation, object: self.url(key), cause },
        })
    }

    /// Finishes a request that `repeat` can start again.
    async fn read<T>(
        &self,
        operation: &'static str,
        key: &str,
        mut request: Pending<T>,
        repeat: impl Fn() -> Pending<T>,
    ) -> Result<T, Error> {
        let mut failures = 0;
        loop {
            let (error, retries) = match (self.finish(operation, key, request).await, &self.retries) {
                (Err(error), Some(retries)) if error.is_transient() => (error, retries),
                (result, _) => return result,
            };
            failures += 1;
            let (sender, resumed) = oneshot::channel();
            let retry = Retry { error, failures, _resume: sender };
            retries.unbounded_send(retry).map_err(|unsent| unsent.into_inner().error)?;
            // The sender is only ever dropped.
            let _ = resumed.await;
            request = repeat();
        }
    }

    pub(crate) async fn put(&self, key: &str, content: Vec<u8>) -> Result<(), Error> {
        let body = self.keys.seal(key, content).map_err(|error| Error::Stream(error.to_string()))?;
        let bytes = body.len() as u64;
        self.finish("write", key, self.bucket.put(key, body)).await?;
        self.stats.uploaded_bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }

    /// Starts to read an object at once. The result includes the key that it was encrypted with.
    pub(crate) fn get(
        &self,
        key: String,
    ) -> impl Future<Output = Result<(Bytes, Option<KeyId>), Error>> + Send + use<> {
        let (this, request) = (self.clone(), self.bucket.get(&key));
        async move {
            let body = this.read("read", &key, request, || this.bucket.get(&key)).await?;
            let object = this.url(&key);
            match body.map(|body| this.keys.open(&key, &object, &body)).transpose()? {
                Some((_, None)) if !this.allows_plain => Err(Error::Unencrypted { object }),
                Some(opened) => Ok(opened),
                None => Err(Error::Missing { object }),
            }
        }
    }

    /// See [`Bucket::probe`].
    pub(crate) async fn probe(&self, key: &str) -> Result<(), Error> {
        self.finish("read", key, self.bucket.probe(key)).await
    }

    /// Segments that are read only to count their messages take turns, which bounds memory.
    pub(crate) async fn scan_turn(&self) -> Lease {
        self.scans.acquire(Holder::SOLE, 1).await
    }

    async fn for_each_page(&self, directory: &str, mut take: impl FnMut(Page)) -> Result<(), Error> {
        let (mut token, mut lease) = (None::<String>, None);
        for _ in 0..PAGES_MAX {
            let start = || self.bucket.list(directory, token.as_deref());
            let mut page = self.read("list", directory, start(), start).await?;
            token = page.next.take();
            take(page);
            if token.is_none() {
                return Ok(());
            } else if lease.is_none() {
                lease = Some(self.long_listings.acquire(Holder::SOLE, 1).await);
            }
        }
        let cause = BucketError::Refused(format!("it has more than {PAGES_MAX} pages; check the S3 server"));
        Err(Error::Request { operation: "list", object: self.url(directory), cause })
    }

    pub(crate) async fn objects(&self, directory: &str) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        self.for_each_page(directory, |page| names.extend(page.objects)).await?;
        Ok(names)
    }

    pub(crate) async fn directories(&self, directory: &str) -> Result<Vec<String>, Error> {
        // A directory can appear on two pages.
        let mut names = BTreeSet::new();
        self.for_each_page(directory, |page| names.extend(page.directories)).await?;
        Ok(names.into_iter().collect())
    }

    pub(crate) async fn delete(&self, keys: Vec<String>) -> Result<(), Error> {
        for batch in keys.chunks(DELETES_MAX) {
            self.finish("delete", &batch[0], self.bucket.delete(batch.to_vec())).await?;
        }
        Ok(())
    }

    /// Lists a stream's objects.
    pub async fn list(&self, dir: &StreamDir) -> Result<Listing, Error> {
        let mut listing = Listing::default();
        self.for_each_page(dir.as_str(), |page| listing.add(&page)).await?;
        listing.points.sort_unstable();
        listing.progress.sort_unstable();
        listing.bases.sort_unstable();
        listing.segments.sort_unstable();
        Ok(listing)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use futures::future::{pending, ready};

    use super::*;

    #[derive(Debug)]
    struct Endless;

    impl Bucket for Endless {
        fn url(&self) -> &str {
            "memory://endless"
        }

        fn put(&self, _: &str, _: Bytes) -> Pending<()> {
            pending().boxed()
        }

        fn get(&self, _: &str) -> Pending<Option<Bytes>> {
            pending().boxed()
        }

        fn list(&self, _: &str, _: Option<&str>) -> Pending<Page> {
            ready(Ok(Page { next: Some("more".to_owned()), ..Page::default() })).boxed()
        }

        fn delete(&self, _: Vec<String>) -> Pending<()> {
            pending().boxed()
        }
    }

    #[test]
    fn an_endless_listing_fails() {
        let repository = Repository::new(Arc::new(Endless), Arc::default(), Arc::default());
        let error = repository.objects("").now_or_never().unwrap().unwrap_err();
        assert!(error.to_string().contains("more than 20000 pages"), "{error}");
    }
}
