//! The `mqtt` block of the server configuration. Pure.

use config::lang::Value;
use crd::NatsCluster;

use super::entries::duration;
use crate::error::Error;
use crate::objects::files::{self, TlsFiles};

/// The default number of replicas of the MQTT streams in a cluster that is large enough.
const STREAM_REPLICAS: i32 = 3;

/// The block; `None` without an MQTT listener.
///
/// # Errors
/// If a duration is invalid.
pub fn block(cluster: &NatsCluster, tls: &[TlsFiles]) -> Result<Option<Value>, Error> {
    let Some(settings) = &cluster.spec.mqtt else { return Ok(None) };
    let mut block = Value::from([("port", settings.port)]);
    // The server would count its routes, and a new cluster has none while its first pod runs alone.
    block.insert(
        "stream_replicas",
        settings.stream_replicas.unwrap_or_else(|| cluster.spec.replicas.min(STREAM_REPLICAS)),
    );
    if let Some(certificate) = files::find(tls, files::MQTT) {
        block.insert("tls", certificate.listener_block());
    }
    if let Some(user) = &settings.no_auth_user {
        block.insert("no_auth_user", user);
    }
    if let Some(wait) = &settings.ack_wait {
        block.insert("ack_wait", duration("mqtt.ackWait", wait)?);
    }
    if let Some(pending) = settings.max_ack_pending {
        block.insert("max_ack_pending", pending);
    }
    Ok(Some(block))
}
