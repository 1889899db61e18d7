//! Keys of OCSP stapling and peer checks.

use super::{BLOCK, HOT, Key, Section, key, optional};

#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    key(Section::Top, "ocsp", &[], HOT, ["boolean or map", "auto", "OCSP stapling. `true` is `auto` and `false` is `never`."]),
    key(Section::Top, "ocsp_cache", &[], HOT, ["boolean or map", "true", "Cache of OCSP responses about peers."]),
    optional(Section::Tls, "ocsp_peer", &[], BLOCK, ["boolean or map", "false", "Check the peer's certificates with OCSP."]),
    key(Section::Ocsp, "mode", &[], BLOCK, ["`auto`, `must`, `always` or `never`", "auto", "`auto` and `must` staple only must-staple certificates. With `must` and `always`, a revoked certificate stops the server."]),
    key(Section::Ocsp, "urls", &["url"], BLOCK, ["URL or list", "from the certificate", "OCSP responders."]),
    key(Section::Ocsp, "allowed_clockskew", &[], BLOCK, ["seconds or duration", "30s", "Tolerance for the times of a staple, and of a route or gateway peer's status; at most 5m."]),
    key(Section::OcspCache, "type", &[], BLOCK, ["`local` or `none`", "local", "Kind of cache."]),
    key(Section::OcspCache, "local_store", &[], BLOCK, ["directory", "`_rc_`", "Directory of the cache file."]),
    key(Section::OcspCache, "preserve_revoked", &[], BLOCK, ["boolean", "false", "Keep revoked responses after they expire."]),
    key(Section::OcspCache, "save_interval", &[], BLOCK, ["seconds or duration", "5m", "Time between writes of the cache file; at least 1s."]),
    key(Section::OcspPeer, "verify", &[], BLOCK, ["boolean", "false", "Enables the check."]),
    key(Section::OcspPeer, "ca_timeout", &[], BLOCK, ["seconds or duration", "2s", "Timeout of a request to the responder."]),
    key(Section::OcspPeer, "allowed_clockskew", &[], BLOCK, ["seconds or duration", "30s", "Tolerance for a response's times."]),
    key(Section::OcspPeer, "cache_ttl_when_next_update_unset", &[], BLOCK, ["seconds or duration", "1h", "Lifetime of a response without a next update time."]),
    key(Section::OcspPeer, "warn_only", &[], BLOCK, ["boolean", "false", "Log a failed check, but accept the peer."]),
    key(Section::OcspPeer, "unknown_is_good", &[], BLOCK, ["boolean", "false", "Accept the status `unknown`."]),
    key(Section::OcspPeer, "allow_when_ca_unreachable", &[], BLOCK, ["boolean", "false", "Accept the peer if the responder is down and no revocation is cached."]),
];
