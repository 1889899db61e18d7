//! Keys of `gateway`.

use super::{BLOCK, HOT, Key, RESTART, Section, key, optional};

#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    optional(Section::Top, "gateway", &[], RESTART, ["map", "", "Gateways to other clusters."]),
    key(Section::Gateway, "name", &[], RESTART, ["string", "", "Name of this cluster; no spaces. It must equal `cluster.name` if that is set."]),
    key(Section::Gateway, "listen", &[], RESTART, ["host:port or port", "", "Address; `host` and `port` in one."]),
    key(Section::Gateway, "host", &["net"], RESTART, ["string", "0.0.0.0", "Host."]),
    key(Section::Gateway, "port", &[], RESTART, ["integer", "", "Port."]),
    key(Section::Gateway, "authorization", &[], RESTART, ["map", "", "User, password and timeout, as in `cluster`."]),
    key(Section::Gateway, "tls", &[], HOT, ["map", "", "TLS for incoming and outgoing gateways. Adding or removing the block needs a restart."]),
    key(Section::Gateway, "advertise", &[], RESTART, ["host or host:port", "", "Address advertised to other clusters."]),
    key(Section::Gateway, "connect_retries", &[], RESTART, ["integer", "0", "Attempts to reach a discovered cluster."]),
    key(Section::Gateway, "connect_backoff", &[], RESTART, ["boolean", "false", "Wait longer between attempts."]),
    key(Section::Gateway, "reject_unknown_cluster", &["reject_unknown"], RESTART, ["boolean", "false", "Refuse clusters that `gateways` does not list."]),
    key(Section::Gateway, "gateways", &[], RESTART, ["list", "", "Clusters to dial. An entry for this cluster is ignored."]),
    key(Section::Gateway, "ping_interval", &[], RESTART, ["duration up to 15s", "as clients, up to 15s", "Time between PINGs."]),
    key(Section::Gateway, "ping_max", &[], RESTART, ["integer", "as clients", "Unanswered PINGs before a gateway is stale."]),
    key(Section::Gateway, "write_deadline", &[], RESTART, ["duration", "as clients", "Timeout for one socket write."]),
    key(Section::Gateway, "write_timeout", &[], RESTART, ["`default`, `close` or `retry`", "retry", "Action when `write_deadline` is exceeded."]),
    key(Section::RemoteGateway, "name", &[], BLOCK, ["string", "", "Name of the cluster."]),
    key(Section::RemoteGateway, "url", &["urls"], BLOCK, ["URL or list", "", "Gateway addresses of its servers."]),
    key(Section::RemoteGateway, "tls", &[], HOT, ["map", "as the block", "TLS for dialling this cluster."]),
];
