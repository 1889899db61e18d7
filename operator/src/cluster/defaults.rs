//! Keeps the less safe defaults of earlier operators for the objects that they configured. Pure.
//!
//! An earlier operator wrote no `SafeDefaults` condition, which is how its objects are recognized. The condition is
//! false for as long as the spec relies on such a default. Once it is true, the object never goes back.

use crd::conditions::{self, ConditionType, Finding, Reason, finding};
use crd::nats_account::NatsAccountSpec;
use crd::nats_cluster::auth::Permissions;
use crd::nats_user::NatsUserSpec;
use crd::{NatsAccount, NatsCluster, NatsClusterSpec, NatsUser};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// The most defaults that a message names.
const NAMED_MAX: usize = 10;

/// A spec whose meaning depends on the version of the operator that first configured it.
pub trait Spec: Clone {
    /// Spells out the earlier defaults where they differ from the current ones. Returns the risk and the remedy of each.
    fn pin_legacy_defaults(&mut self, cluster: &NatsClusterSpec) -> Vec<String>;
}

/// The defaults that apply to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defaults {
    /// Those of this operator.
    Current,
    /// Those of the operators before the `SafeDefaults` condition.
    Legacy,
}

impl Defaults {
    /// The defaults of a cluster and its inline users.
    #[must_use]
    pub fn of_cluster(cluster: &NatsCluster) -> Self {
        cluster.status.as_ref().map_or(Self::Current, |it| Self::of(&it.conditions, it.config.is_some()))
    }

    /// The defaults of an account.
    #[must_use]
    pub fn of_account(account: &NatsAccount) -> Self {
        account
            .status
            .as_ref()
            .map_or(Self::Current, |it| Self::of(&it.conditions, it.accepted_spec.is_some()))
    }

    /// The defaults of a user. It keeps its credentials while it is not configured, as when a grant is missing.
    #[must_use]
    pub fn of_user(user: &NatsUser) -> Self {
        user.status.as_ref().map_or(Self::Current, |it| {
            Self::of(&it.conditions, it.accepted_spec.is_some() || it.credentials.current.is_some())
        })
    }

    fn of(conditions: &[Condition], was_configured: bool) -> Self {
        match conditions::reason(conditions, ConditionType::SafeDefaults) {
            Some(Reason::LegacyDefaults) => Self::Legacy,
            None if was_configured => Self::Legacy,
            _ => Self::Current,
        }
    }

    /// The spec to render.
    #[must_use]
    pub fn resolve<S: Spec>(self, spec: &S, cluster: &NatsClusterSpec) -> S {
        let mut spec = spec.clone();
        if self == Self::Legacy {
            spec.pin_legacy_defaults(cluster);
        }
        spec
    }

    /// The `SafeDefaults` condition. A legacy object stays one until a spec without those defaults `is_applied`, so that
    /// reverting a failed change is safe.
    #[must_use]
    pub fn condition<S: Spec>(self, spec: &S, cluster: &NatsClusterSpec, is_applied: bool) -> Finding {
        let risks = if self == Self::Legacy { spec.clone().pin_legacy_defaults(cluster) } else { Vec::new() };
        let legacy = |message| finding(ConditionType::SafeDefaults, false, Reason::LegacyDefaults, message);
        if !risks.is_empty() {
            let named = risks[..risks.len().min(NAMED_MAX)].join(". ");
            return legacy(format!("the defaults of an earlier operator are kept. {named}"));
        }
        if self == Self::Legacy && !is_applied {
            let message = "the defaults of an earlier operator are kept until the spec is applied";
            return Finding { status: conditions::Status::Unknown, ..legacy(message.to_owned()) };
        }
        finding(ConditionType::SafeDefaults, true, Reason::CurrentDefaults, "the current defaults apply")
    }
}

impl Spec for NatsClusterSpec {
    fn pin_legacy_defaults(&mut self, _: &Self) -> Vec<String> {
        let mut risks = Vec::new();
        if self.routes.needs_default_password() {
            self.routes.generate_password = Some(false);
            risks.push(
                "Routes have no password and do not use the built-in CA, so other servers may be able to join: set \
                 routes.generatePassword to true, or to false to accept that"
                    .to_owned(),
            );
        }
        let accounts = self.auth.accounts.iter_mut().flat_map(|account| &mut account.users);
        for user in accounts.chain(&mut self.auth.system_users) {
            risks.extend(pin_allow_lists(
                &mut user.permissions,
                &format!("the permissions of `{}`", user.name),
            ));
        }
        risks
    }
}

impl Spec for NatsAccountSpec {
    fn pin_legacy_defaults(&mut self, _: &NatsClusterSpec) -> Vec<String> {
        Vec::from_iter(pin_allow_lists(&mut self.default_permissions, "defaultPermissions"))
    }
}

impl Spec for NatsUserSpec {
    /// The spec cannot say "every listener", so `tenancy::blocks::user` keeps that default.
    fn pin_legacy_defaults(&mut self, cluster: &NatsClusterSpec) -> Vec<String> {
        let leafnode = (self.connection_types.is_empty() && cluster.may_accept_leafnodes()).then(|| {
            "The user may log in as a leafnode, where its permissions do not cover acks and MQTT subjects: set \
             connectionTypes"
                .to_owned()
        });
        pin_allow_lists(&mut self.permissions, "permissions").into_iter().chain(leafnode).collect()
    }
}

fn pin_allow_lists(permissions: &mut Option<Permissions>, place: &str) -> Option<String> {
    permissions.as_mut()?.remove_empty_allow_lists().then(|| {
        format!("An empty allow list in {place} allows everything: remove it, and to allow nothing deny `>`")
    })
}
