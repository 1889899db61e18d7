//! Creates nkeys, and the JWTs of operators, accounts and users.
//!
//! Claims are plain JSON and are signed here, so tests do not depend on the server's own encoder and can
//! create invalid claims too. Each `claims` argument is a JSON merge patch (RFC 7396) over the defaults of
//! `nsc`: `json!({"exp": 1, "nats": {"limits": {"conn": 2}}})`.

use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use nkeys::KeyPair;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::{Client, Server};

const HEADER: &str = r#"{"typ":"JWT","alg":"ed25519-nkey"}"#;

/// The current time in Unix seconds, as claims hold it.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// An nkey pair.
#[derive(Debug, Clone)]
pub struct Key(KeyPair);

impl Key {
    /// A new operator key.
    pub fn operator() -> Self {
        Self(KeyPair::new_operator())
    }

    /// A new account key.
    pub fn account() -> Self {
        Self(KeyPair::new_account())
    }

    /// A new user key.
    pub fn user() -> Self {
        Self(KeyPair::new_user())
    }

    /// The public key.
    pub fn public(&self) -> String {
        self.0.public_key()
    }

    /// The seed.
    pub fn seed(&self) -> String {
        self.0.seed().unwrap_or_else(|error| panic!("seed: {error}"))
    }

    /// The signature of `text` in base64url, as CONNECT and JWTs carry it.
    pub fn sign(&self, text: &str) -> String {
        URL_SAFE_NO_PAD.encode(self.0.sign(text.as_bytes()).unwrap_or_else(|error| panic!("sign: {error}")))
    }

    /// Signs the nonce in the client's first INFO.
    pub fn sign_nonce(&self, client: &Client) -> String {
        let nonce = client.infos.first().and_then(|info| info["nonce"].as_str());
        self.sign(nonce.unwrap_or_else(|| panic!("INFO has no nonce: {:?}", client.infos)))
    }

    /// Signs claims of any type. `iss`, `iat`, `jti` and `nats.version` are added unless `claims` has them.
    pub fn issue(&self, claims: Value) -> String {
        let mut all = merged(json!({"iss": self.public(), "iat": now(), "nats": {"version": 2}}), claims);
        if all.get("jti").is_none() {
            all["jti"] = data_encoding::HEXUPPER.encode(&Sha256::digest(all.to_string())).into();
        }
        let signed = [HEADER, &all.to_string()].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
        format!("{signed}.{}", self.sign(&signed))
    }

    /// Signs the JWT of an account that has no limits and no JetStream.
    pub fn issue_account(&self, account: &Self, claims: Value) -> String {
        let limits = json!({
            "subs": -1, "data": -1, "payload": -1, "imports": -1, "exports": -1, "wildcards": true,
            "conn": -1, "leaf": -1,
        });
        let defaults = json!({"sub": account.public(), "nats": {"type": "account", "limits": limits}});
        self.issue(merged(defaults, claims))
    }

    /// Creates a user without limits. If this is a signing key, `claims` must set `nats.issuer_account`.
    pub fn issue_user(&self, claims: Value) -> User {
        self.issue_user_for(
            Self::user(),
            merged(json!({"nats": {"subs": -1, "data": -1, "payload": -1}}), claims),
        )
    }

    /// Creates a user of `account` with this scoped signing key. Such a user has no limits of its own.
    pub fn issue_scoped_user(&self, account: &Self, claims: Value) -> User {
        self.issue_user_for(
            Self::user(),
            merged(json!({"nats": {"issuer_account": account.public()}}), claims),
        )
    }

    fn issue_user_for(&self, key: Self, claims: Value) -> User {
        let jwt = self.issue(merged(json!({"sub": key.public(), "nats": {"type": "user"}}), claims));
        User { key, jwt }
    }
}

/// A user's key and JWT.
#[derive(Debug, Clone)]
pub struct User {
    /// The key that signs the nonce.
    pub key: Key,
    /// The user JWT.
    pub jwt: String,
}

