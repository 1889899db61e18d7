//! The `mqtt` block.

use std::time::Duration;

use super::authorization::{AUTH_TIMEOUT_DEFAULT, Credentials};
use super::listen::Address;
use super::tls::Tls;

const ACK_WAIT_DEFAULT: Duration = Duration::from_secs(30);
const API_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
const MAX_ACK_PENDING_DEFAULT: u16 = 1024;

/// The MQTT listener.
#[derive(Debug, Clone, PartialEq)]
pub struct Mqtt {
    /// `listen`, or `host` and `port`.
    pub listen: Address,
    /// `tls`.
    pub tls: Option<Tls>,
    /// User or token of the block's own `authorization`. `Open` uses the server's. Never `Users`.
    pub credentials: Credentials,
    /// `timeout` of the block's own `authorization`; see [`Self::effective_auth_timeout`].
    pub auth_timeout: Option<Duration>,
    /// `no_auth_user`, which overrides the server's.
    pub no_auth_user: Option<String>,
    /// `ack_wait`: the time after which a QoS 1 or 2 message is sent again.
    pub ack_wait: Duration,
    /// `js_api_timeout`.
    pub js_api_timeout: Duration,
    /// `max_ack_pending` of one subscription. Never zero.
    pub max_ack_pending: u16,
    /// `js_domain` that holds the MQTT streams.
    pub js_domain: Option<String>,
    /// `stream_replicas`. `None` derives the number from the cluster.
    pub stream_replicas: Option<u32>,
    /// `consumer_memory_storage`.
    pub consumer_memory_storage: bool,
    /// `consumer_inactive_threshold`.
    pub consumer_inactive_threshold: Option<Duration>,
    /// `reject_qos2_publish`.
    pub reject_qos2_publish: bool,
    /// `downgrade_qos2_subscribe`.
    pub downgrade_qos2_subscribe: bool,
}

impl Mqtt {
    /// A block with only an address.
    pub fn new(listen: Address) -> Self {
        Self {
            listen,
            tls: None,
            credentials: Credentials::Open,
            auth_timeout: None,
            no_auth_user: None,
            ack_wait: ACK_WAIT_DEFAULT,
            js_api_timeout: API_TIMEOUT_DEFAULT,
            max_ack_pending: MAX_ACK_PENDING_DEFAULT,
            js_domain: None,
            stream_replicas: None,
            consumer_memory_storage: false,
            consumer_inactive_threshold: None,
            reject_qos2_publish: false,
            downgrade_qos2_subscribe: false,
        }
    }

    /// Time for a client to send CONNECT, given the `timeout` of the server's `authorization`.
    pub fn effective_auth_timeout(&self, server: Option<Duration>) -> Duration {
        self.auth_timeout.or(server).unwrap_or(AUTH_TIMEOUT_DEFAULT)
    }
}
