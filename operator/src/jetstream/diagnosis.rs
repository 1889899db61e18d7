//! Finds the cause and the remedy where a server's answer names neither: for a refused stream, and for a consumer whose
//! settings are accepted but have no effect. A lookup that fails leaves the answer as it is.

use api::jetstream::account::AccountStats;
use api::jetstream::consumer::{AckPolicy, ConsumerConfig};
use api::jetstream::stream::{PersistMode, Storage, StreamConfig};
use crd::NatsCluster;
use crd::conditions::Reason;
use kube::Api;

use super::asset::{Asset, Found};
use super::resource::Reconciler;
use crate::connection::jetstream::Js;
use crate::connection::problem::Problem;

/// The most subjects of a refused stream that are looked up.
const SUBJECTS_MAX: usize = 16;

/// Explains why the server has refused to give a stream the `wanted` configuration instead of the `present` one.
pub(super) async fn explain_refusal<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    js: &Js<'_>,
    (wanted, present): (&StreamConfig, Option<&StreamConfig>),
    problem: Problem,
) -> Problem {
    let reason = problem.reason();
    if !matches!(reason, Reason::LimitsExceeded | Reason::Refused | Reason::NatsError) {
        return problem;
    }
    if let Some(servers) = count_servers(reconciler).await.filter(|servers| *servers < wanted.num_replicas) {
        let text = format!(
            "replicas is {}, but the NatsCluster has only {servers}: lower replicas, or add servers; {problem}",
            wanted.num_replicas
        );
        return Problem::stalled(Reason::Refused, text);
    }
    let cause = match reason {
        Reason::LimitsExceeded => {
            js.account().await.ok().and_then(|own| exceeded_quota(wanted, present, &own))
        }
        Reason::Refused => taken_subject(js, wanted).await.map(|cause| format!("{cause}; {problem}")),
        _ => None,
    };
    cause.map_or(problem, |cause| Problem::stalled(reason, cause))
}

/// `None` unless the resource uses a NatsCluster that cannot place streams in other clusters.
async fn count_servers<K: Asset>(reconciler: &Reconciler<'_, K>) -> Option<i64> {
    let dependency = reconciler.state.index.cluster_of(&reconciler.key)?;
    let (namespace, name) = dependency.as_cluster()?;
    let clusters = Api::<NatsCluster>::namespaced(reconciler.state.context.client.clone(), namespace);
    let spec = clusters.get(name).await.ok()?.spec;
    (spec.gateway.is_none() && spec.leafnodes.is_none()).then_some(spec.replicas.into())
}

/// An account's limit covers all replicas, unless it has tiers.
fn exceeded_quota(
    wanted: &StreamConfig,
    present: Option<&StreamConfig>,
    account: &AccountStats,
) -> Option<String> {
    let (field, limit, reserved) = match wanted.storage {
        Storage::File => ("maxFile", account.limits.max_storage, account.reserved_storage),
        Storage::Memory => ("maxMemory", account.limits.max_memory, account.reserved_memory),
    };
    let size = |own: &StreamConfig| own.max_bytes.max(0).saturating_mul(own.num_replicas.max(1));
    let (needed, replicas) = (size(wanted), wanted.num_replicas.max(1));
    let others = 0_i64.saturating_add_unsigned(reserved).saturating_sub(present.map_or(0, size)).max(0);
    (limit > 0 && needed.saturating_add(others) > limit).then(|| {
        format!(
            "maxBytes times {replicas} replicas is {needed} bytes, but the account may store {limit}, of which other streams \
             have reserved {others}: lower maxBytes, or raise the account's {field}"
        )
    })
}

async fn taken_subject(js: &Js<'_>, wanted: &StreamConfig) -> Option<String> {
    for subject in wanted.subjects.iter().take(SUBJECTS_MAX) {
        let names = js.streams_of_subject(subject).await.ok()?;
        if let Some(other) = names.iter().find(|name| **name != wanted.name) {
            return Some(format!(
                "subject `{subject}` overlaps with stream `{other:.255}`: change the subjects of one of the two; \
                 if that stream has no resource, use `nats stream edit`, or delete it with `nats stream rm`"
            ));
        }
    }
    None
}

