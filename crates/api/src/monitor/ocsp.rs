//! The `ocsp_peer_cache` member of `/varz`.

use serde::{Deserialize, Serialize};

use crate::optional::is_zero;

/// Statistics of the cache of OCSP responses about peers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the fields have nats-server's self-explanatory names")]
pub struct OcspCacheVarz {
    pub cache_type: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub cache_hits: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub cache_misses: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub cached_responses: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub cached_revoked_responses: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub cached_good_responses: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub cached_unknown_responses: i64,
}
