//! Connects OCSP stapling and peer checks to the server's listeners.

use std::sync::Arc;

use config::options::Options;

use super::Server;
use crate::client::ClientTls;
use crate::gateway::GatewayTls;
use crate::leafnode;
use crate::route::RouteTls;
use crate::system::ocsp_events;
use crate::transport::ocsp::{Listener, Ocsp, Prepared, StapleError};
use crate::transport::tls::Acceptor;

/// The TLS settings of connections to other servers.
pub(super) struct LinkTls<'a> {
    pub(super) routes: Option<&'a RouteTls>,
    pub(super) gateways: &'a GatewayTls,
    pub(super) leafnodes: &'a leafnode::Prepared,
}

/// Obtains the first staples, before any listener opens.
pub(super) async fn start(server: &Arc<Server>) -> Result<(), StapleError> {
    let (ocsp, options) = (&server.reporter.ocsp, server.bus.options());
    let (clients, monitoring, routes) =
        (server.client_service.tls(), server.http.tls(), server.route_service.tls());
    let leafnodes = server.leaf_service.settings();
    let gateways = server.gateway_service.tls();
    let links = LinkTls { routes: (*routes).as_ref(), gateways: &gateways, leafnodes: &leafnodes };
    ocsp.commit(prepare(ocsp, &options, &clients, (*monitoring).as_ref(), links).await?);
    ocsp_events::start(&server.system);
    let server = Arc::clone(server);
    tokio::spawn(async move {
        server.reporter.ocsp.revoked().await;
        server.stop();
    });
    Ok(())
}

/// Attaches staples and peer checks to acceptors that are not active yet.
pub(super) async fn prepare(
    ocsp: &Ocsp,
    options: &Options,
    clients: &ClientTls,
    monitoring: Option<&Acceptor>,
    LinkTls { routes, gateways, leafnodes }: LinkTls<'_>,
) -> Result<Prepared, StapleError> {
    let websocket_options = options.websocket.as_ref().and_then(|websocket| websocket.tls.as_ref());
    let route_options = options.cluster.as_ref().and_then(|cluster| cluster.tls.as_ref());
    let listeners = [
        ("Client", options.tls.as_ref(), clients.standard.as_ref(), None),
        ("WebSocket", websocket_options, clients.websocket.as_ref(), None),
        ("MQTT", options.mqtt.as_ref().and_then(|mqtt| mqtt.tls.as_ref()), clients.mqtt.as_ref(), None),
        ("Monitoring", options.tls.as_ref(), monitoring, None),
        ("Router", route_options, routes.map(|tls| &tls.acceptor), routes.map(|tls| &tls.connector)),
    ];
    let listeners = listeners.into_iter().filter_map(|(name, options, acceptor, connector)| {
        Some(Listener { name, options: options?, acceptor: acceptor?, connector })
    });
    let listeners: Vec<_> =
        listeners.chain(gateways.ocsp_listeners()).chain(leafnodes.ocsp_listener(options)).collect();
    let mut prepared = ocsp.prepare(options, &listeners).await?;
    leafnodes.prepare_ocsp(ocsp, options, &mut prepared).await;
    Ok(prepared)
}