/// Reports a stream that has one copy although its spec does not ask for that, as after its cluster has grown.
pub(super) async fn find_single_copy<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    present: &StreamConfig,
) -> Option<String> {
    let may_grow = present.placement.is_none() && present.persist_mode != PersistMode::Async;
    if present.num_replicas > 1 || reconciler.object.has_replicas() || !may_grow {
        return None;
    }
    let (connection, _) =
        reconciler.state.resolve(&reconciler.key.namespace, reconciler.object.options()).await;
    (connection.ok()?.options.addresses.len() > 1).then(|| {
        "it has one copy, although its cluster has several servers: set replicas to 3, or to 1 to accept that".to_owned()
    })
}

/// A likely mistake in a consumer that its server has accepted.
pub(super) async fn find_mistake(
    js: &Js<'_>,
    consumer: &ConsumerConfig,
    stream: &StreamConfig,
    found: Option<&Found>,
) -> Option<String> {
    if let Some(mistake) = find_own_mistake(consumer, stream) {
        return Some(mistake);
    }
    // An import may lead to another account's stream, which only a stored letter shows.
    let has_stored = matches!(found, Some(Found::Consumer(info)) if info.health.as_ref().is_some_and(|own| own.dead_lettered.count > 0));
    let subject = Some(&consumer.dead_letter_subject).filter(|own| !own.is_empty() && !has_stored)?;
    js.streams_of_subject(subject).await.ok()?.is_empty().then(|| {
        format!("no stream of the account stores deadLetterSubject `{subject}`: create one, unless the account imports that subject")
    })
}

fn find_own_mistake(consumer: &ConsumerConfig, stream: &StreamConfig) -> Option<String> {
    // Otherwise its messages may have any subject.
    let is_known = stream.mirror.is_none() && stream.sources.is_empty() && stream.subject_transform.is_none();
    let is_outside = |filter: &&String| {
        !stream.subjects.iter().any(|own| subject::overlaps(own.as_bytes(), filter.as_bytes()))
    };
    if let Some(filter) = consumer.filters().iter().find(is_outside).filter(|_| is_known) {
        return Some(format!(
            "the filter `{filter}` matches no subject of stream `{}`, so it gets no new messages: correct one of the two",
            stream.name
        ));
    }
    (consumer.ack_policy == AckPolicy::None && consumer.max_deliver > 1)
        .then(|| "maxDeliver has no effect, because ackPolicy is none: set ackPolicy to explicit".to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn stream(fields: Value) -> StreamConfig {
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_quota_is_named_only_if_all_replicas_and_the_other_streams_exceed_it() {
        let sized = |bytes: i64| stream(json!({ "max_bytes": bytes, "num_replicas": 3 }));
        let exceeds = |limit, reserved_storage, present: Option<&StreamConfig>| {
            let mut account = AccountStats { reserved_storage, ..AccountStats::default() };
            account.limits.max_storage = limit;
            exceeded_quota(&sized(100), present, &account).is_some()
        };
        assert!(exceeds(299, 0, None) && exceeds(300, 1, None));
        assert!(!exceeds(300, 0, None) && !exceeds(-1, 0, None) && !exceeds(300, 150, Some(&sized(50))));
    }

    #[test]
    fn a_filter_is_a_mistake_only_where_the_subjects_of_all_messages_are_known() {
        let is_mistake = |filter: &str, fields| {
            let consumer = ConsumerConfig { filter_subject: filter.to_owned(), ..ConsumerConfig::default() };
            find_own_mistake(&consumer, &stream(fields)).is_some()
        };
        assert!(is_mistake("b.1", json!({ "subjects": ["a.*"] })));
        assert!(
            !is_mistake("*.1", json!({ "subjects": ["a.*"] }))
                && !is_mistake("", json!({ "subjects": ["a"] }))
        );
        for fields in [
            json!({ "mirror": { "name": "m" } }),
            json!({ "subjects": ["a"], "sources": [{ "name": "m" }] }),
            json!({ "subjects": ["a"], "subject_transform": { "src": "a", "dest": "b" } }),
        ] {
            assert!(!is_mistake("b", fields));
        }
    }
}
