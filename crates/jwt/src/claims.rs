//! The claims that all token types share, and their conversion from and to tokens.

use nkeys::KeyPair;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha512_256};

use crate::issues::shorten;
use crate::json::{self, Object, is_default};
use crate::token::{self, Envelope};
use crate::{Error, Issue, Issues, KeyKind, Severity};

/// The version that [`Claims::encode`] writes.
const VERSION: u8 = 2;

/// The `nats` object of one token type.
pub trait Body: Serialize + DeserializeOwned + Default {
    /// The value of `nats.type`.
    const TYPE: &'static str;
    /// The kinds of key that may sign this type.
    const ISSUERS: &'static [KeyKind];
    /// The kind of key that the subject must be for encoding, if any.
    const SUBJECT: Option<KeyKind>;
    /// Whether tokens of any type decode as this one.
    const IS_GENERIC: bool = false;

    /// The body of a new token. It differs from `default()`, which is the meaning of absent fields.
    fn initial() -> Self {
        Self::default()
    }

    /// Adjusts a decoded body.
    fn after_decode(&mut self) {}

    /// Checks everything except expiry and trust in the issuer.
    fn check(claims: &Claims<Self>, issues: &mut Issues);
}

/// The payload of a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Claims<T> {
    /// The intended recipient.
    #[serde(rename = "aud", skip_serializing_if = "is_default")]
    pub audience: String,
    /// The last second of validity, or 0.
    #[serde(rename = "exp", skip_serializing_if = "is_default")]
    pub expires: i64,
    /// A hash of the other top-level claims. It does not cover `nats`.
    #[serde(rename = "jti", skip_serializing_if = "is_default")]
    pub id: String,
    /// The time of signing.
    #[serde(rename = "iat", skip_serializing_if = "is_default")]
    pub issued_at: i64,
    /// The public key that signed the token.
    #[serde(rename = "iss", skip_serializing_if = "is_default")]
    pub issuer: String,
    /// A display name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// The first second of validity, or 0.
    #[serde(rename = "nbf", skip_serializing_if = "is_default")]
    pub not_before: i64,
    /// The public key that the token describes.
    #[serde(rename = "sub", skip_serializing_if = "is_default")]
    pub subject: String,
    /// The claims of this token type.
    pub nats: T,
    /// The format version of the decoded token: 1 or 2.
    #[serde(skip)]
    pub version: u8,
}

impl<T: Body> Claims<T> {
    /// Unsigned claims. Accounts and users start without limits, and accounts without JetStream.
    pub fn new(subject: impl Into<String>) -> Self {
        Self { subject: subject.into(), nats: T::initial(), version: VERSION, ..Self::default() }
    }

    /// Decodes a token, and checks its type, the kind of its issuer and its signature.
    pub fn decode(token: &str) -> Result<Self, Error> {
        let (envelope, mut top) = Envelope::open(token)?;
        let mut nats = top.remove("nats").unwrap_or_else(|| Value::Object(Object::new()));
        let version = if T::IS_GENERIC {
            if envelope.has_v1_header { 1 } else { VERSION }
        } else {
            json::normalize(&mut nats);
            upgrade::<T>(&mut top, &mut nats)?
        };
        top.insert("nats".to_owned(), nats);
        let mut claims: Self =
            serde_json::from_value(Value::Object(top)).map_err(|error| Error::json("payload", &error))?;
        token::check_issuer(&claims.issuer, T::TYPE, T::ISSUERS)?;
        envelope.verify(&claims.issuer, version == 1)?;
        claims.version = version;
        claims.nats.after_decode();
        Ok(claims)
    }

    /// Sets the issuer, the time of issue and the ID, and returns the signed token. It does not validate.
    pub fn encode(&mut self, signer: &KeyPair, now: i64) -> Result<String, Error> {
        if self.subject.is_empty() || T::SUBJECT.is_some_and(|kind| !kind.matches(&self.subject)) {
            return Err(Error::Subject(T::TYPE));
        }
        let issuer = signer.public_key();
        token::check_issuer(&issuer, T::TYPE, T::ISSUERS)?;
        (self.issuer, self.issued_at, self.version) = (issuer, now, VERSION);
        self.id.clear();
        let mut top = self.to_json();
        if let Value::Object(top) = &mut top {
            top.retain(|name, _| name != "nats");
        }
        self.id = data_encoding::BASE32_NOPAD.encode(&Sha512_256::digest(top.to_string()));
        token::seal(&self.to_json(), signer)
    }

    /// The payload as JSON, with `nats.type` and `nats.version`.
    pub fn to_json(&self) -> Value {
        // Serialization fails only for maps whose keys are not strings, and the claims have none.
        let mut payload = serde_json::to_value(self).unwrap_or_default();
        if let Some(Value::Object(nats)) = payload.get_mut("nats") {
            if !T::IS_GENERIC {
                nats.insert("type".to_owned(), T::TYPE.into());
            }
            nats.insert("version".to_owned(), self.version.into());
        }
        payload
    }

    /// Returns the first error in the claims, or else whether they are expired or not yet valid.
    pub fn validate(&self, now: i64) -> Result<(), Issue> {
        self.validate_content()?;
        self.validate_time(now)
    }

    /// Returns the first error in the claims, whatever the time.
    pub fn validate_content(&self) -> Result<(), Issue> {
        let mut issues = Issues::default();
        T::check(self, &mut issues);
        issues.0.into_iter().find(|issue| issue.severity == Severity::Error).map_or(Ok(()), Err)
    }

    /// Checks `exp` and `nbf`.
    pub fn validate_time(&self, now: i64) -> Result<(), Issue> {
        let description = if self.is_expired(now) {
            "claim is expired"
        } else if self.not_before > now {
            "claim is not yet valid"
        } else {
            return Ok(());
        };
        Err(Issue { description: description.to_owned(), severity: Severity::Time })
    }

    /// All findings, including warnings.
    pub fn issues(&self, now: i64) -> Vec<Issue> {
        let mut issues = Issues(self.validate_time(now).err().into_iter().collect());
        T::check(self, &mut issues);
        issues.0
    }

    /// Whether the second named by `exp` is over.
    pub fn is_expired(&self, now: i64) -> bool {
        self.expires > 0 && now > self.expires
    }

    /// Whether the subject signed the token.
    pub fn is_self_signed(&self) -> bool {
        self.issuer == self.subject
    }
}

/// Checks the type and version, converts version 1 to version 2, and returns the original version.
fn upgrade<T: Body>(top: &mut Object, nats: &mut Value) -> Result<u8, Error> {
    let (kind, version) = match top.get("type").filter(|kind| *kind != "") {
        Some(kind) => (kind, 1),
        None => (&nats["type"], nats["version"].as_i64().unwrap_or(0)),
    };
    if kind != T::TYPE {
        let found = shorten(kind.as_str().unwrap_or_default().to_owned());
        return Err(Error::Type { expected: T::TYPE, found });
    }
    match (version, nats) {
        (1, Value::Object(nats)) => {
            json::upgrade(T::TYPE, top, nats);
            Ok(1)
        }
        (1, _) => Err(Error::Json("payload", "nats must be an object".to_owned())),
        (2, _) => Ok(VERSION),
        _ => Err(Error::Version(version)),
    }
}
