//! Converts the authentication options in `config.merge`.
//!
//! The result never admits more than the values do: a user that cannot be converted in full is left out, and the
//! cluster is open only if the values can hold no credentials.

use serde_json::{Value, json};

use super::draft::Draft;
use super::values::{self, Values};

/// The account for users of the global account, which a NatsCluster has only without users.
const GLOBAL_USERS_ACCOUNT: &str = "APP";
const CONNECTION_TYPES: [(&str, &str); 6] = [
    ("STANDARD", "Standard"),
    ("WEBSOCKET", "WebSocket"),
    ("LEAFNODE", "Leafnode"),
    ("LEAFNODE_WS", "LeafnodeWebSocket"),
    ("MQTT", "Mqtt"),
    ("MQTT_WS", "MqttWebSocket"),
];
/// Parts of the names of options that may hold credentials.
const LOGIN_WORDS: [&str; 7] = ["auth", "account", "operator", "root", "trusted", "resolver", "$include"];

/// Sets `auth`.
pub(super) fn convert(draft: &mut Draft) {
    let has_resolver = draft.values.is_enabled("config.resolver", false);
    let system = draft.values.take_any("config.merge", &["system_account", "system"]);
    let system = system.as_ref().and_then(Value::as_str).unwrap_or("$SYS").to_owned();
    if let Some(operator) = draft.values.take("config.merge.operator") {
        return jwt(draft, &operator, &system, has_resolver);
    }
    let mut accounts = draft.values.take_map("config.merge.accounts");
    let system_block = accounts.shift_remove(&system).map(Values);
    if accounts.is_empty() && !has_resolver && !may_hold_credentials(&draft.values) {
        draft.set("auth", json!({ "mode": "None", "allowAnonymous": true }));
        draft.note("config.merge", "sets no authentication, so the cluster admits every client");
        if system_block.is_some() {
            draft.note("config.merge.accounts", "system users are left out, because auth.mode None has none");
        }
        return;
    }
    if let Some(mut block) = system_block {
        let path = format!("config.merge.accounts.{system}");
        let users = users(draft, &path, &mut block);
        draft.set("auth.systemUsers", users);
        note_remaining(draft, &path, &block);
    }
    if let Some(token) = draft.values.take("config.merge.authorization.token") {
        match draft.secret_ref(&token, "token") {
            Some(reference) => {
                draft.set("auth.mode", "Token");
                draft.set("auth.tokenSecretRef", reference);
            }
            None => draft
                .note("config.merge.authorization.token", "its source is unknown: set auth.tokenSecretRef"),
        }
    }
    let mut converted = Vec::from_iter(global_account(draft));
    converted.extend(accounts.into_iter().filter_map(|(name, block)| account(draft, &name, Values(block))));
    let default = draft.values.get("config.merge.no_auth_user");
    let mut users = converted.iter().flat_map(|account| account["users"].as_array()).flatten();
    if users.any(|user| Some(&user["name"]) == default && user["publicKey"].is_null()) {
        draft.carry("config.merge.", "clients.", &[("no_auth_user", "noAuthUser")]);
        draft.set("auth.allowAnonymous", true);
    }
    if !converted.is_empty() {
        draft.set("auth.accounts", converted);
    }
}

/// Whether an option, a patch or a replaced configuration file may require a login.
fn may_hold_credentials(values: &Values) -> bool {
    let mut options = values.get("config.merge").and_then(Value::as_object).into_iter().flatten();
    options.any(|(key, _)| LOGIN_WORDS.iter().any(|word| key.to_ascii_lowercase().contains(word)))
        || [
            "config.patch",
            "configMap.merge.data",
            "configMap.patch",
            "container.merge.args",
            "container.merge.command",
            "container.patch",
        ]
        .iter()
        .any(|path| values.get(path).is_some())
}

fn jwt(draft: &mut Draft, operator: &Value, system: &str, has_resolver: bool) {
    let name = format!("{}-jwts", draft.name);
    let resolver = if has_resolver { "Full" } else { "Memory" };
    draft.set("auth", json!({ "mode": "Jwt", "jwt": { "secretName": name, "resolver": resolver } }));
    // This option is valid only with an operator, which the check of the remaining ones lacks.
    draft.carry("config.merge.", "additionalConfig.", &[("default_sentinel", "default_sentinel")]);
    draft.carry("config.resolver.merge.", "auth.jwt.", &[("allow_delete", "allowDelete")]);
    for (path, implied) in [("config.resolver.merge.type", "full"), ("config.merge.resolver", "MEMORY")] {
        if draft.values.get(path).and_then(Value::as_str).is_some_and(|it| it.eq_ignore_ascii_case(implied)) {
            draft.values.take(path);
        }
    }
    draft
        .drop_with("config.resolver.pvc", "account JWTs are stored on the JetStream volume: push them again");
    let preloaded = draft.values.take_map("config.merge.resolver_preload");
    let accounts = preloaded.iter().map(|(key, token)| (if key == system { "SYS" } else { key }, token));
    let mut missing = vec!["SYS.creds".to_owned()];
    let data = draft.secrets.entry(name.clone()).or_default();
    for (account, token) in accounts.chain([("operator", operator)]) {
        // The operator may also be the path of a file.
        match values::text(token).filter(|text| text.starts_with("ey")) {
            Some(token) => _ = data.insert(format!("{account}.jwt"), token),
            None => missing.push(format!("{account}.jwt")),
        }
    }
    missing.extend((!preloaded.contains_key(system)).then(|| "SYS.jwt".to_owned()));
    draft.note("config.merge.operator", &format!("add {} to the Secret {name}", missing.join(", ")));
}

