//! An OIDC issuer on loopback, and keys that sign tokens.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use parking_lot::{Mutex, MutexGuard};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use testkit::certs::{Authority, Identity};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;

pub(super) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// An ES256 signing key.
pub(super) struct Key {
    id: String,
    pair: EcdsaKeyPair,
}

impl Key {
    pub(super) fn new(id: &str) -> Self {
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
        Self { id: id.into(), pair: EcdsaKeyPair::from_pkcs8(&ES256, document.as_ref(), &random).unwrap() }
    }

    /// A key set with only this key.
    pub(super) fn jwks(&self) -> String {
        let point = self.pair.public_key().as_ref();
        let (x, y) = (BASE64.encode(&point[1..33]), BASE64.encode(&point[33..]));
        json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": self.id, "x": x, "y": y}]}).to_string()
    }

    /// A token for subject `web` and audience `nats` that lasts an hour, unless `changes` says otherwise.
    pub(super) fn token(&self, issuer: &str, changes: &Value) -> String {
        let mut claims = json!({"iss": issuer, "aud": ["nats"], "sub": "web", "exp": now() + 3600});
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let header = json!({"alg": "ES256", "kid": self.id});
        let signed = format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()));
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", BASE64.encode(signature))
    }
}

/// The issuer's behaviour, which a test may change at any time.
#[derive(Default)]
pub(super) struct State {
    pub(super) discovery: Value,
    pub(super) jwks: String,
    /// Requests without this token get status 401.
    pub(super) bearer: Option<String>,
    /// Requests get no answer.
    pub(super) hangs: bool,
    pub(super) key_requests: usize,
}

pub(super) struct Issuer {
    pub(super) url: String,
    state: Arc<Mutex<State>>,
}

impl Issuer {
    /// Publishes the key, over HTTPS if an authority is given.
    pub(super) async fn start(key: &Key, authority: Option<&Authority>) -> Self {
        Self::start_as(key, authority.map(|authority| authority.server("issuer"))).await
    }

    /// Publishes the key, over HTTPS if a certificate is given.
    pub(super) async fn start_as(key: &Key, identity: Option<Identity>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tls = identity.as_ref().map(Identity::acceptor);
        let url =
            format!("{}://{}", if tls.is_some() { "https" } else { "http" }, listener.local_addr().unwrap());
        let discovery = json!({"issuer": url, "jwks_uri": format!("{url}/keys")});
        let state = Arc::new(Mutex::new(State { discovery, jwks: key.jwks(), ..State::default() }));
        let shared = Arc::clone(&state);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (state, tls) = (Arc::clone(&shared), tls.clone());
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => answer(tls.accept(stream).await?, &state).await,
                        None => answer(stream, &state).await,
                    }
                });
            }
        });
        Self { url, state }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

async fn answer(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    state: &Mutex<State>,
) -> std::io::Result<()> {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        request.push(stream.read_u8().await?.into());
    }
    let Some((status, body)) = respond(&request, &mut state.lock()) else {
        return std::future::pending().await;
    };
    let response = format!("HTTP/1.1 {status} -\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await
}

fn respond(request: &str, state: &mut State) -> Option<(u16, String)> {
    let is_allowed =
        state.bearer.as_ref().is_none_or(|token| request.contains(&format!(": Bearer {token}\r\n")));
    Some(match request.split(' ').nth(1) {
        _ if state.hangs => return None,
        _ if !is_allowed => (401, String::new()),
        Some("/.well-known/openid-configuration") => (200, state.discovery.to_string()),
        Some("/keys") => {
            state.key_requests += 1;
            (200, state.jwks.clone())
        }
        _ => (404, String::new()),
    })
}
