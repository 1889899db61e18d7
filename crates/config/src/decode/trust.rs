//! Operator mode: `operator`, `trusted_keys` and the `resolver` options.

use std::collections::BTreeMap;

use super::{Report, is_public_key, set, shown_key, tls};
use crate::Secret;
use crate::field::Field;
use crate::lang::{Map, Source};
use crate::options::{
    CacheResolver, FullResolver, Options, RESOLVER_CACHE_LIMIT_DEFAULT, RESOLVER_INTERVAL_DEFAULT,
    RESOLVER_TIMEOUT_DEFAULT, Resolver, Trust, TrustedOperator,
};
use crate::schema::Section;

const RESOLVER_FORMS: &str = "error parsing account resolver, should be MEM or URL(\"url\") or a map containing \
                              dir and type state=[FULL|CACHE])";

/// Decodes a top-level key of operator mode. False for other keys.
pub(super) fn decode(field: &Field<'_>, source: &dyn Source, trust: &mut Trust, report: &mut Report) -> bool {
    match field.name() {
        "operator" => trust.operators = operators(field, source, report),
        "trusted_keys" => trust.trusted_keys = keys(field, ('O', "trusted key", "operator"), report),
        "resolver_pinned_accounts" => {
            trust.pinned_accounts =
                keys(field, ('A', "pinned account key", "account"), report).into_iter().collect();
        }
        "resolver" => trust.resolver = resolver(field, report),
        "resolver_tls" => trust.resolver_tls = tls::decode(field, tls::Use::Clients, report),
        "resolver_preload" => trust.preload = preload(field, report),
        "default_sentinel" => trust.default_sentinel = sentinel(field, report),
        "allowed_algorithms" => trust.refuses_v1 = !allows_v1(field, report),
        _ => return false,
    }
    true
}

/// Fills in the options that default to values in the operator JWTs.
pub(super) fn apply_operators(options: &mut Options) {
    let trust = &mut options.trust;
    if trust.trusted_keys.is_empty() {
        trust.trusted_keys =
            trust.operators.iter().flat_map(TrustedOperator::account_signers).cloned().collect();
    }
    let [operator] = trust.operators.as_slice() else { return };
    if let (None, Some(url)) = (&trust.resolver, &operator.account_server_url) {
        trust.resolver = url_resolver(&format!("{}/accounts/", url.trim_end_matches('/')));
    }
    if options.system_account.is_none() {
        options.system_account.clone_from(&operator.system_account);
    }
}

fn operators(field: &Field<'_>, source: &dyn Source, report: &mut Report) -> Vec<TrustedOperator> {
    let mut operators = Vec::new();
    for (value, position) in field.strings(report).unwrap_or_default() {
        let text = source.read(value).or_else(|error| {
            // Every JWT starts with the encoding of `{"`.
            if value.starts_with("eyJ") { Ok(value.to_owned()) } else { Err(error) }
        });
        match text.and_then(|text| operator(&text)) {
            Ok(operator) => operators.push(operator),
            Err(error) => report.error(position, format!("error parsing operator JWT: {error}")),
        }
    }
    operators
}

fn operator(text: &str) -> Result<TrustedOperator, String> {
    let token = jwt::creds::jwt(text);
    let claims = jwt::OperatorClaims::decode(token).map_err(|error| error.to_string())?;
    let given = |text: String| (!text.is_empty()).then_some(text);
    Ok(TrustedOperator {
        jwt: token.to_owned(),
        claims: claims.clone(),
        key: claims.subject,
        signing_keys: claims.nats.signing_keys,
        strict_signing_key_usage: claims.nats.strict_signing_key_usage,
        system_account: given(claims.nats.system_account),
        account_server_url: given(claims.nats.account_server_url),
        assert_server_version: given(claims.nats.assert_server_version),
    })
}

/// Decodes `allowed_algorithms`. Each supported algorithm allows JWTs of version 2.
fn allows_v1(field: &Field<'_>, report: &mut Report) -> bool {
    let Some(names) = field.strings(report) else { return true };
    let (mut has_v1, mut has_v2) = (false, false);
    for (name, position) in names {
        match name.to_ascii_lowercase().as_str() {
            "ed25519" => has_v1 = true,
            "ed25519-nkey" => has_v2 = true,
            "ml-dsa-44" | "ml-dsa-65" | "ml-dsa-87" => report.warn(
                position,
                format!("skipping {name:?} in allowed_algorithms: post-quantum keys are not supported"),
            ),
            _ => report.error(
                position,
                format!("unsupported algorithm {name:?} in allowed_algorithms: use ed25519-nkey or ed25519"),
            ),
        }
    }
    if !has_v1 && !has_v2 {
        let message = "allowed_algorithms needs ed25519-nkey or ed25519: post-quantum keys are not supported";
        report.error(&field.value.position, message);
    }
    has_v1
}

