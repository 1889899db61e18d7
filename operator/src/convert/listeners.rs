//! Converts the listeners, their certificates and their links to other clusters. Needs `auth`.

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use super::draft::Draft;
use super::values::{self, Values};

/// Sets `replicas` and the sections of all listeners.
pub(super) fn convert(draft: &mut Draft) {
    clients(draft);
    routes(draft);
    let is_open = draft.spec["auth"]["allowAnonymous"] == true;
    if is_listening(draft, "websocket") {
        draft.carry(
            "config.websocket.",
            "websocket.",
            &[
                ("port", "port"),
                ("merge.same_origin", "sameOrigin"),
                ("merge.allowed_origins", "allowedOrigins"),
                ("merge.compression", "compression"),
                ("merge.jwt_cookie", "jwtCookie"),
                ("merge.advertise", "advertise"),
            ],
        );
        draft.values.take("config.websocket.merge.no_tls");
        let has_tls = tls(draft, "websocket", "websocket");
        draft.set("websocket.noTls", !has_tls);
        if draft.values.is_enabled("config.websocket.ingress", false) {
            draft.drop_with(
                "config.websocket.ingress",
                "not carried over: create an Ingress for the client Service",
            );
        }
    }
    if is_listening(draft, "mqtt") {
        draft.set("mqtt.allowAnonymous", is_open);
        draft.carry(
            "config.mqtt.",
            "mqtt.",
            &[
                ("port", "port"),
                ("merge.max_ack_pending", "maxAckPending"),
                ("merge.stream_replicas", "streamReplicas"),
            ],
        );
        draft.carry_as(values::duration, ("config.mqtt.merge.", "mqtt."), &[("ack_wait", "ackWait")]);
        tls(draft, "mqtt", "mqtt");
    }
    leafnodes(draft, is_open);
    gateway(draft);
    draft.values.take("config.monitor.enabled");
    draft.carry("config.monitor.", "monitoring.", &[("port", "port")]);
    for (section, text) in [
        ("config.monitor.tls", "not carried over: the monitoring port serves plain HTTP"),
        ("config.profiling", "not carried over: Myelin has no Go profiler"),
        ("tlsCA", "not carried over: a listener that verifies its peers reads the CA from its own Secret"),
    ] {
        if draft.values.is_enabled(section, false) {
            draft.values.take(section);
            draft.note(section, text);
        }
    }
}

/// Whether a listener is enabled and can be converted. One with logins of its own would admit the wrong clients.
fn is_listening(draft: &mut Draft, listener: &str) -> bool {
    let section = format!("config.{listener}");
    if !is_enabled(draft, listener) {
        return false;
    }
    let options = draft.values.get(&format!("{section}.merge")).and_then(Value::as_object);
    let has_logins =
        options.into_iter().flatten().any(|(key, _)| key.contains("auth") || key.ends_with("$include"));
    if has_logins {
        let text = "not carried over, because it has its own logins: add them as users with connectionTypes, then \
                    add the listener";
        draft.drop_with(&section, text);
    }
    !has_logins
}

/// Whether a section of the server configuration is enabled. If so, it also gets its options from `config.merge`.
pub(super) fn is_enabled(draft: &mut Draft, section: &str) -> bool {
    let is_enabled = draft.values.is_enabled(&format!("config.{section}"), false);
    if is_enabled {
        draft.values.fold(&format!("config.merge.{section}"), &format!("config.{section}.merge"));
    }
    is_enabled
}

