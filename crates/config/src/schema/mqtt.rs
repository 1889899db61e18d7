//! Keys of `mqtt`.

use super::{HOT, Key, RESTART, Section, key, optional};

#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    optional(Section::Top, "mqtt", &[], RESTART, ["map", "", "MQTT listener."]),
    key(Section::Mqtt, "listen", &[], RESTART, ["host:port or port", "", "Address; `host` and `port` in one."]),
    key(Section::Mqtt, "host", &["net"], RESTART, ["string", "0.0.0.0", "Host."]),
    key(Section::Mqtt, "port", &[], RESTART, ["integer", "0", "Port; 0 disables MQTT."]),
    key(Section::Mqtt, "tls", &[], HOT, ["map", "", "TLS settings. Adding or removing the block needs a restart."]),
    key(Section::Mqtt, "authorization", &["authentication"], RESTART, ["map", "", "Credentials for MQTT clients, instead of the server's. The keys are as in `websocket`."]),
    key(Section::Mqtt, "no_auth_user", &[], RESTART, ["string", "", "User of MQTT clients without credentials."]),
    key(Section::Mqtt, "ack_wait", &["ackwait"], HOT, ["duration", "30s", "Time after which an unacknowledged message is sent again. Applies to new subscriptions."]),
    key(Section::Mqtt, "js_api_timeout", &["api_timeout"], RESTART, ["duration", "5s", "Timeout of the JetStream requests that store MQTT state."]),
    key(Section::Mqtt, "max_ack_pending", &["max_pending", "max_inflight"], HOT, ["integer up to 65535", "1024", "Maximum unacknowledged messages per subscription."]),
    key(Section::Mqtt, "js_domain", &[], RESTART, ["string", "", "JetStream domain that stores MQTT state."]),
    key(Section::Mqtt, "stream_replicas", &[], HOT, ["integer", "by cluster size, at most 3", "Replicas of newly created MQTT streams."]),
    key(Section::Mqtt, "consumer_replicas", &[], HOT, ["integer", "", "Ignored with a warning: consumers are replicated with their stream."]),
    key(Section::Mqtt, "consumer_memory_storage", &[], HOT, ["boolean", "false", "Set `mem_storage` on new consumers."]),
    key(Section::Mqtt, "consumer_inactive_threshold", &["consumer_auto_cleanup"], HOT, ["duration", "never", "Time after which the subscriptions of an absent client are deleted."]),
    key(Section::Mqtt, "reject_qos2_publish", &[], RESTART, ["boolean", "false", "Close clients that publish with QoS 2."]),
    key(Section::Mqtt, "downgrade_qos2_subscribe", &[], RESTART, ["boolean", "false", "Grant QoS 1 to subscriptions that ask for QoS 2."]),
];
