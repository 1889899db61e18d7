//! An entry of a Consumer's `keyRules`.

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The priority, weight and limits of each fairness key that a pattern matches.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KeyRule {
    /// A subject filter for the key's tokens, such as `acme`, `urgent.*` or `>`.
    #[schemars(length(min = 1, max = 256))]
    pub pattern: String,
    /// Keys with a higher priority go first. Defaults to 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = -1000, max = 1000))]
    pub priority: Option<i64>,
    /// The key's share of the workers while others of its priority wait. Defaults to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1000))]
    pub weight: Option<i64>,
    /// Maximum number of unanswered jobs. Waiting retries do not count. 0 pauses the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000))]
    pub running: Option<i64>,
    /// Maximum rate of attempts, such as `10/s`, `0.5/s` or `30/m`. A number is per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("minimum" = 1, "maximum" = 1_000_000))]
    pub rate: Option<IntOrString>,
    /// Number of attempts that may start at once after a pause. Defaults to one second of the rate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub burst: Option<i64>,
    /// Maximum number of unfinished jobs. The stream refuses further publishes of the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000))]
    pub backlog: Option<i64>,
}
