//! Sends the requests of `object_store` through the broker's HTTP client.
//!
//! Every unsuccessful answer becomes a [`Failure`] here, so the library never sees an error document and cannot put one
//! into its own errors.

use std::sync::Arc;

use backup::BucketError;
use hashbrown::HashMap;
use http_body_util::BodyExt as _;
use hyper::{Method, Request};
use object_store::ClientOptions;
use object_store::client::{
    self, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use parking_lot::Mutex;

use super::failure::{Failure, elements};
use crate::transport::http_client::{HttpClient, Pool};

/// The storage classes of AWS and Alibaba OSS whose objects cannot be read. Google's `ARCHIVE` can be.
const ARCHIVE_CLASSES: [&str; 5] = ["GLACIER", "DEEP_ARCHIVE", "Archive", "ColdArchive", "DeepColdArchive"];

/// A response extension with the names of a listing's archived objects. The library ignores storage classes.
#[derive(Clone, Default)]
pub(super) struct Archived(pub(super) Vec<String>);

impl Archived {
    fn in_listing(body: &[u8]) -> Self {
        let name = |entry: &str| {
            elements(entry, "StorageClass").find(|class| ARCHIVE_CLASSES.contains(class))?;
            elements(entry, "Key").next()?.rsplit('/').next().map(str::to_owned)
        };
        Self(String::from_utf8_lossy(body).split("<Contents>").filter_map(name).collect())
    }
}

/// Gives all of the library's clients the same connections.
#[derive(Debug)]
pub(super) struct Connector(client::HttpClient);

impl Connector {
    pub(super) fn new(http: HttpClient) -> Self {
        Self(client::HttpClient::new(Service { http, pools: Mutex::default() }))
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<client::HttpClient> {
        Ok(self.0.clone())
    }
}

#[derive(Debug)]
struct Service {
    http: HttpClient,
    /// By origin: the bucket's, and that of the token service.
    pools: Mutex<HashMap<String, Arc<Pool>>>,
}

impl Service {
    fn pool(&self, origin: String) -> Arc<Pool> {
        Arc::clone(self.pools.lock().entry(origin).or_insert_with(|| Arc::new(Pool::new(self.http.clone()))))
    }
}

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let host = head.uri.authority().map(ToString::to_string).unwrap_or_default();
        let pool = self.pool(format!("{}://{host}", head.uri.scheme_str().unwrap_or_default()));
        let is_listing = head.uri.query().is_some_and(|query| query.contains("list-type=2"));
        let is_document = head.method == Method::POST;
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        let mut response =
            pool.send(request).await.map_err(|error| wrap(Failure::of_transport(&host, &error)))?;
        let failure = Failure::of_response(&host, &response, is_document)
            .or_else(|| is_listing.then(|| Failure::of_listing(&host, response.body()))?);
        if is_listing {
            let archived = Archived::in_listing(response.body());
            response.extensions_mut().insert(archived);
        }
        failure.map_or_else(|| Ok(response.map(Into::into)), |failure| Err(wrap(failure)))
    }
}

/// The kind decides whether the library retries. Every request of a backup is safe to repeat.
fn wrap(failure: Failure) -> HttpError {
    let may_pass = matches!(failure, Failure::Bucket(BucketError::Unavailable(_)));
    HttpError::new(if may_pass { HttpErrorKind::Request } else { HttpErrorKind::Unknown }, failure)
}
