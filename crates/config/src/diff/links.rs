//! Changes of leafnodes, gateways and MQTT.

use super::{Differ, compare_fields};
use crate::options::{
    Address, Gateway, LeafAuthorization, LeafCompression, Leafnodes, Mqtt, Port, RemoteGateway, Tls,
};

impl Differ {
    pub(super) fn leafnodes(&mut self, old: &Leafnodes, new: &Leafnodes) {
        let [from, to] = [old, new].map(|block| {
            let rest = Leafnodes {
                listen: None,
                authorization: LeafAuthorization::default(),
                tls: None,
                compression: LeafCompression::default(),
                remotes: Vec::new(),
                ..block.clone()
            };
            (maps_users(block.tls.as_ref()), rest)
        });
        let is_same = from == to && is_same_address(old.listen.as_ref(), new.listen.as_ref());
        self.compare_hidden("leafnodes", "LeafNode", &true, &is_same);
        self.compare_hidden("leafnodes.authorization", "LeafNode", &old.authorization, &new.authorization);
        self.compare_hidden("leafnodes.tls", "LeafNode", &old.tls, &new.tls);
        self.compare_hidden("leafnodes.compression", "LeafNode", &old.compression, &new.compression);
        self.compare_hidden("leafnodes.remotes", "LeafNode", &old.remotes, &new.remotes);
    }

    /// Only the contents of the `tls` blocks can be reloaded.
    pub(super) fn gateway(&mut self, old: &Option<Gateway>, new: &Option<Gateway>) {
        let (Some(old), Some(new)) = (old, new) else {
            return self.compare_hidden("gateway", "Gateway", old, new);
        };
        let [from, to] = [old, new].map(|block| {
            let remotes =
                block.remotes.iter().map(|remote| RemoteGateway { tls: None, ..remote.clone() }).collect();
            (block.tls.is_some(), Gateway { listen: old.listen.clone(), tls: None, remotes, ..block.clone() })
        });
        if from != to || !is_same_address(Some(&old.listen), Some(&new.listen)) {
            return self.compare_hidden("gateway", "Gateway", old, new);
        }
        self.compare_hidden("gateway.tls", "Gateway", &(&old.tls, &old.remotes), &(&new.tls, &new.remotes));
    }

    pub(super) fn mqtt(&mut self, old: &Option<Mqtt>, new: &Option<Mqtt>) {
        let (old, new) = (old.as_ref(), new.as_ref());
        let [from, to] = [old, new].map(|block| {
            block.map(|block| {
                let login = (&block.credentials, block.auth_timeout, &block.no_auth_user);
                let store = (block.js_api_timeout, &block.js_domain);
                let qos2 = (block.reject_qos2_publish, block.downgrade_qos2_subscribe);
                (maps_users(block.tls.as_ref()), login, store, qos2)
            })
        });
        let is_same = from == to && is_same_address(old.map(|old| &old.listen), new.map(|new| &new.listen));
        self.compare_hidden("mqtt", "MQTT", &true, &is_same);
        let (Some(old), Some(new)) = (old, new) else { return };
        compare_fields!(self, old, new, Mqtt {
            tls: compare_hidden("mqtt.tls", "MQTT"),
            ack_wait: compare("mqtt.ack_wait", "MQTT"),
            max_ack_pending: compare_block("mqtt.max_ack_pending", "MQTT"),
            stream_replicas: compare("mqtt.stream_replicas", "MQTT"),
            consumer_memory_storage: compare("mqtt.consumer_memory_storage", "MQTT"),
            consumer_inactive_threshold: compare("mqtt.consumer_inactive_threshold", "MQTT"),
        } except listen, credentials, auth_timeout, no_auth_user, js_api_timeout, js_domain,
            reject_qos2_publish, downgrade_qos2_subscribe);
    }
}

/// The part of a listener's TLS settings that needs a restart: whether there are any, and `verify_and_map`.
pub(super) fn maps_users(tls: Option<&Tls>) -> Option<bool> {
    tls.map(|tls| tls.map)
}

/// A random port matches any other, as for the client listener.
pub(super) fn is_same_address(old: Option<&Address>, new: Option<&Address>) -> bool {
    let (Some(old), Some(new)) = (old, new) else { return old == new };
    old.host == new.host && (old.port == new.port || old.port == Port::Random || new.port == Port::Random)
}
