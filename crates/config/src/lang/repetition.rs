//! A repeated key replaces the earlier one, as in nats-server, unless that would drop a protection.

use std::collections::BTreeSet;

use super::value::{Entry, Kind, Value};
use crate::diagnostic::Diagnostic;

/// The keys of each protection that a block can have. Its replacement must have the protection too.
///
/// The parser knows no sections, so it cannot ask the schema. A test compares the aliases of the two.
const PROTECTIONS: [(&str, &[&str]); 8] = [
    ("login", &["user", "username", "token", "users", "nkey", "auth_callout", "auth_hook"]),
    ("permissions", &["permission", "permissions", "default_permission", "default_permissions"]),
    ("deny rule", &["deny", "deny_import", "deny_imports", "deny_export", "deny_exports"]),
    ("tls block", &["tls"]),
    (
        "check of certificates",
        &["verify", "verify_and_map", "verify_cert_and_check_known_urls", "pinned_certs"],
    ),
    (
        "check of origins",
        &[
            "same_origin",
            "allowed_origin",
            "allowed_origins",
            "allow_origin",
            "allow_origins",
            "origin",
            "origins",
        ],
    ),
    ("encryption key", &["key", "ek", "encryption_key"]),
    ("proxy_required", &["proxy_required"]),
];

/// Keys whose whole value is a restriction, so that any other value drops some of it.
const RESTRICTIONS: [&[&str]; 3] =
    [PROTECTIONS[1].1, PROTECTIONS[2].1, &["publish", "pub", "import", "subscribe", "sub", "export"]];

/// Fails if `later`, under the key `written`, would drop a protection of `earlier`. The value of a variable stays in use.
pub(crate) fn check_replacement(written: &str, earlier: &Entry, later: &Entry) -> Result<(), Diagnostic> {
    if earlier.is_referenced || earlier.value == later.value {
        return Ok(());
    }
    let at = &earlier.key_position;
    let message = if RESTRICTIONS.iter().any(|keys| is_among(written, keys)) {
        format!("this {written} would replace the one at {at}: merge the two")
    } else if let Some(dropped) = protections(&earlier.value).difference(&protections(&later.value)).next()
        && !turns_off(&later.value)
    {
        format!("this {written} has no {dropped}, and would replace the one at {at}: merge the two")
    } else {
        return Ok(());
    };
    Err(Diagnostic::at(&later.key_position, message))
}

fn is_among(written: &str, keys: &[&str]) -> bool {
    keys.iter().any(|key| key.eq_ignore_ascii_case(written))
}

/// Whether the value ends the earlier block on purpose.
fn turns_off(value: &Value) -> bool {
    match &value.kind {
        Kind::Map(block) => block.is_empty(),
        Kind::String(text) => text.eq_ignore_ascii_case("disabled"),
        kind => *kind == Kind::Bool(false),
    }
}

/// The protections that a block names at any depth, also to turn them off.
fn protections(value: &Value) -> BTreeSet<&'static str> {
    let mut found = BTreeSet::new();
    for (key, entry) in value.as_map().into_iter().flatten() {
        found.extend(PROTECTIONS.iter().filter(|(_, keys)| is_among(key, keys)).map(|(name, _)| *name));
        found.extend(protections(&entry.value));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_alias_of_a_listed_key_is_listed() {
        // These are aliases only in the items of lists, which `protections` does not enter.
        let in_lists = ["authorization", "seed", "public_key"];
        for listed in PROTECTIONS.iter().map(|(_, keys)| *keys).chain(RESTRICTIONS) {
            let keys = crate::schema::keys().filter(|key| listed.contains(&key.name));
            for alias in keys.flat_map(|key| key.aliases).filter(|alias| !in_lists.contains(alias)) {
                assert!(listed.contains(alias), "{alias} is missing from {listed:?}");
            }
        }
    }
}
