//! Rules that the schema cannot express, checked before anything is rendered.
//!
//! The API server has applied the schema already. What stands here needs parsing or looks across sections.

use std::collections::BTreeSet;

use super::auth::{AuthMode, Permissions, SubjectRules};
use super::backup::Backup;
use super::listeners::ServiceType;
use super::{NatsCluster, NatsClusterSpec, links, overlay, sizes};
use crate::common::{Duration, DurationError, Size};

/// Why a spec cannot be acted on. Each text says what to change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// A text is not a duration.
    #[error("{field}: {source}")]
    Duration {
        /// Path of the field.
        field: &'static str,
        /// What is wrong with the text.
        source: DurationError,
    },
    /// A text is not a valid size.
    #[error("{field}: `{text}` is not a valid size: write a whole number or a quantity such as 8Mi")]
    Size {
        /// Path of the field.
        field: &'static str,
        /// The text as written.
        text: String,
    },
    /// The grace period eats the whole lame duck time.
    #[error("lameDuck.gracePeriod must be shorter than lameDuck.duration")]
    GraceTooLong,
    /// The reference minimum of the lame duck time.
    #[error("lameDuck.duration must be at least 30s")]
    LameDuckTooShort,
    /// A user name stands in two accounts.
    #[error("auth.accounts: the user `{user}` appears twice: user names are unique in the whole cluster")]
    DuplicateUser {
        /// The name.
        user: String,
    },
    /// `noAuthUser` names nobody.
    #[error("{listener}.noAuthUser: no user `{user}` in auth.accounts: add the user or correct the name")]
    UnknownNoAuthUser {
        /// The listener's field.
        listener: &'static str,
        /// The name.
        user: String,
    },
    /// A pinned account is not there.
    #[error("routes.accounts: no account `{account}` in auth.accounts: add the account or correct the name")]
    UnknownRouteAccount {
        /// The name.
        account: String,
    },
    /// Servers outside the cluster cannot know a generated password.
    #[error(
        "the servers in routes.extraRoutes cannot know a generated route password: share one with routes.authSecretRef, or set routes.generatePassword to false"
    )]
    UnsharedRoutePassword,
    /// The operator finds its objects by these labels.
    #[error("commonLabels: `{key}`: labels that begin with myelin.dev/ are reserved: choose another key")]
    ReservedLabel {
        /// The label.
        key: String,
    },
    /// `podTemplate.spec` cannot be used.
    #[error(transparent)]
    Overlay(#[from] overlay::OverlayError),
    /// A subject of a permission is not one.
    #[error("auth.accounts: `{subject}` in the permissions of `{user}` is not a valid subject")]
    Subject {
        /// The user.
        user: String,
        /// The text as written.
        subject: String,
    },
    /// An entry of a deny list is not a subject.
    #[error(
        "leafnodes.remotes: `{subject}` in the deny lists of `{remote}` is not a valid subject: correct it"
    )]
    DeniedSubject {
        /// The remote.
        remote: String,
        /// The text as written.
        subject: String,
    },
    /// A server without any user would let everybody in.
    #[error(
        "auth.accounts has no user: add one, set allowedNamespaces to use only NatsAccounts, or disable authentication with auth.mode None and auth.allowAnonymous true"
    )]
    NoUsers,
    /// Anonymous access has to be said twice.
    #[error("auth.mode None disables authentication: set auth.allowAnonymous to true to confirm")]
    AnonymousNotAllowed,
    /// Pods may not be killed before their clients left.
    #[error(
        "terminationGracePeriodSeconds is {seconds}: it must exceed lameDuck.duration, or clients are cut off"
    )]
    GraceBelowLameDuck {
        /// The value.
        seconds: i64,
    },
    /// Streams in memory would not fit.
    #[error(
        "jetstream.memoryStore.maxSize is {bytes} bytes, more than 75 percent of resources.limits.memory ({limit} bytes): make it smaller or the limit larger"
    )]
    MemoryStoreTooLarge {
        /// Bytes asked for.
        bytes: i64,
        /// Memory of a server.
        limit: i64,
    },
    /// Streams in files would not fit.
    #[error(
        "jetstream.fileStore.maxSize is {bytes} bytes, more than 95 percent of the volume ({volume} bytes): make storage.volume.size larger, or leave it unset"
    )]
    FileStoreTooLarge {
        /// Bytes asked for.
        bytes: i64,
        /// Size of the volume.
        volume: i64,
    },
    /// The callout service has no user to connect with.
    #[error(
        "auth.callout.account: auth.accounts has no account `{account}` with a user for the service: add one"
    )]
    CalloutAccount {
        /// The name.
        account: String,
    },
    /// A certificate would have no usable names.
    #[error(
        "{listener}.tls.certManager.publicNamesOnly needs dnsNames (or externalAccess, for clients and websocket), and routes cannot use it: add names or remove it"
    )]
    NoCertificateNames {
        /// The listener's field.
        listener: &'static str,
    },
    /// A Service leaves the cluster without encryption.
    #[error(
        "the Service of `{listener}` carries passwords out of the cluster in clear text: set {listener}.tls, or confirm with {listener}.noTls"
    )]
    Unencrypted {
        /// The listener's field.
        listener: &'static str,
    },
    /// The backup interval is out of range.
    #[error("backup.interval is {text}: choose a value from 10s to 24h")]
    BackupInterval {
        /// The text as written.
        text: String,
    },
    /// Restore points would expire too early.
    #[error("backup.retention is {text}: choose at least 1h, and at least twice backup.interval")]
    BackupRetention {
        /// The text as written.
        text: String,
    },
    /// The operator has users of its own.
    #[error(
        "auth.accounts: `{user}`: names that begin with {RESERVED_USER} are reserved: choose another name"
    )]
    ReservedUser {
        /// The name.
        user: String,
    },
}

