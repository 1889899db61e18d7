//! Rewrites a token's JSON into the form that the claim types deserialize.
//!
//! nats-server matches field names without regard to case and treats `null` as an absent field. Doing the same
//! matters: a `"Deny"` list that only nats-server understood would grant more here than there.

use serde_json::{Map, Value};

use crate::NO_LIMIT;

/// Fields whose keys are data, so that their case is significant.
const MAPS: [&str; 3] = ["mappings", "revocations", "tiered_limits"];

pub(crate) type Object = Map<String, Value>;

/// For `skip_serializing_if`.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Lower-cases the field names of one object and drops its null fields.
pub(crate) fn normalize_fields(object: &mut Object) {
    let is_normal = |(name, value): (&String, &Value)| {
        !value.is_null() && !name.contains(|c: char| c.is_ascii_uppercase())
    };
    if !object.iter().all(is_normal) {
        let fields = std::mem::take(object).into_iter().filter(|(_, value)| !value.is_null());
        *object = fields.map(|(name, value)| (name.to_ascii_lowercase(), value)).collect();
    }
}

/// Normalizes every object in `value`. The JSON parser limits the depth to 128.
pub(crate) fn normalize(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::Object(object) => {
            normalize_fields(object);
            for (name, field) in object {
                match field {
                    Value::Object(map) if MAPS.contains(&name.as_str()) => {
                        map.retain(|_, value| !value.is_null());
                        map.values_mut().for_each(normalize);
                    }
                    _ => normalize(field),
                }
            }
        }
        _ => {}
    }
}

/// Makes absent `subs`, `data` and `payload` unlimited. Elsewhere, an absent limit is zero.
pub(crate) fn default_to_unlimited(limits: &mut Object) {
    for name in ["subs", "data", "payload"] {
        limits.entry(name).or_insert(Value::from(NO_LIMIT));
    }
}

/// Converts a version 1 token, which has some of the `nats` fields at the top level.
pub(crate) fn upgrade(kind: &str, top: &mut Object, nats: &mut Object) {
    match kind {
        "account" => {
            keep(nats, "imports exports limits signing_keys revocations");
            if let Some(Value::Object(limits)) = nats.get_mut("limits") {
                keep(limits, "subs data payload imports exports wildcards disallow_bearer conn leaf");
            }
        }
        "activation" => {
            keep(nats, "subject type");
            if let Some(kind) = nats.remove("type") {
                nats.insert("kind".to_owned(), kind);
            }
        }
        "operator" => keep(nats, "signing_keys account_server_url operator_service_urls system_account"),
        "user" => {
            keep(nats, "pub sub resp src times times_location subs data payload bearer_token");
            default_to_unlimited(nats);
        }
        _ => {}
    }
    for name in ["tags", "issuer_account"] {
        if let Some(value) = top.remove(name) {
            nats.insert(name.to_owned(), value);
        }
    }
}

fn keep(object: &mut Object, names: &str) {
    object.retain(|name, _| names.split(' ').any(|kept| kept == name));
}
