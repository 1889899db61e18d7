//! Activation tokens. The exporter signs one for each account that may import a private export.

use serde::{Deserialize, Serialize};

use crate::json::is_default;
use crate::{Body, Claims, ExportType, Issues, KeyKind};

/// The `nats` object of an activation token. The token's subject is the importing account.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Activation {
    /// The subjects that may be imported.
    pub subject: String,
    /// Stream or service.
    #[serde(skip_serializing_if = "is_default")]
    pub kind: ExportType,
    /// The exporting account, if a signing key signed the token.
    #[serde(skip_serializing_if = "is_default")]
    pub issuer_account: String,
    /// Labels.
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
}

impl Body for Activation {
    const TYPE: &'static str = "activation";
    const ISSUERS: &'static [KeyKind] = &[KeyKind::Account, KeyKind::Operator];
    const SUBJECT: Option<KeyKind> = Some(KeyKind::Account);

    fn check(claims: &Claims<Self>, issues: &mut Issues) {
        if claims.nats.kind == ExportType::Missing {
            issues.error("activation token needs the kind stream or service");
        }
        issues.check_subject("activation subject", &claims.nats.subject);
        issues.check_optional_key("issuer_account", &claims.nats.issuer_account, KeyKind::Account);
    }
}