fn clients(draft: &mut Draft) {
    draft.carry("config.", "", &[("nats.port", "clients.port"), ("serverNamePrefix", "serverNamePrefix")]);
    let place = ("config.merge.", "clients.");
    draft.carry(
        place.0,
        place.1,
        &[
            ("max_connections", "maxConnections"),
            ("max_subscriptions", "maxSubscriptions"),
            ("ping_max", "maxPingsOut"),
            ("client_advertise", "advertise"),
        ],
    );
    draft.carry_as(
        values::quantity,
        place,
        &[
            ("max_payload", "maxPayload"),
            ("max_pending", "maxPending"),
            ("max_control_line", "maxControlLine"),
        ],
    );
    draft.carry_as(
        values::duration,
        place,
        &[("write_deadline", "writeDeadline"), ("ping_interval", "pingInterval")],
    );
    draft.carry_as(
        values::duration,
        (place.0, "lameDuck."),
        &[("lame_duck_duration", "duration"), ("lame_duck_grace_period", "gracePeriod")],
    );
    // A `tls` block in `config.merge` turns TLS on too.
    if draft.values.get("config.merge.tls").is_some() {
        *values::at(&mut draft.values.0, "config.nats.tls.enabled") = true.into();
        draft.values.fold("config.merge.tls", "config.nats.tls.merge");
    }
    if tls(draft, "nats", "clients") {
        draft.carry("config.nats.tls.merge.", "clients.tls.", &[("handshake_first", "handshakeFirst")]);
        draft.carry_as(
            values::duration,
            ("config.nats.tls.merge.", "clients.tls."),
            &[("timeout", "timeout")],
        );
    }
}

fn routes(draft: &mut Draft) {
    if !is_enabled(draft, "cluster") {
        return draft.set("replicas", 1);
    }
    draft.set("replicas", 3);
    draft.carry(
        "config.cluster.",
        "",
        &[
            ("replicas", "replicas"),
            ("merge.name", "clusterName"),
            ("port", "routes.port"),
            ("noAdvertise", "routes.noAdvertise"),
            ("merge.no_advertise", "routes.noAdvertise"),
            ("merge.pool_size", "routes.poolSize"),
            ("merge.accounts", "routes.accounts"),
            ("routeURLs.useFQDN", "routes.useFqdn"),
        ],
    );
    // Routes get mutual TLS in any case, so only a login that can be read is worth keeping.
    if let Some(login) = login(draft, "config.cluster.routeURLs", "routes") {
        draft.set("routes.authSecretRef", login);
    }
    tls(draft, "cluster", "routes");
}

/// Takes the literal `user` and `password` below `path`.
fn login(draft: &mut Draft, path: &str, key: &str) -> Option<Value> {
    let paths = ["user", "password"].map(|key| format!("{path}.{key}"));
    let (user, password) = (draft.values.get(&paths[0])?.clone(), draft.values.get(&paths[1])?.clone());
    let reference = draft.login_ref(&user, &password, key)?;
    for path in &paths {
        draft.values.take(path);
    }
    Some(reference)
}

/// Converts the `tls` of a listener. Returns whether it is enabled.
fn tls(draft: &mut Draft, listener: &str, field: &str) -> bool {
    let (from, to) = (format!("config.{listener}.tls"), format!("{field}.tls"));
    if !draft.values.is_enabled(&from, false) {
        return false;
    }
    let is_mutual = matches!(listener, "cluster" | "gateway");
    let verifies = listener != "websocket"
        && ["verify", "verify_and_map"]
            .iter()
            .any(|key| draft.values.get(&format!("{from}.merge.{key}")) == Some(&true.into()));
    if listener != "websocket" {
        draft.values.take(&format!("{from}.merge.verify"));
    }
    if verifies && !is_mutual {
        draft.set(&format!("{to}.verify"), true);
    }
    let Some(secret) = draft.values.take(&format!("{from}.secretName")) else {
        draft.set(&format!("{to}.builtin"), json!({}));
        draft.note(&from, "names no Secret, so the certificate comes from the built-in CA");
        return true;
    };
    if draft.values.get("tlsCA.secretName") == Some(&secret) {
        let key = draft.values.get("tlsCA.key").cloned();
        draft.set(&format!("{to}.secret.caKey"), key.unwrap_or_else(|| "ca.crt".into()));
    } else if is_mutual || verifies {
        draft.note(&from, "its Secret must also hold the CA, in ca.crt");
    }
    draft.set(&format!("{to}.secret.name"), secret);
    draft.carry(&format!("{from}."), &format!("{to}.secret."), &[("cert", "certKey"), ("key", "keyKey")]);
    true
}

