//! Changes of leafnodes, gateways and MQTT.

use super::Differ;
use crate::declaration::Declared;
use crate::key::ReloadClass;
use crate::options::{
    Address, Gateway, LeafAuthorization, LeafCompression, Leafnodes, Mqtt, Port, RemoteGateway, Tls,
};
use crate::reload_class::reload_class;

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

    /// As in nats-server, a change that needs a restart is one of the whole block.
    pub(super) fn mqtt(&mut self, old: &Option<Mqtt>, new: &Option<Mqtt>) {
        let (Some(old), Some(new)) = (old, new) else { return self.compare_hidden("mqtt", "MQTT", old, new) };
        let mut is_same = is_same_address(Some(&old.listen), Some(&new.listen))
            && maps_users(old.tls.as_ref()) == maps_users(new.tls.as_ref());
        for difference in old.differences(new) {
            let path = format!("mqtt.{}", difference.name);
            match difference.name {
                "listen" => {}
                "tls" => self.compare_hidden(&path, "MQTT", &old.tls, &new.tls),
                _ if reload_class(&path) != Some(ReloadClass::Hot) => is_same = false,
                _ => self.push(&path, "MQTT", difference.old.show(), difference.new.show()),
            }
        }
        self.compare_hidden("mqtt", "MQTT", &true, &is_same);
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
