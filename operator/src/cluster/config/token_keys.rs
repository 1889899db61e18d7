//! The public keys that sign ServiceAccount tokens.
//!
//! The operator copies them from the API server into the configuration Secret. Servers then verify tokens offline
//! and need neither a token of their own nor a route to the API server.

use crd::NatsCluster;
use kube::Client;
use serde_json::{Value, json};

use crate::cluster::observed::Observed;
use crate::context::Context;
use crate::error::{Error, describe};

/// The issuer and its keys.
pub struct Keys {
    /// The `iss` claim of the tokens.
    pub issuer: String,
    /// A JWKS (RFC 7517) with the issuer as an extra member, so that the stored copy is complete.
    pub text: String,
}

/// The current keys; `None` unless ServiceAccount login is enabled. Falls back to the stored keys.
///
/// # Errors
/// If the API server does not provide them and none are stored.
pub async fn current(
    context: &Context,
    cluster: &NatsCluster,
    observed: &Observed<'_>,
) -> Result<Option<Keys>, Error> {
    if cluster.spec.auth.service_accounts.is_none() {
        return Ok(None);
    }
    let error = match fetch(&context.client).await {
        Ok(keys) => return Ok(Some(keys)),
        Err(problem) => Error::TokenKeys(problem),
    };
    let stored = observed.live.token_keys.as_ref().and_then(|text| serde_json::from_str::<Value>(text).ok());
    let Some(keys) = stored.and_then(|stored| combine(&stored, &stored)) else { return Err(error) };
    tracing::warn!(%error, "using the stored ServiceAccount token keys");
    Ok(Some(keys))
}

async fn fetch(client: &Client) -> Result<Keys, String> {
    let get = async |path: &str| {
        let request = hyper::Request::get(path).body(Vec::new()).map_err(|error| error.to_string())?;
        client.request::<Value>(request).await.map_err(|error| describe(&error))
    };
    let discovery = get("/.well-known/openid-configuration").await?;
    let set = get("/openid/v1/jwks").await?;
    combine(&discovery, &set).ok_or_else(|| "the response has no issuer or no keys".to_owned())
}

fn combine(discovery: &Value, set: &Value) -> Option<Keys> {
    let issuer = discovery["issuer"].as_str()?;
    let mut keys = set["keys"].as_array().filter(|keys| !keys.is_empty())?.clone();
    // API servers may list the same keys in different orders, which must not cause reloads.
    keys.sort_by_cached_key(Value::to_string);
    Some(Keys { issuer: issuer.to_owned(), text: json!({ "issuer": issuer, "keys": keys }).to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_ignores_key_order_and_is_its_own_fallback() {
        let text = |keys: Value| {
            combine(&json!({"issuer": "https://i"}), &json!({ "keys": keys })).map(|keys| keys.text)
        };
        let stored = text(json!([{"kid": "b"}, {"kid": "a"}])).unwrap();
        assert_eq!(text(json!([{"kid": "a"}, {"kid": "b"}])).as_ref(), Some(&stored));
        assert_eq!(text(json!([])), None);
        let parsed = serde_json::from_str(&stored).unwrap();
        let keys = combine(&parsed, &parsed).unwrap();
        assert_eq!((keys.issuer.as_str(), keys.text), ("https://i", stored));
    }
}
