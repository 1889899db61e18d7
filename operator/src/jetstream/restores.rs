//! Keeps a resource from creating a stream that an unfinished NatsRestore is about to bring back, or that a
//! bootstrap left in the bucket.

use crd::NatsRestore;
use crd::annotation::ACKNOWLEDGE_DATA_LOSS;
use crd::conditions::{self, ConditionType, Reason};
use crd::nats_restore::OmittedStream;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::SignedDuration;
use kube::api::ListParams;
use kube::core::DeserializeGuard;
use kube::{Api, Client, ResourceExt};

use crate::connection::problem::Problem;
use crate::connection::resolver::BackedUp;

/// How long after a bootstrap a new resource counts as part of the recovery, if not all omitted streams are known.
const RECOVERY_PERIOD: SignedDuration = SignedDuration::from_hours(1);

/// Whether a resource with these conditions has seen its stream since the bootstrap. One that has outlived its cluster
/// has had `Healthy` unknown since before.
pub(super) fn was_seen_since_bootstrap(all: &[Condition], place: &BackedUp) -> bool {
    let done = place.bootstrap.as_ref().and_then(|progress| progress.updated_at.as_ref());
    conditions::reason(all, ConditionType::Stalled) != Some(Reason::NotRestored)
        && conditions::find(all, ConditionType::Healthy)
            .is_some_and(|it| Some(&it.last_transition_time) >= done)
}

/// Fails if the bootstrap left this missing stream out, unless the user has accepted that on its resource.
pub(super) fn check_not_omitted(
    object: &impl ResourceExt,
    place: &BackedUp,
    stream: &str,
) -> Result<(), Problem> {
    let Some(progress) = &place.bootstrap else { return Ok(()) };
    let is_own = |it: &&OmittedStream| {
        it.name == stream && place.account.as_ref().is_none_or(|own| *own == it.account)
    };
    let times = object.creation_timestamp().zip(progress.updated_at.as_ref());
    let is_in_recovery =
        times.is_some_and(|(created, done)| created.0.duration_since(done.0) < RECOVERY_PERIOD);
    let (source, cause) = match progress.omitted.iter().find(is_own) {
        Some(OmittedStream { account, source_cluster_id: source, time, .. }) => (
            source,
            format!(
                "the bootstrap left it out although it has a backup: create a NatsRestore with sourceClusterId: \
             \"{source}\", time: \"{time}\" and streams: [{{account: \"{account}\", name: \"{stream}\"}}]"
            ),
        ),
        None if progress.omitted_more && is_in_recovery => (
            &progress.source_cluster_id,
            "the bootstrap may have left it out: look for it with `myelin backup list`, and \
             create a NatsRestore"
                .to_owned(),
        ),
        None => return Ok(()),
    };
    // The value names the backup, so an annotation that stays in git does not cover the next loss.
    if object.annotations().get(ACKNOWLEDGE_DATA_LOSS) == Some(source) {
        return Ok(());
    }
    let message = format!(
        "stream `{stream}` is not created, because {cause}. To start empty instead, annotate this resource with \
         {ACKNOWLEDGE_DATA_LOSS}={source}"
    );
    Err(Problem::stalled(Reason::NotRestored, message))
}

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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::api::core::v1::ConfigMap;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn an_incomplete_list_holds_back_every_stream_of_the_recovery() {
        let is_held = |account: &str, more: bool, created: &str| {
            let metadata = json!({ "creationTimestamp": format!("2026-01-01T{created}:00Z") });
            let object: ConfigMap = from_value(json!({ "metadata": metadata })).unwrap();
            let omitted = json!([{ "account": "A", "name": "s", "sourceClusterId": "1", "time": "t" }]);
            let progress =
                json!({ "omitted": omitted, "omittedMore": more, "updatedAt": "2026-01-01T10:00:00Z" });
            let place = BackedUp {
                cluster: crd::nats_account::Key::of(&object),
                account: Some(account.to_owned()),
                bootstrap: Some(Arc::new(from_value(progress).unwrap())),
            };
            check_not_omitted(&object, &place, "s").is_err()
        };
        assert!(is_held("A", false, "23:00") && !is_held("B", false, "09:00"));
        assert!(is_held("B", true, "09:00") && is_held("B", true, "10:59") && !is_held("B", true, "11:00"));
    }
}
