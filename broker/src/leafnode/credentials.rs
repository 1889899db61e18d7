//! The credentials that this server presents to a hub.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config::options::{LeafRemote, LeafUrl};
use nkeys::KeyPair;
use protocol::info::LeafConnect;

use crate::base::text_file;

/// A CONNECT with only the credentials. The creds file is read for each attempt, so it can be replaced without a
/// reload. A user name or token in the URL is sent as well, for auth callout.
pub(super) async fn present(remote: &LeafRemote, url: &LeafUrl, nonce: &str) -> Result<LeafConnect, String> {
    let mut connect = LeafConnect::default();
    if let Some(path) = &remote.credentials {
        let owned = path.clone();
        let text = tokio::task::spawn_blocking(|| text_file::read(owned)).await;
        let text = text.map_err(std::io::Error::other).flatten();
        let text = text.map_err(|error| format!("cannot read the credentials file {path:?}: {error}"))?;
        let (token, key) = jwt::creds::login(&text)
            .filter(|(token, _)| jwt::UserClaims::decode(token).is_ok())
            .ok_or_else(|| format!("the credentials file {path:?} must hold a user JWT and its seed"))?;
        (connect.jwt, connect.sig) = (token.to_owned(), sign(&key, nonce)?);
    } else if let Some(seed) = &remote.nkey {
        let key = KeyPair::from_seed(seed.expose()).map_err(|_| "the remote's nkey is not a valid seed")?;
        (connect.nkey, connect.sig) = (key.public_key(), sign(&key, nonce)?);
    }
    let mut addresses = std::iter::once(url).chain(&remote.urls).map(|url| &url.address);
    if let Some((user, password)) =
        addresses.find_map(|address| Some((address.username.as_ref()?, &address.password)))
    {
        connect.user.clone_from(user);
        match password {
            Some(password) => password.expose().clone_into(&mut connect.pass),
            None => connect.auth_token.clone_from(user),
        }
    }
    Ok(connect)
}

fn sign(key: &KeyPair, nonce: &str) -> Result<String, String> {
    // NATS reserves such nonces, so that a hub cannot obtain the signature of a document.
    if nonce.starts_with('{') {
        return Err("the hub's nonce is not valid".to_owned());
    }
    let signature = key.sign(nonce.as_bytes()).map_err(|error| format!("cannot sign the nonce: {error}"))?;
    Ok(URL_SAFE_NO_PAD.encode(signature))
}
