//! Keeps a resource from creating a stream that an unfinished NatsRestore is about to bring back.

use crd::NatsRestore;
use crd::conditions::Reason;
use kube::api::ListParams;
use kube::core::DeserializeGuard;
use kube::{Api, Client, ResourceExt};

use crate::connection::problem::Problem;
use crate::connection::resolver::BackedUp;

/// Fails while a restore wants this missing stream. It asks the API server, because a cache could miss a restore that
/// was created just before the stream was deleted.
pub(super) async fn check_unwanted(client: &Client, place: &BackedUp, stream: &str) -> Result<(), Problem> {
    let api: Api<DeserializeGuard<NatsRestore>> = Api::namespaced(client.clone(), &place.cluster.namespace);
    let restores = match api.list(&ListParams::default()).await {
        Ok(list) => list.items,
        // Without the CRD or the right to read it, this operator runs no restores.
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    let wants = |it: &&NatsRestore| {
        it.spec.cluster_ref.name == place.cluster.name && it.wants(place.account.as_deref(), stream)
    };
    match restores.iter().filter_map(|it| it.0.as_ref().ok()).find(wants) {
        Some(restore) => Err(Problem::transient(
            Reason::Restoring,
            format!(
                "stream `{stream}` is not created while NatsRestore `{}` is unfinished",
                restore.name_any()
            ),
        )),
        None => Ok(()),
    }
}
