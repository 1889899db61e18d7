//! Claims of any type. A request to delete accounts is such a token.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{Body, Claims, Issues, KeyKind};

/// An uninterpreted `nats` object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generic(pub Map<String, Value>);

impl Body for Generic {
    const TYPE: &'static str = "generic";
    const ISSUERS: &'static [KeyKind] =
        &[KeyKind::Operator, KeyKind::Account, KeyKind::User, KeyKind::Server, KeyKind::Cluster];
    const SUBJECT: Option<KeyKind> = None;
    const IS_GENERIC: bool = true;

    fn check(_: &Claims<Self>, _: &mut Issues) {}
}
