//! `auth_callout`.

use super::{Report, is_public_key, set, shown_key};
use crate::field::Field;
use crate::options::{AuthCallout, GLOBAL_ACCOUNT};
use crate::schema::Section;

/// Decodes `auth_callout`.
pub(super) fn decode(field: &Field<'_>, report: &mut Report) -> Option<AuthCallout> {
    let map = field.map(report)?;
    let (mut issuer, mut account, mut xkey) = (None, None, None);
    let (mut auth_users, mut allowed_accounts) = (Vec::new(), Vec::new());
    for inner in report.fields(Section::AuthCallout, map) {
        match inner.name() {
            "issuer" => issuer = key(&inner, 'A', "user to be a valid public account nkey", report),
            "xkey" => xkey = key(&inner, 'X', "xkey to be a valid public xkey", report),
            "account" => set(&mut account, inner.optional_string(report)),
            "auth_users" => auth_users = inner.names(report),
            _ => allowed_accounts = inner.names(report),
        }
    }
    if issuer.is_none() {
        report.error(field.position, "Authorization callouts require an issuer to be specified");
    } else if auth_users.is_empty() {
        report.error(field.position, "Authorization callouts require authorized users to be specified");
    }
    let account = account.unwrap_or_else(|| GLOBAL_ACCOUNT.into());
    Some(AuthCallout { issuer: issuer?, account, auth_users, xkey, allowed_accounts })
}

fn key(field: &Field<'_>, kind: char, expected: &str, report: &mut Report) -> Option<String> {
    let key = field.string(report)?;
    if !is_public_key(&key, kind) {
        report.error(&field.value.position, format!("Expected callout {expected}, got {}", shown_key(&key)));
    }
    Some(key)
}
