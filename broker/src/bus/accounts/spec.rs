//! The definition of one account, from the configuration or from a JWT.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use config::options::{
    Account as AccountOptions, Export, GLOBAL_ACCOUNT, Import, ImportKind, JetStreamAccountLimits, Mapping,
    MessageTrace, Options, Stamp,
};
use jetstream::limits::{AccountLimits, TierLimits};
use jwt::{AccountClaims, ActivationClaims};
use routing::account::{Limits, Mappings, Names, Stamps};
use subject::Patterns;

use super::Changes;
use crate::bus::{Account, message_trace};

/// The JWT of a resolved account. Its imports and exports have the same positions as those of the spec, where the
/// implicit exports of a system account follow them.
#[derive(Debug)]
pub struct AccountJwt {
    /// The encoded token.
    pub token: Box<str>,
    /// Its claims.
    pub claims: Arc<AccountClaims>,
    /// When this server read the token, in Unix nanoseconds.
    pub loaded: i64,
    /// The operator has `strict_signing_key_usage`. The resolver sets this whenever it installs the spec.
    pub has_strict_operator: AtomicBool,
    /// The activation token of each import.
    pub(super) activations: Box<[Option<Box<ActivationClaims>>]>,
}

impl AccountJwt {
    /// The next time after `now` at which the account or one of its activation tokens starts or expires.
    pub fn next_deadline(&self, now: i64) -> Option<i64> {
        let activations = self.activations.iter().flatten().map(|token| (token.not_before, token.expires));
        let periods = activations.chain([(self.claims.not_before, self.claims.expires)]);
        periods.flat_map(|(start, end)| [start, end.saturating_add(1)]).filter(|time| *time > now).min()
    }
}

/// Everything that defines an account, except its users.
#[derive(Debug, Default)]
pub struct AccountSpec {
    /// Limits of connections.
    pub limits: Limits,
    /// JetStream limits, or `None` if the account has no JetStream.
    pub jetstream: Option<AccountLimits>,
    /// The account has no JetStream because the server cannot provide its limits.
    pub is_jetstream_refused: bool,
    /// Exports.
    pub exports: Box<[Export]>,
    /// Imports.
    pub imports: Box<[Import]>,
    /// Subject mappings. Their transforms are valid.
    pub mappings: Box<[Mapping]>,
    /// The destination of `traceparent` traces.
    pub trace: Option<MessageTrace>,
    /// The subjects whose messages name their publisher.
    pub stamp: Option<Stamp>,
    /// The JWT of a resolved account.
    pub jwt: Option<Box<AccountJwt>>,
    /// The subjects of `exports`, for searching.
    pub(super) export_subjects: Option<Box<Patterns>>,
}

impl AccountSpec {
    fn configured(account: &AccountOptions) -> Self {
        Self {
            limits: Limits {
                connections_max: account.limits.max_connections,
                leafnodes_max: account.limits.max_leafnodes,
                subscriptions_max: account.limits.max_subscriptions,
                payload_max: account.limits.max_payload.map(|max| max as usize),
            },
            jetstream: account.jetstream.as_ref().map(|limits| AccountLimits::Flat(tier(limits))),
            imports: account.imports.as_slice().into(),
            mappings: account.mappings.as_slice().into(),
            trace: account.trace.clone(),
            stamp: account.stamp.clone(),
            ..Self::with_exports(account.exports.as_slice().into())
        }
    }

    pub(super) fn with_exports(exports: Box<[Export]>) -> Self {
        let subjects = || Box::new(exports.iter().map(|export| &export.subject).collect());
        Self { export_subjects: (!exports.is_empty()).then(subjects), exports, ..Self::default() }
    }

    /// Whether the account is within its period of validity. A configured account always is.
    pub fn is_valid(&self, now: i64) -> bool {
        self.jwt.as_ref().is_none_or(|jwt| jwt.claims.validate_time(now).is_ok())
    }

    /// Whether the account imports the JetStream API from another account, which then answers.
    pub fn imports_jetstream_api(&self) -> bool {
        let mut services = self.imports.iter().filter(|import| import.kind != ImportKind::Stream);
        services.any(|import| subject::overlaps(import.local.as_bytes(), b"$JS.API.>"))
    }

