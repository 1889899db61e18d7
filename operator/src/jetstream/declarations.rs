//! The streams and consumers that live resources declare, as seen by a finalizer.
//!
//! They are read from the API server, because a watch could miss a resource that was applied just before the
//! deletion. Finalizers share a listing that is known to have begun after their deletion.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use crd::conditions::{self, ConditionType};
use crd::jetstream::options::{AssetOptions, Mode};
use crd::jetstream::{Consumer, KeyValue, ObjectStore, Stream};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::ListParams;
use kube::core::DeserializeGuard;
use tokio::sync::Mutex;

use super::asset::{Asset, Status, Target};
use super::index::ObjectKey;
use crate::context::Context;
use crate::error::Error;
use crate::kubernetes::scope::{api, scopes};

/// Resources per request.
const PAGE_SIZE: u32 = 500;
/// How long a finished listing serves further finalizers.
const LISTING_AGE_MAX: Duration = Duration::from_secs(2);

/// A live resource that asks for a stream or consumer.
#[derive(Clone)]
pub(super) struct Declaration {
    pub(super) key: ObjectKey,
    pub(super) options: AssetOptions,
    pub(super) created: Option<Timestamp>,
    /// Whether its current spec is Ready.
    pub(super) is_ready: bool,
    target: Target,
}

/// The last listings.
#[derive(Default)]
pub(super) struct Declarations {
    streams: Mutex<Listing>,
    consumers: Mutex<Listing>,
}

#[derive(Default)]
struct Listing {
    /// When it began and ended.
    span: Option<(Timestamp, Instant)>,
    live: Vec<Declaration>,
    /// The uids of the resources that are being deleted.
    deleted: HashSet<String>,
    /// The same from the previous listing. These deletions precede every request of this one.
    deleted_before: HashSet<String>,
}

impl Declarations {
    /// The resources that declare these names, on any server, after the deletion of the resource `uid` and after the
    /// time `since`.
    pub(super) async fn of(
        &self,
        context: &Context,
        target: &Target,
        (uid, since): (&str, Option<Timestamp>),
    ) -> Result<Vec<Declaration>, Error> {
        let asked = Timestamp::now();
        let mut last = if target.consumer.is_some() { &self.consumers } else { &self.streams }.lock().await;
        let is_current = last.span.is_some_and(|(began, ended)| {
            let is_recent = ended.elapsed() < LISTING_AGE_MAX;
            is_recent && (began > asked || last.deleted_before.contains(uid) && Some(began) > since)
        });
        if !is_current {
            let (began, mut next) = (Timestamp::now(), Listing::default());
            if target.consumer.is_some() {
                next.add::<Consumer>(context).await?;
            } else {
                next.add::<Stream>(context).await?;
                next.add::<KeyValue>(context).await?;
                next.add::<ObjectStore>(context).await?;
            }
            let deleted_before = std::mem::take(&mut last.deleted);
            *last = Listing { span: Some((began, Instant::now())), deleted_before, ..next };
        }
        Ok(last.live.iter().filter(|it| it.target == *target).cloned().collect())
    }
}

impl Listing {
    async fn add<K: Asset>(&mut self, context: &Context) -> Result<(), Error> {
        for scope in scopes(&context.settings) {
            let api = api::<DeserializeGuard<K>>(&context.client, scope.as_deref());
            let mut parameters = ListParams::default().limit(PAGE_SIZE);
            loop {
                let page = match api.list(&parameters).await {
                    // The CRD of this kind is not installed.
                    Err(kube::Error::Api(status)) if status.code == 404 => break,
                    result => result?,
                };
                page.items.iter().filter_map(|it| it.0.as_ref().ok()).for_each(|object| self.record(object));
                parameters.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
                if parameters.continue_token.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }

    fn record<K: Asset>(&mut self, object: &K) {
        if object.meta().deletion_timestamp.is_some() {
            return self.deleted.extend(object.uid());
        }
        let declares = object.options().mode != Mode::Observe;
        let Some(target) = object.target().filter(|_| declares) else { return };
        let ready =
            object.status().and_then(|it| conditions::find(&it.report().conditions, ConditionType::Ready));
        self.live.push(Declaration {
            key: ObjectKey::of(K::KIND, object),
            options: object.options().clone(),
            created: object.creation_timestamp().map(|time| time.0),
            is_ready: ready
                .is_some_and(|it| it.status == "True" && it.observed_generation == object.meta().generation),
            target,
        });
    }
}