/// Beginning of the names of the operator's own users.
pub const RESERVED_USER: &str = "myelin-operator";

/// Bytes of an amount: a whole number, or a quantity with a decimal or binary suffix.
///
/// # Errors
/// When the text is not an amount or does not fit 63 bits.
pub fn bytes(field: &'static str, amount: &Size) -> Result<i64, SpecError> {
    amount.bytes().ok_or_else(|| SpecError::Size { field, text: amount.to_string() })
}

/// Checks a spec as far as that is possible without looking at other objects.
///
/// # Errors
/// The first rule that is broken.
pub fn validate(spec: &NatsClusterSpec) -> Result<(), SpecError> {
    check_durations(spec)?;
    check_sizes(spec)?;
    check_users(spec)?;
    check_certificates(spec)?;
    sizes::validate(spec)?;
    spec.backup.as_deref().map(Backup::validate).transpose()?;
    spec.pod_template.spec.as_ref().map(overlay::parse).transpose()?;
    if let Some(key) = spec.common_labels.keys().find(|key| key.starts_with("myelin.dev/")) {
        return Err(SpecError::ReservedLabel { key: key.clone() });
    }
    for remote in spec.leafnode_remotes() {
        if let Some(subject) =
            remote.deny_imports.iter().chain(&remote.deny_exports).find(|it| !is_subject(it))
        {
            return Err(SpecError::DeniedSubject { remote: remote.name.clone(), subject: subject.clone() });
        }
    }
    for account in &spec.routes.accounts {
        if spec.auth.mode != AuthMode::Jwt && !spec.auth.accounts.iter().any(|a| a.name == *account) {
            return Err(SpecError::UnknownRouteAccount { account: account.clone() });
        }
    }
    Ok(())
}

