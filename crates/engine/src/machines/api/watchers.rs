//! Shows API requests to clients of the system account, for tools such as `nats server watch api requests`.
//!
//! nats-server serves every request through that account, and would execute a copy that reached it. So a server
//! passes a copy only to its own clients, and to other servers as a frame.
//!
//! A copy has `Nats-Request-Info` and no reply subject. A server drops its peers' copies while 8 MiB wait.

use api::event::ClientInfo;

use crate::base::host::{Lane, Outgoing, Watchers};
use crate::base::message::{Inbound, Outbound};
use crate::peer::frame::{ApiFrame, Body};
use crate::peer::request::{ApiRequest, Stage};
use crate::runtime::frames;
use crate::runtime::shared::Shared;

/// Copies a request, if this server has taken it from its client.
pub(super) fn announce(shared: &Shared, outgoing: &mut Outgoing, request: &ApiRequest) {
    let ApiRequest { account, itinerary, message, .. } = request;
    let is_first = matches!(itinerary.stage, Stage::New) && itinerary.origin.is_none() && !account.is_system;
    let Some(system) = shared.config.system_account.as_deref().filter(|_| is_first) else { return };
    let subject = format!("$JS.API.{}", itinerary.path);
    let watchers = outgoing.watchers(system, subject.as_bytes());
    if watchers == Watchers::None || request.probed_stream().is_some() {
        return;
    }
    let client = request.connection.map(|connection| shared.host.client(connection)).unwrap_or_default();
    let client = ClientInfo { account: account.name.to_string(), ..client };
    let Ok(client) = api::json::to_vec(&client) else { unreachable!("plain data has a JSON form") };
    let headers = [b"NATS/1.0\r\nNats-Request-Info: ", &client[..], b"\r\n\r\n"].concat();
    outgoing.show(system, &Outbound::new(subject.as_bytes(), &headers, &message.payload));
    if watchers == Watchers::Remote {
        let (view, data) = (shared.cluster.load(), [subject.as_bytes(), &headers, &message.payload].concat());
        for node in view.online_peers() {
            let frame = Body::Api(Box::new(ApiFrame::Watched { lengths: [subject.len(), headers.len()] }));
            frames::send(shared, outgoing, node, Lane::Account(system), frame, &data);
        }
    }
}

/// Shows another server's copy.
pub(super) fn show(shared: &Shared, outgoing: &mut Outgoing, copy: &Inbound) {
    if let Some(system) = &shared.config.system_account {
        outgoing.show(system, &Outbound::new(&copy.subject, &copy.headers, &copy.payload));
    }
}