    /// The local subject of an imported JetStream API under the domain's prefix, unless the account's own JetStream or
    /// another import serves that.
    pub(super) fn in_domain(&self, import: &Import, domain: &str) -> Option<String> {
        let path = import.local.strip_prefix("$JS.API.").filter(|_| self.jetstream.is_none())?;
        let alias = format!("$JS.{domain}.API.{path}");
        let pattern = |local: &str| subject::transform::pattern(local.as_bytes());
        let is_served =
            self.imports.iter().any(|own| subject::overlaps(&pattern(&own.local), &pattern(&alias)));
        (!is_served).then_some(alias)
    }

    /// Activates everything that does not depend on other accounts. The account's own mappings precede `added`.
    pub(super) fn apply(&self, account: &Account, cluster: Option<&str>, added: &[Mapping]) {
        account.set_limits(self.limits);
        account.set_name_tag(self.jwt.as_ref().map_or("", |jwt| &jwt.claims.name));
        account.trace.set(self.trace.as_ref().map(message_trace::lower));
        account.set_stamps(self.stamp.as_ref().map(stamps));
        let mappings =
            Mappings::new(self.mappings.iter().chain(added).map(|mapping| destinations(mapping, cluster)));
        assert!(mappings.is_ok(), "{mappings:?} in an account that was accepted");
        account.set_mappings(mappings.unwrap_or_default());
    }
}

/// The specs of the configured accounts, and of the global and the system account.
pub(super) fn from_options(options: &Options, system: Option<&str>) -> Changes {
    // The global account has JetStream only if it is the only account for clients.
    let is_alone = !options.trust.is_enabled()
        && options.accounts.iter().all(|one| Some(one.name.as_str()) == system && one.jetstream.is_none());
    let global = AccountSpec {
        jetstream: is_alone.then(AccountLimits::default),
        mappings: options.mappings.as_slice().into(),
        stamp: options.stamp.clone(),
        ..AccountSpec::default()
    };
    let built_in =
        system.map(|name| (name, AccountSpec::default())).into_iter().chain([(GLOBAL_ACCOUNT, global)]);
    let configured = options.accounts.iter().map(|one| (one.name.as_str(), AccountSpec::configured(one)));
    let mut changes = Changes::new();
    changes.extend(built_in.chain(configured).map(|(name, spec)| (name.to_owned(), Some(Arc::new(spec)))));
    changes
}

/// A source with the destinations that apply in this cluster.
pub(super) fn destinations<'a>(
    mapping: &'a Mapping,
    cluster: Option<&str>,
) -> (&'a [u8], Vec<(&'a [u8], u8)>) {
    let of = |cluster: Option<&str>| {
        let chosen = mapping.destinations.iter().filter(|one| one.cluster.as_deref() == cluster);
        chosen.map(|one| (one.subject.as_bytes(), one.weight)).collect::<Vec<_>>()
    };
    let mut destinations = if cluster.is_some() { of(cluster) } else { Vec::new() };
    if destinations.is_empty() {
        destinations = of(None);
    }
    (mapping.source.as_bytes(), destinations)
}

fn stamps(stamp: &Stamp) -> Stamps {
    let mut stamps = Stamps::new(&stamp.subjects);
    stamps.leafnodes = Names(stamp.trusted_leafnodes.clone());
    stamps.routes = Names(stamp.trusted_routes.clone());
    stamps.gateways = Names(stamp.trusted_gateways.clone());
    stamps
}

fn tier(configured: &JetStreamAccountLimits) -> TierLimits {
    let bytes = |limit: Option<u64>| limit.map_or(-1, |limit| i64::try_from(limit).unwrap_or(i64::MAX));
    let count = |limit: Option<u32>| limit.map_or(-1, i64::from);
    TierLimits {
        memory_bytes_max: bytes(configured.max_memory),
        storage_bytes_max: bytes(configured.max_store),
        streams_max: count(configured.max_streams),
        consumers_max: count(configured.max_consumers),
        ack_pending_max: count(configured.max_ack_pending),
        memory_stream_bytes_max: bytes(configured.memory_max_stream_bytes),
        storage_stream_bytes_max: bytes(configured.disk_max_stream_bytes),
        bytes_required: configured.max_bytes_required,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_is_checked_again_when_its_jwt_starts_and_when_it_has_expired() {
        let claims = AccountClaims { not_before: 10, expires: 20, ..AccountClaims::new("A") };
        let spec = AccountSpec::from_claims("token", claims);
        let (token, times) = (spec.jwt.as_ref().unwrap(), [9, 10, 20, 21]);
        assert_eq!(times.map(|now| spec.is_valid(now)), [false, true, true, false]);
        assert_eq!(times.map(|now| token.next_deadline(now)), [Some(10), Some(21), Some(21), None]);
    }
}
