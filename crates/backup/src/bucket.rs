//! The interface to object storage.

use std::fmt;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};

/// A request that has started. Dropping it cancels the request, which may still take effect.
pub type Pending<T> = BoxFuture<'static, Result<T, BucketError>>;

/// A failed request. It may have taken effect, or do so later.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    /// Repeating it is useless until the configuration changes. The text includes the remedy.
    #[error("{0}")]
    Refused(String),
    /// The read of this object is refused, by a policy or because its KMS key is unusable. Others may be readable.
    #[error("{0}")]
    Denied(String),
    /// The object is in an archive tier.
    #[error("the object is in an archive tier")]
    Archived,
    /// A timeout, a connection error, throttling, a server error or an expired token.
    #[error("{0}")]
    Unavailable(String),
}

/// A part of a directory's listing. Names are last key components, in any order.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The objects directly in the directory.
    pub objects: Vec<String>,
    /// Those of them that are in an archive tier, where they cannot be read.
    pub archived: Vec<String>,
    /// The directories directly in it.
    pub directories: Vec<String>,
    /// The token of the next page, if there is one.
    pub next: Option<String>,
}

/// The objects under a backup URL. Keys are relative to it, and consist of letters, digits, `-_.!` and `/`.
///
/// A request starts at the call, whether or not its result is polled, and always ends in bounded time. A listing
/// includes every object whose `put` has succeeded.
pub trait Bucket: fmt::Debug + Send + Sync {
    /// The backup URL, without credentials or a trailing slash.
    fn url(&self) -> &str;
    /// Stores an object.
    fn put(&self, key: &str, body: Bytes) -> Pending<()>;
    /// Reads an object. `None` if it does not exist.
    fn get(&self, key: &str) -> Pending<Option<Bytes>>;
    /// Fails as a read of the object would, but need not transfer it.
    fn probe(&self, key: &str) -> Pending<()> {
        self.get(key).map_ok(drop).boxed()
    }
    /// Changes when the credentials may have, so that failed requests are worth repeating at once.
    fn generation(&self) -> u64 {
        0
    }
    /// Lists a directory, which may be the empty root. The first page needs no token.
    fn list(&self, directory: &str, token: Option<&str>) -> Pending<Page>;
    /// Deletes up to 1,000 objects. Missing ones are no error.
    fn delete(&self, keys: Vec<String>) -> Pending<()>;
}
