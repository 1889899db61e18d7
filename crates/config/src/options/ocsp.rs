//! OCSP stapling and peer checks.

use std::time::Duration;

/// `ocsp`: stapling for the server's own certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ocsp {
    /// The option is present. Without it, a missing staple is only a warning.
    pub is_configured: bool,
    /// `mode`.
    pub mode: OcspMode,
    /// `url` or `urls`, instead of the responders named in the certificate.
    pub urls: Vec<String>,
    /// `allowed_clockskew`.
    pub allowed_clock_skew: Duration,
}

impl Default for Ocsp {
    fn default() -> Self {
        Self {
            is_configured: false,
            mode: OcspMode::default(),
            urls: Vec::new(),
            allowed_clock_skew: Duration::from_secs(30),
        }
    }
}

/// Certificates that get a staple.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OcspMode {
    /// Those with the must-staple extension.
    #[default]
    Auto,
    /// All. The server stops if one is revoked.
    Always,
    /// Those with the must-staple extension. The server stops if one is revoked.
    Must,
    /// None.
    Never,
}

/// `ocsp_peer` of a `tls` block, with `verify` on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OcspPeer {
    /// `ca_timeout`.
    pub ca_timeout: Duration,
    /// `allowed_clockskew`.
    pub allowed_clock_skew: Duration,
    /// `cache_ttl_when_next_update_unset`.
    pub ttl_without_next_update: Duration,
    /// `warn_only`.
    pub warn_only: bool,
    /// `unknown_is_good`.
    pub unknown_is_good: bool,
    /// `allow_when_ca_unreachable`.
    pub allow_when_ca_unreachable: bool,
}

impl Default for OcspPeer {
    fn default() -> Self {
        Self {
            ca_timeout: Duration::from_secs(2),
            allowed_clock_skew: Duration::from_secs(30),
            ttl_without_next_update: Duration::from_secs(3600),
            warn_only: false,
            unknown_is_good: false,
            allow_when_ca_unreachable: false,
        }
    }
}

/// `ocsp_cache`: the cache of responses about peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OcspCache {
    /// False for `type: none`.
    pub is_enabled: bool,
    /// `local_store`.
    pub directory: String,
    /// `preserve_revoked`: keep revoked responses after they expire.
    pub preserve_revoked: bool,
    /// `save_interval`.
    pub save_interval: Duration,
}

impl Default for OcspCache {
    fn default() -> Self {
        Self {
            is_enabled: true,
            directory: "_rc_".into(),
            preserve_revoked: false,
            save_interval: Duration::from_secs(300),
        }
    }
}