/// Checks the rules that must not stop a running cluster, unless this one has been configured before.
///
/// # Errors
/// The first rule that is broken.
pub fn validate_new(cluster: &NatsCluster) -> Result<(), SpecError> {
    let was_configured = cluster.status.as_ref().is_some_and(|status| status.config.is_some());
    if was_configured { Ok(()) } else { check_encryption(&cluster.spec) }
}

/// Checks that each Service that leaves the cluster has `tls` or `noTls`. The other listeners always need one of them.
///
/// # Errors
/// The first listener that has neither.
pub fn check_encryption(spec: &NatsClusterSpec) -> Result<(), SpecError> {
    let is_exposed = spec.external_access.is_some() || spec.service.type_ != ServiceType::ClusterIP;
    if is_exposed && spec.clients.tls.is_none() && !spec.clients.no_tls {
        return Err(SpecError::Unencrypted { listener: "clients" });
    }
    match &spec.mqtt {
        Some(it) if it.service.type_ != ServiceType::ClusterIP && it.tls.is_none() && !it.no_tls => {
            Err(SpecError::Unencrypted { listener: "mqtt" })
        }
        _ => Ok(()),
    }
}

fn check_certificates(spec: &NatsClusterSpec) -> Result<(), SpecError> {
    let external = spec.external_access.is_some();
    let is_named = |address: Option<&String>| address.is_some_and(|it| links::advertised_name(it).is_some());
    let gateway = spec.gateway.as_ref().and_then(|it| it.advertise.as_ref());
    let leafnodes = spec.leafnode_listener().and_then(|it| it.advertise.as_ref());
    for (listener, source, has_external_names) in [
        ("clients", spec.client_certificate(), external),
        ("websocket", spec.websocket_certificate(), external),
        ("routes", spec.route_certificate(), false),
        ("gateway", spec.gateway_certificate(), is_named(gateway)),
        ("leafnodes.listener", spec.leafnode_certificate(), is_named(leafnodes)),
        ("mqtt", spec.mqtt_certificate(), false),
    ] {
        let source = source.unwrap_or_default();
        let is_public = source.cert_manager.is_some_and(|settings| settings.public_names_only);
        if is_public && source.dns_names.is_empty() && !has_external_names {
            return Err(SpecError::NoCertificateNames { listener });
        }
    }
    Ok(())
}

fn check_durations(spec: &NatsClusterSpec) -> Result<(), SpecError> {
    let parse = |field: &'static str, text: &Duration| {
        text.parse().map_err(|source| SpecError::Duration { field, source })
    };
    let lame_duck = parse("lameDuck.duration", &spec.lame_duck.duration)?;
    let grace = parse("lameDuck.gracePeriod", &spec.lame_duck.grace_period)?;
    parse("update.readyTimeout", &spec.update.ready_timeout)?;
    parse("update.settle", &spec.update.settle)?;
    for (field, text) in [
        ("clients.writeDeadline", &spec.clients.write_deadline),
        ("storage.replaceAfterNodeLoss", &spec.storage.replace_after_node_loss),
        ("clients.pingInterval", &spec.clients.ping_interval),
        ("caRotation.overlap", &spec.ca_rotation.as_ref().and_then(|rotation| rotation.overlap.clone())),
        ("clients.tls.timeout", &spec.clients.tls.as_ref().and_then(|tls| tls.timeout.clone())),
    ] {
        if let Some(text) = text {
            parse(field, text)?;
        }
    }
    if lame_duck.as_secs() < 30 {
        return Err(SpecError::LameDuckTooShort);
    }
    if grace >= lame_duck {
        return Err(SpecError::GraceTooLong);
    }
    match spec.termination_grace_period_seconds {
        Some(seconds) if u64::try_from(seconds).is_ok_and(|s| s <= lame_duck.as_secs()) => {
            Err(SpecError::GraceBelowLameDuck { seconds })
        }
        _ => Ok(()),
    }
}

