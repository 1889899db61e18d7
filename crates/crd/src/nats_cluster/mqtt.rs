//! The MQTT listener.

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::links::ListenerTls;
use super::listeners::Service;
use crate::common::Duration;

/// The MQTT listener. Clients log in as users of the cluster's accounts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Mqtt {
    /// MQTT port.
    #[serde(default = "default_port")]
    #[schemars(range(min = 1, max = 65_535))]
    pub port: i32,
    /// TLS for MQTT connections. Disabled if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ListenerTls>,
    /// Confirms that passwords may cross the network in clear text. Required without tls if the Service is a load
    /// balancer or node port.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_tls: bool,
    /// User assigned to MQTT clients that send no credentials. Requires auth.allowAnonymous.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub no_auth_user: Option<String>,
    /// Confirms that MQTT clients may connect without credentials. Required with auth.mode None or
    /// clients.noAuthUser, unless noAuthUser is set here, or tls.verify is set and websocket is not.
    #[serde(default)]
    pub allow_anonymous: bool,
    /// Time after which an unacknowledged QoS 1 or 2 message is sent again. Defaults to 30s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ack_wait: Option<Duration>,
    /// Maximum number of unacknowledged messages per subscription. Defaults to 1024.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub max_ack_pending: Option<i32>,
    /// Replicas of the streams that hold sessions and messages. Defaults to the number of servers, up to 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 5))]
    pub stream_replicas: Option<i32>,
    /// The Service `<name>-mqtt`.
    #[serde(default)]
    pub service: Service,
    /// Peers that the NetworkPolicy admits to the MQTT port. Defaults to this namespace and allowedNamespaces, or to
    /// every address if the Service is a load balancer or node port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub allow_from: Option<Vec<NetworkPolicyPeer>>,
}

const fn default_port() -> i32 {
    1883
}
