//! NATS JSON Web Tokens: decoding, signature checks, validation and encoding.
//!
//! [`Claims::decode`] proves only that the token's own issuer signed it. The caller decides whether it trusts
//! that issuer, and then calls [`Claims::validate`]. Times are Unix seconds, and 0 means "not set".

mod account;
mod activation;
mod authorization;
mod claims;
pub mod creds;
mod exports;
mod generic;
mod imports;
mod issues;
mod json;
mod key;
mod limits;
mod operator;
mod signing_keys;
mod template;
mod token;
mod user;

pub use account::{ANY_ACCOUNT, Account, ExternalAuthorization, MessageTrace, WeightedMapping};
pub use activation::Activation;
pub use authorization::{
    AuthorizationRequest, AuthorizationResponse, ClientInformation, ClientTls, ConnectOptions, ServerId,
};
pub use claims::{Body, Claims};
pub use exports::{Export, ExportType, INFO_BYTES_MAX, Revocations, Sampling, ServiceLatency};
pub use generic::Generic;
pub use imports::Import;
pub use issues::{ISSUES_MAX, Issue, Issues, Severity, split_url};
pub use key::KeyKind;
pub use limits::{AccountLimits, JetStreamLimits, NatsLimits};
pub use nkeys::KeyPair;
pub use operator::{Operator, parse_version};
pub use signing_keys::{SigningKeys, UserScope};
pub use template::TemplateError;
pub use token::{Error, TOKEN_BYTES_MAX, has_v1_header, unverified_expiry};
pub use user::{Permission, Permissions, ResponsePermission, TimeRange, User, UserAccess, parse_cidr};

/// An operator JWT.
pub type OperatorClaims = Claims<Operator>;
/// An account JWT.
pub type AccountClaims = Claims<Account>;
/// A user JWT.
pub type UserClaims = Claims<User>;
/// An activation token, which lets one account import a private export.
pub type ActivationClaims = Claims<Activation>;
/// The request that a server sends to an auth callout service.
pub type AuthorizationRequestClaims = Claims<AuthorizationRequest>;
/// The response of an auth callout service.
pub type AuthorizationResponseClaims = Claims<AuthorizationResponse>;
/// A JWT of any type, with its `nats` object left as JSON.
pub type GenericClaims = Claims<Generic>;

/// The value of a limit that does not apply.
pub const NO_LIMIT: i64 = -1;