fn check_sizes(spec: &NatsClusterSpec) -> Result<(), SpecError> {
    for (field, amount) in [
        ("clients.maxPayload", &spec.clients.max_payload),
        ("clients.maxPending", &spec.clients.max_pending),
        ("clients.maxControlLine", &spec.clients.max_control_line),
    ] {
        if let Some(amount) = amount {
            bytes(field, amount)?;
        }
    }
    Ok(())
}

fn check_users(spec: &NatsClusterSpec) -> Result<(), SpecError> {
    let has_users = spec.auth.accounts.iter().any(|account| !account.users.is_empty());
    match spec.auth.mode {
        AuthMode::None if !spec.auth.allow_anonymous => return Err(SpecError::AnonymousNotAllowed),
        AuthMode::Config if !has_users && spec.allowed_namespaces.is_none() => {
            return Err(SpecError::NoUsers);
        }
        AuthMode::None | AuthMode::Token | AuthMode::Config | AuthMode::Callout | AuthMode::Jwt => {}
    }
    if let Some(callout) = &spec.auth.callout
        && !spec
            .auth
            .accounts
            .iter()
            .any(|account| account.name == callout.account && !account.users.is_empty())
    {
        return Err(SpecError::CalloutAccount { account: callout.account.clone() });
    }
    let mut names = BTreeSet::new();
    for user in spec.auth.users() {
        if user.name.starts_with(RESERVED_USER) {
            return Err(SpecError::ReservedUser { user: user.name.clone() });
        }
        if !names.insert(user.name.as_str()) {
            return Err(SpecError::DuplicateUser { user: user.name.clone() });
        }
        if let Some(permissions) = &user.permissions {
            check_permissions(&user.name, permissions)?;
        }
    }
    let mqtt = spec.mqtt.as_ref().and_then(|mqtt| mqtt.no_auth_user.as_ref());
    for (listener, user) in [("clients", spec.clients.no_auth_user.as_ref()), ("mqtt", mqtt)] {
        if let Some(user) = user.filter(|user| !names.contains(user.as_str())) {
            return Err(SpecError::UnknownNoAuthUser { listener, user: user.clone() });
        }
    }
    Ok(())
}

/// The first entry of `permissions` that is not a valid subject.
#[must_use]
pub fn invalid_subject(permissions: &Permissions) -> Option<&String> {
    fn all(rules: Option<&SubjectRules>) -> impl Iterator<Item = &String> {
        rules.into_iter().flat_map(|rules| rules.allow.iter().flatten().chain(&rules.deny))
    }
    // A queue group may follow the subject; the server decides whether its name is a pattern.
    let is_subscription = |entry: &str| {
        let mut words = entry.split_whitespace();
        words.next().is_some_and(is_subject) && words.nth(1).is_none()
    };
    let publish = all(permissions.publish.as_ref()).find(|subject| !is_subject(subject));
    publish.or_else(|| all(permissions.subscribe.as_ref()).find(|entry| !is_subscription(entry)))
}

fn check_permissions(user: &str, permissions: &Permissions) -> Result<(), SpecError> {
    if let Some(subject) = invalid_subject(permissions) {
        return Err(SpecError::Subject { user: user.to_owned(), subject: subject.clone() });
    }
    if let Some(ttl) = permissions.allow_responses.as_ref().and_then(|r| r.ttl.as_ref()) {
        ttl.parse()
            .map_err(|source| SpecError::Duration { field: "permissions.allowResponses.ttl", source })?;
    }
    Ok(())
}