fn preload(field: &Field<'_>, report: &mut Report) -> BTreeMap<String, String> {
    let mut tokens = BTreeMap::new();
    for (key, entry) in field.map(report).into_iter().flatten() {
        let Some(token) = (Field { value: &entry.value, ..*field }).text(report) else { continue };
        match jwt::AccountClaims::decode(token) {
            Ok(_) => drop(tokens.insert(key.clone(), token.to_owned())),
            Err(error) => report.error(&entry.value.position, format!("invalid account JWT: {error}")),
        }
    }
    tokens
}

fn sentinel(field: &Field<'_>, report: &mut Report) -> Option<Secret> {
    let token = field.text(report)?;
    let problem = match jwt::UserClaims::decode(token).map(|claims| claims.nats) {
        Err(error) => format!("default sentinel JWT not valid: {error}"),
        // A scoped signing key's template may make it a bearer token.
        Ok(user)
            if user.access.bearer_token || (!user.issuer_account.is_empty() && user.access.is_empty()) =>
        {
            return Some(Secret::new(token));
        }
        Ok(_) => "default sentinel must be a bearer token".to_owned(),
    };
    report.error(&field.value.position, problem);
    None
}

fn keys(field: &Field<'_>, (kind, name, role): (char, &str, &str), report: &mut Report) -> Vec<String> {
    let mut keys = Vec::new();
    for (key, position) in field.strings(report).unwrap_or_default() {
        if !is_public_key(key, kind) {
            report.error(position, format!("{name} {} is not a valid public {role} nkey", shown_key(key)));
        }
        keys.push(key.to_owned());
    }
    keys
}

fn resolver(field: &Field<'_>, report: &mut Report) -> Option<Resolver> {
    if let Some(map) = field.value.as_map() {
        return resolver_block(field, map, report);
    }
    let text = field.text(report)?.trim();
    let resolver = if is_memory(text) {
        Some(Resolver::Memory)
    } else {
        let argument = text.get(..4).filter(|start| start.eq_ignore_ascii_case("url(")).map(|_| &text[4..]);
        argument
            .and_then(|rest| rest.strip_suffix(')'))
            .and_then(|url| url_resolver(url.trim().trim_matches('"')))
    };
    if resolver.is_none() {
        report.error(&field.value.position, RESOLVER_FORMS);
    }
    resolver
}

fn is_memory(text: &str) -> bool {
    text.eq_ignore_ascii_case("mem") || text.eq_ignore_ascii_case("memory")
}

fn url_resolver(url: &str) -> Option<Resolver> {
    let (scheme, rest) = url.split_once("://")?;
    let url = format!("{}://{}/", scheme.to_ascii_lowercase(), rest.trim_end_matches('/'));
    (url.starts_with("http://") || url.starts_with("https://")).then(|| Resolver::Url(Secret::new(url)))
}

fn resolver_block(field: &Field<'_>, map: &Map, report: &mut Report) -> Option<Resolver> {
    let (mut kind, mut directory, mut allow_delete) = (String::new(), String::new(), false);
    let (mut hard_delete, mut limit, mut ttl, mut interval, mut timeout) = (None, None, None, None, None);
    for inner in report.fields(Section::Resolver, map) {
        let mut time = || inner.duration(report).filter(|time| !time.is_zero());
        match inner.name() {
            "ttl" => ttl = time(),
            "interval" => interval = time(),
            "timeout" => timeout = time(),
            "type" => set(&mut kind, inner.text(report).map(str::to_ascii_lowercase)),
            "dir" => set(&mut directory, inner.string(report)),
            "allow_delete" => set(&mut allow_delete, inner.boolean(report)),
            "hard_delete" => hard_delete = inner.boolean(report),
            _ => {
                limit = inner
                    .integer(report)
                    .and_then(|limit| u64::try_from(limit).ok())
                    .filter(|limit| *limit > 0)
            }
        }
    }
    let timeout = timeout.unwrap_or(RESOLVER_TIMEOUT_DEFAULT);
    let problem = match kind.as_str() {
        kind if is_memory(kind) => return Some(Resolver::Memory),
        "cache" | "full" if directory.is_empty() => "dir has no value and needs to point to a directory",
        "cache" if interval.is_some() => "CACHE does not accept sync",
        "cache" if allow_delete => "CACHE does not accept allow_delete",
        "cache" if hard_delete.is_some() => "CACHE does not accept hard_delete",
        "cache" => {
            let limit = limit.unwrap_or(RESOLVER_CACHE_LIMIT_DEFAULT);
            return Some(Resolver::Cache(CacheResolver { directory, limit, ttl, timeout }));
        }
        "full" if ttl.is_some() => "FULL does not accept ttl",
        "full" if hard_delete == Some(true) && !allow_delete => "hard_delete has no effect without delete",
        "full" => {
            let (hard_delete, interval) =
                (hard_delete.unwrap_or_default(), interval.unwrap_or(RESOLVER_INTERVAL_DEFAULT));
            let full = FullResolver { directory, allow_delete, hard_delete, interval, limit, timeout };
            return Some(Resolver::Full(full));
        }
        _ => RESOLVER_FORMS,
    };
    report.error(field.position, problem);
    None
}
