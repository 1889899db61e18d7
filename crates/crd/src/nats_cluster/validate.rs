//! Rules that the schema cannot express, checked before anything is rendered.
//!
//! The API server has applied the schema already. What stands here needs parsing or looks across sections.

use std::collections::BTreeSet;

use super::auth::{AuthMode, Permissions, SubjectRules};
use super::backup::Backup;
pub use super::error::{RESERVED_USER, SpecError, bytes};
use super::listeners::ServiceType;
use super::{NatsCluster, NatsClusterSpec, links, overlay, sizes};
use crate::common::Duration;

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
    use crate::common::Size;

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