/// Whether a text is a subject, wildcards included.
fn is_subject(text: &str) -> bool {
    subject::is_valid(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(json: serde_json::Value) -> NatsClusterSpec {
        serde_json::from_value(json).unwrap()
    }

    fn refused(json: serde_json::Value) -> String {
        validate(&spec(json)).unwrap_err().to_string()
    }

    #[test]
    fn a_spec_must_say_who_may_connect() {
        assert_eq!(validate(&spec(serde_json::json!({}))), Err(SpecError::NoUsers));
        let open = serde_json::json!({"auth": {"mode": "None", "allowAnonymous": true}});
        assert_eq!(validate(&spec(open)), Ok(()));
        let half_open = serde_json::json!({"auth": {"mode": "None"}});
        assert_eq!(validate(&spec(half_open)), Err(SpecError::AnonymousNotAllowed));
    }

    #[test]
    fn amounts_of_bytes_read_as_quantities() {
        for (text, expected) in [
            ("8Mi", Some(8 << 20)),
            ("10", Some(10)),
            ("1k", Some(1000)),
            ("1.5Mi", Some(3 << 19)),
            ("Mi", None),
            ("-1", None),
        ] {
            assert_eq!(bytes("f", &Size::Text(text.to_owned())).ok(), expected, "{text}");
        }
    }

    #[test]
    fn each_rule_says_what_to_do() {
        let user = |name: &str| serde_json::json!({"name": name, "passwordSecretRef": {"name": "s"}});
        let backup = |interval: &str, retention: &str| serde_json::json!({"allowedNamespaces": {}, "backup": {"url": "s3://b", "interval": interval, "retention": retention}});
        assert_eq!(validate(&spec(backup("1d", "2d"))), Ok(()));
        for (spec, part) in [
            (serde_json::json!({"lameDuck": {"duration": "20s"}}), "at least 30s"),
            (serde_json::json!({"lameDuck": {"duration": "1d", "gracePeriod": "1d"}}), "shorter"),
            (serde_json::json!({"terminationGracePeriodSeconds": 30}), "must exceed lameDuck.duration"),
            (
                serde_json::json!({"auth": {"mode": "Callout", "callout": {"issuer": "A", "account": "AUTH"}}}),
                "no account `AUTH` with a user",
            ),
            (
                serde_json::json!({"allowedNamespaces": {}, "routes": {"tls": {"certManager": {"issuerRef": {"name": "i"}, "publicNamesOnly": true}}}}),
                "routes cannot use it",
            ),
            (
                serde_json::json!({"allowedNamespaces": {}, "commonLabels": {"myelin.dev/external": "x"}}),
                "reserved",
            ),
            (backup("9s", "7d"), "backup.interval is 9s"),
            (backup("2d", "7d"), "backup.interval is 2d"),
            (backup("10s", "59m"), "backup.retention is 59m"),
            (backup("1d", "47h"), "backup.retention is 47h"),
            (serde_json::json!({"clients": {"maxPayload": "lots"}}), "write a whole number"),
            (
                serde_json::json!({"allowedNamespaces": {}, "mqtt": {"noAuthUser": "x"}}),
                "mqtt.noAuthUser: no user",
            ),
            (
                serde_json::json!({"allowedNamespaces": {}, "leafnodes": {"remotes": [{"name": "hub", "denyExports": ["a..b"]}]}}),
                "`a..b` in the deny lists of `hub`",
            ),
            (
                serde_json::json!({"clients": {"noAuthUser": "x"}, "auth": {"accounts": [{"name": "A", "users": [user("u")]}]}}),
                "add the user",
            ),
            (
                serde_json::json!({"routes": {"accounts": ["B"]}, "auth": {"accounts": [{"name": "A", "users": [user("u")]}]}}),
                "add the account",
            ),
            (
                serde_json::json!({"auth": {"accounts": [{"name": "A", "users": [user("u")]}, {"name": "B", "users": [user("u")]}]}}),
                "appears twice",
            ),
        ] {
            let text = refused(spec);
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn permissions_hold_subjects() {
        for (subject, valid) in [
            ("a.>", true),
            ("a.*.b", true),
            (">", true),
            ("a.>.b", false),
            ("a..b", false),
            ("", false),
            ("a b", false),
        ] {
            assert_eq!(is_subject(subject), valid, "{subject}");
        }
    }
}
