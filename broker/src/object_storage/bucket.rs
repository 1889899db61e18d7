//! A [`Bucket`] on S3. Its requests run on a thread of its own, which keeps hashing and TLS away from clients.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use arc_swap::ArcSwap;
use backup::{Bucket, BucketError, Page, Pending};
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use object_store::list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use tokio::runtime::{Handle, Runtime};
use tokio::task::JoinSet;

use super::client::Client;
use super::failure::Failure;
use super::material::{Material, OpenError};
use super::service::Archived;

/// Ends a request that never stalls, including its retries.
const REQUEST_MAX: Duration = Duration::from_secs(30 * 60);

/// A bucket whose client can be replaced under running work.
#[derive(Debug)]
pub struct S3Bucket {
    url: String,
    prefix: String,
    client: ArcSwap<Client>,
    /// How often the client has been replaced.
    generation: AtomicU64,
    answers: Arc<Answers>,
    thread: Arc<Thread>,
}

#[derive(Debug, Default)]
struct Answers {
    has_refused: AtomicBool,
    has_succeeded: AtomicBool,
}

/// Runs until the bucket and its requests are dropped.
#[derive(Debug)]
struct Thread {
    handle: Handle,
    runtime: Option<Runtime>,
}

/// Creates the client and starts its thread. It makes no request. Blocks.
pub fn open(material: &Material) -> Result<Arc<S3Bucket>, OpenError> {
    let client = ArcSwap::from_pointee(Client::new(material)?);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).thread_name("backup-s3").enable_all().build();
    let runtime = runtime.map_err(|error| OpenError::Client(error.to_string()))?;
    let thread = Arc::new(Thread { handle: runtime.handle().clone(), runtime: Some(runtime) });
    let url = &material.storage.url;
    Ok(Arc::new(S3Bucket {
        url: url.to_string(),
        prefix: url.prefix.clone(),
        client,
        generation: AtomicU64::new(0),
        answers: Arc::default(),
        thread,
    }))
}

impl S3Bucket {
    /// Makes later requests with another client for the same bucket.
    pub fn set_client(&self, client: Arc<Client>) {
        self.client.store(client);
        self.generation.fetch_add(1, Relaxed);
    }

    /// Whether it has refused requests and served none, so that no work has made progress.
    pub fn has_refused(&self) -> bool {
        self.answers.has_refused.load(Relaxed) && !self.answers.has_succeeded.load(Relaxed)
    }

    /// `Path::from` would encode some characters of a key a second time.
    fn path(&self, key: &str) -> object_store::Result<Path> {
        Ok(Path::parse(format!("{}/{key}", self.prefix))?)
    }

    /// Starts a request. `missing` is its result if the object does not exist, and `denied` makes the error of a denial.
    fn start<T: Send + 'static>(
        &self,
        missing: Option<T>,
        denied: fn(String) -> BucketError,
        request: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Pending<T> {
        let (mut task, thread) = (JoinSet::new(), Arc::clone(&self.thread));
        task.spawn_on(async { tokio::time::timeout(REQUEST_MAX, request).await }, &thread.handle);
        let unavailable = |text: &str| Err(BucketError::Unavailable(text.to_owned()));
        let finish = async move {
            let _thread = thread;
            match task.join_next().await {
                Some(Ok(Ok(Ok(value)))) => Ok(value),
                Some(Ok(Ok(Err(error)))) => match failure(&error) {
                    Failure::Bucket(error) => Err(error),
                    Failure::Denied(text) => Err(denied(text)),
                    other @ Failure::NoSuchKey => missing.map_or_else(|| unavailable(&other.to_string()), Ok),
                },
                Some(Ok(Err(_))) => unavailable("the request took more than 30 minutes; check the network"),
                Some(Err(_)) | None => unavailable("the S3 client failed internally"),
            }
        };
        let answers = Arc::clone(&self.answers);
        let note = move |result: &Result<T, BucketError>| {
            answers.has_succeeded.fetch_or(result.is_ok(), Relaxed);
            answers.has_refused.fetch_or(matches!(result, Err(BucketError::Refused(_))), Relaxed);
        };
        finish.inspect(note).boxed()
    }
}

impl Bucket for S3Bucket {
    fn url(&self) -> &str {
        &self.url
    }

    fn put(&self, key: &str, body: Bytes) -> Pending<()> {
        let (client, path) = (self.client.load_full(), self.path(key));
        self.start(None, BucketError::Refused, async move { client.put(&path?, body).await })
    }

    fn get(&self, key: &str) -> Pending<Option<Bytes>> {
        let (client, path) = (self.client.load_full(), self.path(key));
        self.start(Some(None), BucketError::Denied, async move {
            client.s3.get(&path?).await?.bytes().await.map(Some)
        })
    }

    /// It reads one byte, because S3 answers a HEAD request without the object's KMS key.
    fn probe(&self, key: &str) -> Pending<()> {
        let (client, path) = (self.client.load_full(), self.path(key));
        self.start(Some(()), BucketError::Denied, async move {
            let path = path?;
            match client.s3.get_range(&path, 0..1).await {
                // Not every server supports ranges.
                Err(error) if find_failure(&error).is_none() => client.s3.get(&path).await.map(drop),
                result => result.map(drop),
            }
        })
    }

    fn generation(&self) -> u64 {
        self.generation.load(Relaxed)
    }

    fn list(&self, directory: &str, token: Option<&str>) -> Pending<Page> {
        let (client, path) = (self.client.load_full(), self.path(directory));
        let page_token = token.map(str::to_owned);
        let options = PaginatedListOptions { delimiter: Some("/".into()), page_token, ..Default::default() };
        self.start(None, BucketError::Refused, async move {
            let path = path?;
            let prefix = path.filename().map(|_| format!("{path}/"));
            let PaginatedListResult { mut result, page_token } =
                client.s3.list_paginated(prefix.as_deref(), options).await?;
            // Some tools create an empty object for the directory itself.
            let name = |own: &Path| own.filename().filter(|_| *own != path).map(str::to_owned);
            Ok(Page {
                objects: result.objects.iter().filter_map(|object| name(&object.location)).collect(),
                archived: result.extensions.remove::<Archived>().unwrap_or_default().0,
                directories: result.common_prefixes.iter().filter_map(name).collect(),
                next: page_token.filter(|token| !token.is_empty()),
            })
        })
    }

    fn delete(&self, keys: Vec<String>) -> Pending<()> {
        let paths: Vec<_> = keys.iter().map(|key| self.path(key)).collect();
        let deleted = self.client.load().s3.delete_stream(stream::iter(paths).boxed());
        self.start(Some(()), BucketError::Refused, deleted.try_for_each(async |_| Ok(())))
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        // Waiting is not allowed on the threads of another runtime.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &dyn Error), |cause| (*cause).source())
}

fn find_failure(error: &object_store::Error) -> Option<&Failure> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

/// The library's other errors concern successful answers that it cannot parse, and the web identity token's file.
fn failure(error: &object_store::Error) -> Failure {
    find_failure(error).cloned().unwrap_or_else(|| {
        let text = causes(error).last().map(ToString::to_string).unwrap_or_default();
        // A parser quotes its input, which may hold credentials.
        let line: String =
            text.chars().take_while(|own| !own.is_control() && !"\"`".contains(*own)).take(200).collect();
        BucketError::Unavailable(format!(
            "{line}; check that the endpoint is an S3 server, and any identity token and its service"
        ))
        .into()
    })
}