fn global_account(draft: &mut Draft) -> Option<Value> {
    const PATH: &str = "config.merge.authorization";
    let mut block = Values(draft.values.take(PATH)?);
    let single = block.take("user").or_else(|| block.take("username"));
    if let Some(user) = single {
        block.0["users"] =
            json!([{ "user": user, "password": block.take("password").or_else(|| block.take("pass")) }]);
    }
    let users = users(draft, PATH, &mut block);
    note_remaining(draft, PATH, &block);
    if users.is_empty() {
        return None;
    }
    draft.note(
        PATH,
        &format!("its users are in the account {GLOBAL_USERS_ACCOUNT} instead of the global one"),
    );
    Some(json!({ "name": GLOBAL_USERS_ACCOUNT, "users": users }))
}

fn account(draft: &mut Draft, name: &str, mut block: Values) -> Option<Value> {
    let path = format!("config.merge.accounts.{name}");
    if !block.0.is_object() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c)) {
        draft.note(&path, "not carried over: an account needs a name of letters, digits, _ and -");
        return None;
    }
    let mut account = json!({ "name": name, "users": users(draft, &path, &mut block) });
    let is_enabled = match &block.0["jetstream"] {
        Value::String(word) => word.to_ascii_lowercase().starts_with("enable"),
        other => other.is_object() || *other == true,
    };
    account["jetstream"] = json!({ "enabled": is_enabled });
    if !block.0["jetstream"].is_object() {
        block.take("jetstream");
    }
    for (section, keys, field) in [
        ("jetstream", ["max_memory", "max_mem"], "maxMemory"),
        ("jetstream", ["max_file", "max_store"], "maxFile"),
        ("jetstream", ["max_streams", "streams"], "maxStreams"),
        ("jetstream", ["max_consumers", "consumers"], "maxConsumers"),
        ("limits", ["max_connections", "max_conn"], "maxConnections"),
        ("limits", ["max_leafnodes", "max_leafs"], "maxLeafnodes"),
        ("limits", ["max_subscriptions", "max_subs"], "maxSubscriptions"),
        ("limits", ["max_payload", "max_pay"], "maxPayload"),
    ] {
        if let Some(limit) = block.take_any(section, &keys).filter(|limit| *limit != -1) {
            account[section][field] = values::quantity(limit);
        }
    }
    for key in ["exports", "imports"] {
        if block.take(key).is_some() {
            draft.note(
                &format!("{path}.{key}"),
                "not carried over: only a NatsAccount has exports and imports",
            );
        }
    }
    note_remaining(draft, &path, &block);
    Some(account)
}

fn note_remaining(draft: &mut Draft, path: &str, block: &Values) {
    for key in block.remaining() {
        draft.note(&format!("{path}.{key}"), "not carried over");
    }
}

fn users(draft: &mut Draft, path: &str, block: &mut Values) -> Vec<Value> {
    let defaults =
        ["default_permissions", "default_permission", "permissions"].iter().find_map(|key| block.take(key));
    let mut users = Vec::new();
    for (index, entry) in block.take_list("users").into_iter().enumerate() {
        match user(draft, Values(entry), defaults.as_ref()) {
            Some(user) => users.push(user),
            None => draft.note(
                &format!("{path}.users[{index}]"),
                "not carried over: it lacks a password or nkey, or has a variable or option that cannot be converted",
            ),
        }
    }
    users
}

fn user(draft: &mut Draft, mut entry: Values, defaults: Option<&Value>) -> Option<Value> {
    let mut user = json!({ "name": null });
    let (name, nkey) = (entry.take("user").or_else(|| entry.take("username")), entry.take("nkey"));
    let password = entry.take("password").or_else(|| entry.take("pass"));
    if let Some(granted) = entry.take("permissions").or_else(|| defaults.cloned()) {
        user["permissions"] = permissions(Values(granted))?;
    }
    for name in entry.take_list("allowed_connection_types") {
        let (_, type_) = CONNECTION_TYPES
            .iter()
            .find(|it| name.as_str().is_some_and(|name| name.eq_ignore_ascii_case(it.0)))?;
        let mut types = user["connectionTypes"].as_array().cloned().unwrap_or_default();
        types.push(json!(type_));
        user["connectionTypes"] = types.into();
    }
    if !entry.remaining().is_empty() {
        return None;
    }
    let name = values::text(nkey.as_ref().or(name.as_ref())?)?;
    match nkey {
        Some(key) => user["publicKey"] = key,
        None => user["passwordSecretRef"] = draft.secret_ref(&password?, &format!("user-{name}"))?,
    }
    user["name"] = name.into();
    Some(user)
}

fn permissions(mut granted: Values) -> Option<Value> {
    if !granted.0.is_object() || values::is_indirect(&granted.0) {
        return None;
    }
    let mut converted = json!({});
    for (field, alias) in [("publish", "pub"), ("subscribe", "sub")] {
        let Some(rules) = granted.take(field).or_else(|| granted.take(alias)) else { continue };
        let mut rules = Values(if rules.is_object() { rules } else { json!({ "allow": rules }) });
        // An empty list is unset, which keeps its meaning: nats-server allows everything with it.
        for key in ["allow", "deny"] {
            if let Some(subjects) = rules.take(key) {
                converted[field][key] = if subjects.is_array() { subjects } else { json!([subjects]) };
            }
        }
        if !rules.remaining().is_empty() {
            return None;
        }
    }
    match granted.take("allow_responses") {
        None | Some(Value::Bool(false)) => {}
        Some(limits) => {
            converted["allowResponses"] =
                json!({ "max": limits.get("max").and_then(Value::as_i64).unwrap_or(1) });
            if let Some(ttl) = limits.get("expires").or_else(|| limits.get("ttl")) {
                converted["allowResponses"]["ttl"] = values::duration(ttl.clone());
            }
        }
    }
    granted.remaining().is_empty().then_some(converted)
}