fn leafnodes(draft: &mut Draft, is_open: bool) {
    if !is_listening(draft, "leafnodes") {
        return;
    }
    let remotes = remotes(draft, "config.leafnodes.merge.remotes", leafnode_remote);
    if !remotes.is_empty() {
        draft.set("leafnodes.remotes", remotes);
    }
    let has_tls = tls(draft, "leafnodes", "leafnodes.listener");
    draft.set("leafnodes.listener.noTls", !has_tls);
    draft.set("leafnodes.listener.allowAnonymous", is_open);
    draft.carry(
        "config.leafnodes.",
        "leafnodes.listener.",
        &[("port", "port"), ("merge.advertise", "advertise")],
    );
}

fn gateway(draft: &mut Draft) {
    if !is_enabled(draft, "gateway") {
        return;
    }
    draft.set("gateway.rejectUnknown", false);
    draft.carry(
        "config.gateway.",
        "",
        &[
            ("port", "gateway.port"),
            ("merge.name", "clusterName"),
            ("merge.advertise", "gateway.advertise"),
            ("merge.reject_unknown_cluster", "gateway.rejectUnknown"),
        ],
    );
    let (has_tls, login) =
        (tls(draft, "gateway", "gateway"), login(draft, "config.gateway.merge.authorization", "gateway"));
    match login {
        Some(login) => {
            draft.set("gateway.authSecretRef", login);
            draft.set("gateway.noTls", !has_tls);
        }
        None if has_tls => {}
        None => draft.note(
            "config.gateway",
            "has neither TLS nor a password, so it gets mutual TLS from the built-in CA",
        ),
    }
    let remotes = remotes(draft, "config.gateway.merge.gateways", |draft, mut entry, index| {
        let mut remote = addresses(draft, &mut entry, &format!("gateway-{index}"))?;
        remote["name"] = entry.take("name")?;
        entry.remaining().is_empty().then_some(remote)
    });
    draft.set("gateway.remotes", remotes);
}

fn remotes(
    draft: &mut Draft,
    path: &str,
    convert: fn(&mut Draft, Values, usize) -> Option<Value>,
) -> Vec<Value> {
    let mut remotes = Vec::new();
    for (index, entry) in draft.values.take_list(path).into_iter().enumerate() {
        match convert(draft, Values(entry), index) {
            Some(remote) => remotes.push(remote),
            None => draft.note(
                &format!("{path}[{index}]"),
                "not carried over: it names a file, a variable or an option without a field; add the remote by hand",
            ),
        }
    }
    remotes
}

fn leafnode_remote(draft: &mut Draft, mut entry: Values, index: usize) -> Option<Value> {
    let name = format!("hub-{index}");
    let mut remote = addresses(draft, &mut entry, &name)?;
    remote["name"] = name.into();
    for (key, field) in
        [("account", "account"), ("deny_imports", "denyImports"), ("deny_exports", "denyExports")]
    {
        if let Some(value) = entry.take(key) {
            remote[field] = value;
        }
    }
    let has_account =
        remote["account"].is_string() || ["None", "Token"].iter().any(|it| draft.spec["auth"]["mode"] == *it);
    (has_account && entry.remaining().is_empty()).then_some(remote)
}

/// The `urls` of a remote, and the `authSecretRef` for the credentials in them.
fn addresses(draft: &mut Draft, entry: &mut Values, key: &str) -> Option<Value> {
    let urls = entry.take("urls").or_else(|| entry.take("url"))?;
    let (mut plain, mut login) = (Vec::new(), None);
    for url in urls.as_array().map_or_else(|| std::slice::from_ref(&urls), Vec::as_slice) {
        let url = values::text(url)?;
        let (scheme, address) = url.split_once("://")?;
        let (credentials, host) =
            address.rsplit_once('@').map_or((None, address), |(it, host)| (Some(it), host));
        if let Some(credentials) = credentials {
            let decode = |text| Value::from(percent_decode_str(text).decode_utf8_lossy());
            let (user, password) = credentials.split_once(':')?;
            login = Some((decode(user), decode(password)));
        }
        plain.push(format!("{scheme}://{host}"));
    }
    let mut remote = json!({ "name": null, "urls": plain });
    if let Some((user, password)) = login {
        remote["authSecretRef"] = draft.login_ref(&user, &password, key)?;
    }
    Some(remote)
}
