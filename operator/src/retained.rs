//! Reports retained data: the streams and consumers whose owner mark names a resource that is gone.
//!
//! A stream's resource reports its consumers. An Account or NatsCluster reports its streams, and the consumers that hold
//! or block messages in a stream that never had a resource.

use std::collections::BTreeMap;

use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::stream::{Retention, StreamConfig, StreamState};
use crd::jetstream::metadata::OWNER;
use crd::jetstream::status::{RETAINED_MAX, Retained};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};

use crate::connection::problem::Problem;
use crate::context::Context;
use crate::events;
use crate::owners::{Holder, Owner};
use crate::status_value::{count, subjects_column};

/// The most owners that one survey looks up at the API server.
const LOOKUPS_MAX: usize = 1000;

/// A stream or consumer as it would be reported, with its metadata. Without that, it is retained whatever its owner.
pub type Candidate = (Retained, Option<BTreeMap<String, String>>);

/// The entry for a stream.
#[must_use]
pub fn stream(account: &str, config: &StreamConfig, state: &StreamState) -> Retained {
    let mut effect = format!(
        "holds {} messages, {} bytes and {} consumers",
        state.messages, state.bytes, state.consumer_count
    );
    if !config.subjects.is_empty() {
        effect +=
            &format!(", and keeps other streams from the subjects {}", subjects_column(&config.subjects));
    }
    entry(account, (&config.name, ""), state.messages, effect)
}

/// The entry for a stream whose account is gone, so that no user can reach it.
#[must_use]
pub fn of_removed_account(stream: Retained) -> Retained {
    let effect = "stays on disk until its account returns, or a system user purges all of its streams";
    let subject = quoted(&format!("$JS.API.ACCOUNT.PURGE.{}", stream.account));
    Retained { effect: effect.to_owned(), command: format!("nats request {subject} ''"), ..stream }
}

/// Whether a stream has consumers that could hold or block messages, and no resource to report on them.
#[must_use]
pub fn has_unwatched_consumers(config: &StreamConfig, state: &StreamState) -> bool {
    state.consumer_count > 0 && config.retention != Retention::Limits && !config.metadata.contains_key(OWNER)
}

/// The candidate for a consumer.
#[must_use]
pub fn consumer(account: &str, of: &StreamConfig, info: ConsumerInfo) -> Candidate {
    let messages = info.num_pending.saturating_add_signed(info.num_ack_pending);
    let effect = match of.retention {
        Retention::Limits => "keeps its position",
        Retention::Interest => "keeps every message that it has not acknowledged in the stream",
        Retention::WorkQueue => "keeps other consumers from its jobs",
    };
    let entry = entry(account, (&of.name, &info.name), messages, effect.to_owned());
    (entry, Some(info.config.unwrap_or_default().metadata))
}

fn entry(account: &str, (stream, consumer): (&str, &str), messages: u64, effect: String) -> Retained {
    let command = command(stream, consumer);
    let [account, stream, consumer] = [account, stream, consumer].map(str::to_owned);
    Retained { account, stream, consumer, messages: count(messages), effect, command }
}

/// A client chooses the names, and a person pastes the command into a shell.
fn quoted(name: &str) -> String {
    match name.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it)) {
        true => name.to_owned(),
        false => format!("'{}'", name.replace('\'', r"'\''")),
    }
}

/// The command that removes a consumer, or its stream if `consumer` is empty.
#[must_use]
pub fn command(stream: &str, consumer: &str) -> String {
    match consumer {
        "" => format!("nats stream rm {}", quoted(stream)),
        name => format!("nats consumer rm {} {}", quoted(stream), quoted(name)),
    }
}

/// An entry as a message.
#[must_use]
pub fn describe(it: &Retained) -> String {
    let parts = [("consumer", &it.consumer), ("stream", &it.stream), ("account", &it.account)];
    let named =
        parts.iter().filter(|(_, name)| !name.is_empty()).map(|(kind, name)| format!("{kind} `{name}`"));
    let name = Vec::from_iter(named).join(" of ");
    format!("{name} has no resource, and {}: declare it again, or run `{}`", it.effect, it.command)
}

/// The retained ones among the `total` streams or consumers that `candidates` lists. Sets the metrics of `reporter`, and
/// publishes an event for those that were not `known`. `None` if no survey is due, or it has failed.
pub async fn survey(
    context: &Context,
    reporter: &impl Resource<DynamicType = ()>,
    (known, total): (&[Retained], i64),
    candidates: impl Future<Output = Result<Vec<Candidate>, Problem>>,
) -> Option<Vec<Retained>> {
    let (settings, owners, uid) = (&context.settings, &context.owners, reporter.uid()?);
    if !settings.jetstream_kinds || !owners.begin_survey(&uid, total, !known.is_empty()) {
        return None;
    }
    let result = async { without_owner(context, candidates.await?).await }.await;
    // A user that may not list is not asked again at once.
    if result.as_ref().is_err_and(|problem| problem.stalled_reason().is_none()) {
        owners.repeat_survey(&uid);
    }
    let found =
        result.inspect_err(|problem| tracing::info!(%problem, "cannot look for retained data")).ok()?;
    let shown = &found[..found.len().min(RETAINED_MAX)];
    if !shown.is_empty() || !known.is_empty() {
        let reference = reporter.object_ref(&());
        let labels = [reference.kind, reference.namespace, reference.name].map(Option::unwrap_or_default);
        context.metrics.set_retained(labels.each_ref().map(String::as_str), &found);
    }
    let is_new = |it: &&Retained| known.iter().all(|old| old.names() != it.names());
    for it in shown.iter().filter(is_new) {
        // The action keeps the events about different names from being merged.
        let action = format!("Report{:.8}", crate::digest::hash(&[&it.account, &it.stream, &it.consumer]));
        let event = events::event(EventType::Normal, "Retained", action, describe(it));
        events::publish(context, reporter, &event).await;
    }
    Some(found)
}

/// The candidates whose owner is gone, by name. Only the API server's answer counts, because a watch may be behind.
async fn without_owner(context: &Context, mut candidates: Vec<Candidate>) -> Result<Vec<Retained>, Problem> {
    candidates.sort_by(|one, other| one.0.names().cmp(&other.0.names()));
    candidates.dedup_by(|one, other| one.0.names() == other.0.names());
    let (here, mut found, mut lookups) = (context.cluster_id().await?, Vec::new(), 0..LOOKUPS_MAX);
    for (it, metadata) in candidates {
        let is_gone = match metadata.as_ref().map(|metadata| Owner::of(here, metadata)) {
            None => true,
            Some(Some(owner)) if !context.owners.contains(owner.uid) && lookups.next().is_some() => {
                matches!(owner.find(&context.client).await?, Holder::Gone)
            }
            Some(_) => false,
        };
        found.extend(is_gone.then_some(it));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_quotes_names_that_a_shell_would_interpret() {
        assert_eq!(command("KV_a-b", ""), "nats stream rm KV_a-b");
        assert_eq!(command("$s", "a'b"), r"nats consumer rm '$s' 'a'\''b'");
    }
}