impl User {
    /// The CONNECT fields for a client that has received INFO.
    pub fn fields(&self, client: &Client) -> Value {
        json!({"jwt": self.jwt, "sig": self.key.sign_nonce(client)})
    }

    /// Logs in, and requires that the server accepts.
    pub async fn connect(&self, server: &Server) -> Client {
        let mut client = Client::open(server.client_addr()).await;
        client.connect(self.fields(&client)).await;
        client
    }

    /// Sends CONNECT and PING, and reads no answer.
    pub async fn attempt(&self, server: &Server) -> Client {
        let mut client = Client::open(server.client_addr()).await;
        let fields = merged(json!({"verbose": false}), self.fields(&client));
        client.send(format!("CONNECT {fields}\r\nPING\r\n")).await;
        client
    }

    /// The contents of a credentials file.
    pub fn creds(&self) -> String {
        let block =
            |name: &str, text: &str| format!("-----BEGIN {name}-----\n{text}\n------END {name}------\n");
        format!("{}\n{}", block("NATS USER JWT", &self.jwt), block("USER NKEY SEED", &self.key.seed()))
    }
}

/// An operator with a system account.
#[derive(Debug, Clone)]
pub struct Operator {
    /// The operator's identity key.
    pub key: Key,
    /// The self-signed operator JWT.
    pub jwt: String,
    /// The key of the system account.
    pub system: Key,
    /// The JWT of the system account.
    pub system_jwt: String,
}

impl Default for Operator {
    fn default() -> Self {
        Self::new(json!({}))
    }
}

impl Operator {
    /// Creates an operator and its system account, named `SYS`.
    pub fn new(claims: Value) -> Self {
        let (key, system) = (Key::operator(), Key::account());
        let defaults = json!({
            "sub": key.public(), "name": "test",
            "nats": {"type": "operator", "system_account": system.public()},
        });
        let jwt = key.issue(merged(defaults, claims));
        let system_jwt = key.issue_account(&system, json!({"name": "SYS"}));
        Self { key, jwt, system, system_jwt }
    }

    /// Signs an account with the operator's identity key.
    pub fn account(&self, account: &Key, claims: Value) -> String {
        self.key.issue_account(account, claims)
    }

    /// Server configuration with this `resolver` value. It preloads the system account and `accounts`.
    pub fn config(&self, resolver: &str, accounts: &[&str]) -> String {
        let entry =
            |jwt: &str| format!("  {}: \"{jwt}\"\n", payload(jwt)["sub"].as_str().unwrap_or_default());
        let preload: String = accounts.iter().copied().chain([self.system_jwt.as_str()]).map(entry).collect();
        format!(
            "operator: \"{}\"\nsystem_account: {}\nresolver: {resolver}\nresolver_preload {{\n{preload}}}\n",
            self.jwt,
            self.system.public()
        )
    }

    /// Server configuration with a memory resolver.
    pub fn memory_config(&self, accounts: &[&str]) -> String {
        self.config("MEMORY", accounts)
    }

    /// A client of the system account.
    pub async fn system_client(&self, server: &Server) -> Client {
        self.system.issue_user(json!({"name": "sys"})).connect(server).await
    }
}

/// The claims of a JWT. The signature is not checked.
pub fn payload(jwt: &str) -> Value {
    let part = jwt.split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
    part.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_else(|| panic!("not a JWT: {jwt}"))
}

/// Applies a JSON merge patch: objects merge, `null` removes a field, and other values replace.
pub fn merged(target: Value, patch: Value) -> Value {
    match (target, patch) {
        (Value::Object(mut target), Value::Object(patch)) => {
            for (name, value) in patch {
                let old = target.remove(&name).unwrap_or_default();
                if !value.is_null() {
                    target.insert(name, merged(old, value));
                }
            }
            Value::Object(target)
        }
        (_, patch) => patch,
    }
}
