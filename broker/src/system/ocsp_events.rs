//! Events about peers that `ocsp_peer` rejects.

use std::sync::Arc;

use api::event::{OCSP_PEER_LINK_INVALID_TYPE, OCSP_PEER_REJECT_TYPE, OcspPeerEvent};
use tokio::sync::broadcast::error::RecvError;

use super::answer::encode;
use super::{SystemService, server_info};
use crate::transport::ocsp::Rejection;

/// Publishes two events for each rejection from now on.
pub fn start(service: &Arc<SystemService>) {
    if service.bus.accounts.system().is_none() {
        return;
    }
    let (service, mut rejections) = (Arc::clone(service), service.reporter.ocsp.rejections());
    tokio::spawn(async move {
        loop {
            match rejections.recv().await {
                Ok(rejection) => publish(&service, &rejection),
                Err(RecvError::Lagged(count)) => {
                    tracing::warn!("Dropped the events of {count} OCSP rejections")
                }
                Err(RecvError::Closed) => return,
            }
        }
    });
}

fn publish(service: &SystemService, rejection: &Rejection) {
    let Some(system) = service.bus.accounts.system() else { return };
    let event = |event_type: &str, reason: &str| {
        let server = server_info(service);
        OcspPeerEvent {
            event_type: event_type.to_owned(),
            id: service.bus.event_id(),
            timestamp: server.time,
            peer: rejection.peer.clone(),
            server,
            reason: reason.to_owned(),
            ..OcspPeerEvent::default()
        }
    };
    let link = OcspPeerEvent {
        link: Some(rejection.link.clone()),
        ..event(OCSP_PEER_LINK_INVALID_TYPE, &rejection.reason)
    };
    let summary = format!("{} not OCSP valid", rejection.side);
    let reject = OcspPeerEvent { kind: rejection.kind.into(), ..event(OCSP_PEER_REJECT_TYPE, &summary) };
    for (name, event) in [("LINK.INVALID", link), ("CONN.REJECT", reject)] {
        let subject = format!("$SYS.SERVER.{}.OCSP.PEER.{name}", service.bus.identity.id);
        if let Some(payload) = encode(&event) {
            service.bus.publish(&system, subject.as_bytes(), None, &payload);
        }
    }
}
