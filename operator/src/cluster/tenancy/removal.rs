//! The deletion of a NatsAccount. Its streams stay on disk, unless its policy is `Delete` and no other resource
//! declares them.

use std::collections::BTreeMap;

use crd::conditions::Reason;
use crd::jetstream::metadata::OWNER;
use crd::jetstream::options::{self, AssetOptions};
use crd::jetstream::{Account, Consumer, KeyValue, ObjectStore, Stream};
use crd::nats_account::{DeletionPolicy, FINALIZER, Key};
use crd::{FIELD_MANAGER, NatsAccount, NatsCluster};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::runtime::events::EventType;
use serde_json::json;

use super::failure::Failure;
use super::listing;
use crate::cluster::inventory;
use crate::cluster::observed::Observed;
use crate::connection::problem::Problem;
use crate::context::Context;
use crate::error::Error;
use crate::events;
use crate::kubernetes::writer::Object;
use crate::nats::system;
use crate::owners::{Holder, Owner};

/// How long a retained account waits for the deletion to begin of a resource that deletes its data through it. An
/// uninstall deletes them together with the account, in any order.
const GRACE: SignedDuration = SignedDuration::from_secs(30);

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
    for account in accounts.iter().filter(|account| account.metadata.deletion_timestamp.is_some()) {
        let has_data = holds_data(observed.cluster, account, accounts);
        match Box::pin(finalize(context, observed, account, has_data)).await {
            Ok(wait) => {
                blocked.extend(wait.map(|text| (Key::of(account), Failure::new(Reason::Deleting, text))))
            }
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

/// Whether the cluster's streams under this account's name are its own, and no successor takes them over.
fn holds_data(cluster: &NatsCluster, account: &NatsAccount, all: &[NatsAccount]) -> bool {
    let name = account.account_name();
    let succeeds = |other: &NatsAccount| {
        other.metadata.deletion_timestamp.is_none()
            && [account.namespace(), cluster.namespace()].contains(&other.namespace())
            && other.account_name() == name
    };
    cluster.jetstream().is_some()
        && account.finalizers().iter().any(|finalizer| finalizer == FINALIZER)
        && account.status.as_ref().is_some_and(|status| status.account_name.is_some())
        && !cluster.spec.auth.accounts.iter().any(|inline| inline.name == name)
        && !all.iter().any(succeeds)
}

/// Whether the account was deleted only a moment ago.
#[must_use]
pub fn is_in_grace(account: &NatsAccount, now: Timestamp) -> bool {
    account.metadata.deletion_timestamp.as_ref().is_some_and(|at| now.duration_since(at.0) < GRACE)
}

/// Lets the account go, or returns what it waits for.
async fn finalize(
    context: &Context,
    observed: &Observed<'_>,
    account: &NatsAccount,
    has_data: bool,
) -> Result<Option<String>, Error> {
    let deletes = account.spec.deletion_policy == DeletionPolicy::Delete;
    if has_data && let Some(user) = Box::pin(awaited(context, account)).await? {
        let remedy =
            if deletes { ": delete it, or set deletionPolicy to Retain to keep the data" } else { "" };
        return Ok(Some(format!("waiting for the deletion of {user}, which uses the account{remedy}")));
    }
    if has_data && deletes {
        context.writer.checkpoint()?;
        if let Err(cause) = Box::pin(purge(context, observed, &account.account_name())).await {
            return Ok(Some(format!(
                "the streams cannot be deleted yet ({cause}); to keep them, set deletionPolicy to Retain"
            )));
        }
    }
    let_go(context, account, has_data && !deletes).await.map(|()| None)
}

/// A resource that a deleted account has to wait for.
pub(super) async fn awaited(context: &Context, account: &NatsAccount) -> Result<Option<String>, Error> {
    if !context.settings.jetstream_kinds {
        return Ok(None);
    }
    let users = [
        first_user::<Stream>(context, account).await?,
        first_user::<KeyValue>(context, account).await?,
        first_user::<ObjectStore>(context, account).await?,
        first_user::<Consumer>(context, account).await?,
        first_user::<Account>(context, account).await?,
    ];
    Ok(users.into_iter().flatten().next())
}

/// Any resource of this kind that uses an account with `Delete`, and otherwise one that is about to delete its data.
async fn first_user<K: Object>(context: &Context, account: &NatsAccount) -> Result<Option<String>, Error> {
    let is_awaited = |object: &K| {
        let Ok(spec) = serde_json::from_value::<AssetOptions>(json!(object)["spec"].take()) else {
            return false;
        };
        let key = |namespace: &str, name: &str| Key {
            namespace: if namespace.is_empty() { Key::of(object).namespace } else { namespace.to_owned() },
            name: name.to_owned(),
        };
        let uses = match (&spec.account_ref, &spec.cluster_ref) {
            (Some(it), _) => it.is_nats_account() && key(&it.namespace, &it.name) == Key::of(account),
            (_, Some(it)) => {
                key(&it.namespace, &it.name) == account.cluster() && it.account == account.account_name()
            }
            (None, None) => false,
        };
        // A resource that is not allowed to use the account must not be able to hold it.
        let is_refused = || {
            json!(object)["status"]["conditions"]
                .as_array()
                .into_iter()
                .flatten()
                .any(|it| it["reason"] == Reason::GrantMissing.as_str())
        };
        // An Account stands for the resources that connect through it.
        let deletes = K::kind(&()) == "Account"
            || spec.deletion(context.settings.default_deletion_policy) == options::DeletionPolicy::Delete;
        let is_going = object.meta().deletion_timestamp.is_some() || is_in_grace(account, Timestamp::now());
        uses && !is_refused()
            && (account.spec.deletion_policy == DeletionPolicy::Delete || deletes && is_going)
    };
    let mut objects = listing::all::<K>(context).await?.into_iter().filter_map(|guard| guard.0.ok());
    Ok(objects.find(is_awaited).map(|object| format!("{} `{}`", K::kind(&()), Key::of(&object))))
}

/// Deletes the account's streams, unless one or its consumer may have a resource. The marks also show those that log in as a user.
async fn purge(context: &Context, observed: &Observed<'_>, account: &str) -> Result<(), Problem> {
    let here = context.cluster_id().await?;
    let mut marked = Vec::new();
    // Only the leader lists a stream's consumers, and a stream without a leader must count too.
    for consumers_of in [None, Some(account)] {
        let streams = inventory::streams(observed, consumers_of).await?;
        for (_, stream) in streams.into_iter().filter(|(own, _)| own == account) {
            let name = format!("stream `{}`", stream.name);
            marked.extend(stream.consumers.into_iter().map(|it| {
                (format!("consumer `{}` of {name}", it.name), it.config.unwrap_or_default().metadata)
            }));
            marked.extend(consumers_of.is_none().then(|| (name, stream.config.unwrap_or_default().metadata)));
        }
    }
    for (name, metadata) in marked {
        let is_free = match Owner::of(here, &metadata) {
            Some(owner) => matches!(owner.find(&context.client).await?, Holder::Gone),
            None => !metadata.contains_key(OWNER),
        };
        if !is_free {
            let text = format!("the resource of {name} may still exist: delete it or that stream");
            return Err(Problem::transient(Reason::OwnedByOther, text));
        }
    }
    let target = observed.access()?.and_then(|access| access.target(observed.informed_server()?));
    let target = target.ok_or_else(|| Problem::transient(Reason::Unreachable, "JetStream is unavailable"))?;
    tracing::info!(cluster = observed.identity.name, account, "deleting the streams of an account");
    Ok(system::administer(&target, &system::purge(account), &json!({})).await?)
}

/// Removes the finalizer. If the account `may_leave_streams`, an event says so.
///
/// # Errors
/// If the API server refuses.
pub async fn let_go(context: &Context, account: &NatsAccount, may_leave_streams: bool) -> Result<(), Error> {
    if context.writer.set_finalizer_of(account, FINALIZER, FIELD_MANAGER, false).await? && may_leave_streams {
        let note = format!(
            "removed account {}; any file streams stay on the servers' volumes for a NatsAccount of that accountName",
            account.account_name()
        );
        events::publish(context, account, &events::event(EventType::Normal, "Retained", "Delete", note))
            .await;
    }
    Ok(())
}
