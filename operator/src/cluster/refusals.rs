//! The writes that Kubernetes refused in one reconcile, as an admission policy or a quota does.
//!
//! A refused object holds up only the steps that need it. The reconcile continues, and then reports all refusals.

use crate::error::{Error, describe};
use crate::kubernetes::writer::{Object, Writer};
use crate::objects::identity::Identity;

/// The most refusals that a message quotes.
const QUOTED_MAX: usize = 3;

/// The kind and the description of each refusal.
#[derive(Default)]
pub struct Refusals(Vec<(String, String)>);

impl Refusals {
    /// Records the refusal of a write to the `K` of this name, and then returns `None`.
    ///
    /// # Errors
    /// If the write failed for another reason.
    pub fn tolerate<K: Object, T>(
        &mut self,
        name: &str,
        result: Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        match result {
            Err(Error::Kube(error)) if is_refusal(&error) => {
                self.add::<K>(format!("Kubernetes refused {} `{name}`: {}", K::kind(&()), describe(&error)));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Records that a `K` was not written.
    pub fn add<K: Object>(&mut self, cause: String) {
        self.0.push((K::kind(&()).into_owned(), cause));
    }

    /// Applies an object, and tolerates a refusal.
    ///
    /// # Errors
    /// If the write fails for another reason.
    pub async fn apply<K: Object>(
        &mut self,
        writer: &Writer,
        namespace: &str,
        object: &K,
    ) -> Result<Option<K>, Error> {
        let name = object.meta().name.as_deref().unwrap_or_default();
        self.tolerate::<K, _>(name, Box::pin(writer.apply(namespace, object)).await)
    }

    /// Deletes an object of the cluster, and tolerates a refusal.
    ///
    /// # Errors
    /// If the deletion fails for another reason.
    pub async fn delete<K: Object>(
        &mut self,
        writer: &Writer,
        identity: &Identity,
        name: &str,
    ) -> Result<(), Error> {
        self.tolerate::<K, _>(name, writer.delete::<K>(identity, name).await).map(drop)
    }

    /// Whether an object of this kind was refused.
    #[must_use]
    pub fn has<K: Object>(&self) -> bool {
        self.0.iter().any(|(kind, _)| *kind == K::kind(&()))
    }

    /// The message for the conditions; `None` if nothing was refused.
    #[must_use]
    pub fn message(&self) -> Option<String> {
        let quoted: Vec<_> = self.0.iter().take(QUOTED_MAX).map(|(_, text)| text.as_str()).collect();
        (!quoted.is_empty()).then(|| quoted.join("; "))
    }
}

/// Webhooks deny with 400 or 403, quotas and RBAC with 403, and policies with 422. A webhook that is down causes 500.
fn is_refusal(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if matches!(status.code, 400 | 403 | 422 | 500))
}
