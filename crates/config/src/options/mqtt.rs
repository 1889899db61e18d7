//! The `mqtt` block.

use std::time::Duration;

use super::authorization::{AUTH_TIMEOUT_DEFAULT, Credentials};
use super::listen::{Address, HOST_DEFAULT, Port};
use super::tls::Tls;
use crate::declaration::options;
use crate::field::{Field, Report};

options! {
    /// The MQTT listener. `Credentials::Open` uses the server's, and `max_ack_pending` is never zero.
    #[derive(Debug, Clone, PartialEq)]
    pub struct Mqtt in Mqtt {
        /// Address; `host` and `port` in one.
        key ["listen"], RESTART, ["host:port or port", ""]
            => listen: Address = Address { host: HOST_DEFAULT.into(), port: Port::Random };
        /// Host.
        key ["host", "net"], RESTART, ["string", "0.0.0.0"];
        /// Port; 0 disables MQTT.
        key ["port"], RESTART, ["integer", "0"];
        /// TLS settings. Adding or removing the block needs a restart.
        key ["tls"], HOT, ["map", ""]
            => tls: Option<Tls>;
        /// Credentials for MQTT clients, instead of the server's. The keys are as in `websocket`.
        key ["authorization", "authentication"], RESTART, ["map", ""]
            => credentials: Credentials = Credentials::Open
            => auth_timeout: Option<Duration>;
        /// User of clients without credentials on the MQTT port.
        key ["no_auth_user"], RESTART, ["string", ""]
            => no_auth_user: Option<String>, read: Field::optional_string;
        /// Time after which an unacknowledged message is sent again. Applies to new subscriptions.
        key ["ack_wait", "ackwait"], HOT, ["duration", "30s"]
            => ack_wait: Duration = Duration::from_secs(30), read: Field::nonzero_duration;
        /// Timeout of the JetStream requests that store MQTT state.
        key ["js_api_timeout", "api_timeout"], RESTART, ["duration", "5s"]
            => js_api_timeout: Duration = Duration::from_secs(5), read: Field::nonzero_duration;
        /// Maximum unacknowledged messages per subscription.
        key ["max_ack_pending", "max_pending", "max_inflight"], HOT, ["integer up to 65535", "1024"]
            => max_ack_pending: u16 = 1024, read: max_ack_pending;
        /// JetStream domain that stores MQTT state.
        key ["js_domain"], RESTART, ["string", ""]
            => js_domain: Option<String>, read: Field::optional_string;
        /// Replicas of newly created MQTT streams.
        key ["stream_replicas"], HOT, ["integer", "by cluster size, at most 3"]
            => stream_replicas: Option<u32>, read: Field::count;
        /// Ignored with a warning: consumers are replicated with their stream.
        key ["consumer_replicas"], HOT, ["integer", ""];
        /// Set `mem_storage` on new consumers.
        key ["consumer_memory_storage"], HOT, ["boolean", "false"]
            => consumer_memory_storage: bool, read: Field::boolean;
        /// Time after which the subscriptions of an absent client are deleted.
        key ["consumer_inactive_threshold", "consumer_auto_cleanup"], HOT, ["duration", "never"]
            => consumer_inactive_threshold: Option<Duration>, read: Field::nonzero_duration;
        /// Close clients that publish with QoS 2.
        key ["reject_qos2_publish"], RESTART, ["boolean", "false"]
            => reject_qos2_publish: bool, read: Field::boolean;
        /// Grant QoS 1 to subscriptions that ask for QoS 2.
        key ["downgrade_qos2_subscribe"], RESTART, ["boolean", "false"]
            => downgrade_qos2_subscribe: bool, read: Field::boolean;
    }
}

impl Mqtt {
    /// Time for a client to send CONNECT, given the `timeout` of the server's `authorization`.
    pub fn effective_auth_timeout(&self, server: Option<Duration>) -> Duration {
        self.auth_timeout.or(server).unwrap_or(AUTH_TIMEOUT_DEFAULT)
    }
}

/// `None` for zero, which means the default.
fn max_ack_pending(field: &Field<'_>, report: &mut Report) -> Option<u16> {
    let number = field.integer(report)?;
    let count = u16::try_from(number).ok();
    if count.is_none() {
        report.error(&field.value.position, format!("invalid value {number}, should in [0..65535] range"));
    }
    count.filter(|count| *count > 0)
}
