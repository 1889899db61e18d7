//! The deletion of a NatsAccount. It never deletes a stream.

use std::collections::{BTreeMap, BTreeSet};

use crd::conditions::Reason;
use crd::nats_account::{DeletionPolicy, FINALIZER, Key};
use crd::{FIELD_MANAGER, NatsAccount};
use kube::ResourceExt;
use kube::runtime::events::EventType;

use super::failure::Failure;
use crate::cluster::observed::Observed;
use crate::context::Context;
use crate::error::Error;
use crate::events;
use crate::kubernetes::renames;
use crate::nats::system;

/// Streams that a message names.
const NAMED_MAX: usize = 5;

/// Stream names by account.
type Streams = BTreeMap<String, BTreeSet<String>>;

/// Takes the deleted accounts that may go out of `accounts`. Returns why each of the others must stay.
///
/// # Errors
/// If a test stopped the operator.
pub async fn release(
    context: &Context,
    observed: &Observed<'_>,
    accounts: &mut Vec<NatsAccount>,
) -> Result<BTreeMap<Key, Failure>, Error> {
    let mut blocked = BTreeMap::new();
    let mut listed = None;
    for account in accounts.iter().filter(|account| account.metadata.deletion_timestamp.is_some()) {
        let is_held = account.finalizers().iter().any(|finalizer| finalizer == FINALIZER);
        // An account that was never configured has no streams of its own.
        let name = account.status.as_ref().and_then(|status| status.account_name.as_ref());
        let kept_until =
            renames::successor_deadline(&context.settings, account).filter(|until| observed.now < *until);
        let is_protected = account.spec.deletion_policy == DeletionPolicy::Protect;
        let mut leaves_nothing = accounts.iter().any(|other| succeeds(other, account));
        let at_stake = name.filter(|_| is_held && !leaves_nothing && observed.cluster.jetstream().is_some());
        // Retained streams would survive the gap of a rename only if they are on disk.
        if let Some(until) = kept_until.filter(|_| at_stake.is_some() && !is_protected) {
            let message =
                format!("the account is kept until {until:.0}, in case a renamed NatsAccount takes it over");
            blocked.insert(Key::of(account), Failure::new(Reason::Deleting, message));
            continue;
        }
        if let Some(name) = at_stake.filter(|_| is_protected) {
            if listed.is_none() {
                listed = Some(streams(observed).await);
            }
            if let Some(failure) = obstacle(listed.as_ref().and_then(Option::as_ref), name) {
                blocked.insert(Key::of(account), failure);
                continue;
            }
            leaves_nothing = true;
        }
        match let_go(context, account, leaves_nothing).await {
            Ok(()) => {}
            Err(error @ Error::Stopped(_)) => return Err(error),
            // An admission policy may refuse this one object, which must not stop the cluster.
            Err(error) => _ = blocked.insert(Key::of(account), error.into()),
        }
    }
    accounts.retain(|account| {
        account.metadata.deletion_timestamp.is_none() || blocked.contains_key(&Key::of(account))
    });
    Ok(blocked)
}

/// Whether `other` takes over the account of `deleted` with its streams, as after a rename.
fn succeeds(other: &NatsAccount, deleted: &NatsAccount) -> bool {
    other.metadata.deletion_timestamp.is_none()
        && other.namespace() == deleted.namespace()
        && other.account_name() == deleted.account_name()
}

/// Removes the finalizer. Unless the account is empty or has a successor, an event says that its streams remain.
///
/// # Errors
/// If the API server refuses.
pub async fn let_go(context: &Context, account: &NatsAccount, leaves_nothing: bool) -> Result<(), Error> {
    if context.writer.set_finalizer_of(account, FINALIZER, FIELD_MANAGER, false).await? && !leaves_nothing {
        let note =
            format!("removed account {}; any streams stay on the servers' volumes", account.account_name());
        events::publish(context, account, &events::event(EventType::Warning, "Retained", "Delete", note))
            .await;
    }
    Ok(())
}

/// The streams on all servers; `None` unless every server answered.
async fn streams(observed: &Observed<'_>) -> Option<Streams> {
    let access = observed.access().ok()??;
    let mut streams = Streams::new();
    for ordinal in 0..observed.live.size().max(1) {
        let server =
            observed.live.servers.iter().find(|server| server.ordinal == ordinal && server.is_ready())?;
        let names = system::stream_names(&access.target(server)?).await;
        let names =
            names.inspect_err(|error| tracing::warn!(pod = server.pod, %error, "cannot list streams"));
        for (account, stream) in names.ok()? {
            streams.entry(account).or_default().insert(stream);
        }
    }
    Some(streams)
}

fn obstacle(streams: Option<&Streams>, account: &str) -> Option<Failure> {
    let cause = match streams {
        None => "not every server can be asked for the account's streams: wait for the cluster".to_owned(),
        Some(streams) => {
            let names = streams.get(account)?;
            let shown: Vec<&str> = names.iter().take(NAMED_MAX).map(String::as_str).collect();
            format!("the account has {} stream(s), including {}: delete them", names.len(), shown.join(", "))
        }
    };
    let message =
        format!("deletion is blocked because {cause}, or set deletionPolicy to Retain to leave them on disk");
    Some(Failure::new(Reason::Protected, message))
}
