//! A registered route: the peer's interest, messages, frames and gossip.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::options::Options;
use protocol::client::encode as text;
use protocol::error::CloseReason;
use protocol::info::{Info, SubjectPermission};
use protocol::peer::{Message, PeerOp as Op};

use super::compression;
use crate::base::Life;
use crate::bus::{Account, Link, Remote, warn_of_other_release};
use crate::peer::{Context, Driver, Input, Session};
use crate::route::RouteService;
use crate::transport::Flow;

/// Sends all local interest and starts the read loop. A new peer's `info` is gossiped.
pub(super) fn start(service: &Arc<RouteService>, route: Arc<Link>, input: Input, info: Info, is_new: bool) {
    tracing::info!(
        "{} - rid:{} - Route connection created to {:?}",
        route.peer,
        route.id,
        route.agreement.peer_name
    );
    service.bus.attach(&route);
    service.bus.links.notify_peer_changed(&route.agreement.peer_id);
    if is_new {
        warn_of_other_release(&info);
        gossip(service, &route, &info);
        service.bus.announce_peers();
    }
    let driver = Route { service: Arc::clone(service), peer_export: info.export };
    Session::new(Arc::clone(&service.bus), route, driver).spawn(input);
}

/// Gossips a new peer to the others.
fn gossip(service: &RouteService, route: &Link, info: &Info) {
    let line = |account: &str| text::info(&Info { route_account: account.to_owned(), ..info.clone() });
    for other in service.bus.links.one_per_peer(&route.agreement.peer_id) {
        other.out.append(&line(""));
        // nats-server dials the route of a pinned account only after an INFO that names the account.
        if !other.agreement.speaks_frames {
            for account in route.agreement.layout.pinned.intersection(&other.agreement.layout.pinned) {
                other.out.append(&line(account));
            }
        }
        other.out.flush();
    }
}

struct Route {
    service: Arc<RouteService>,
    /// The export permissions in the peer's last INFO. It has ignored the interest outside them.
    peer_export: Option<SubjectPermission>,
}

impl Route {
    /// INFO at any time: news of the peer itself, of a server that it has met, or of another cluster.
    fn info(&mut self, link: &Link, json: &[u8]) {
        let Ok(mut info) = serde_json::from_slice::<Info>(json) else { return };
        let bus = &self.service.bus;
        if !info.gateway.is_empty() {
            return bus.gateways.learn(&info.gateway, &info.gateway_urls);
        }
        if info.server_id != link.agreement.peer_id {
            return self.service.learn_peer(&info);
        }
        let previous = std::mem::replace(&mut self.peer_export, info.export.clone());
        if previous.is_some() && previous != self.peer_export {
            bus.repeat_interest(link);
        }
        if info.ip.is_empty() {
            info.ip = super::info::route_address(&info, link.peer);
        }
        if bus.links.update_peer(&link.agreement.peer_id, info) {
            bus.announce_peers();
        }
    }
}

impl Driver for Route {
    fn ping_settings(&self, options: &Options) -> (Duration, u32) {
        ping_settings(options)
    }

    #[inline]
    fn message(&mut self, context: &mut Context, message: &Message<'_>) -> Flow {
        let Context { bus, link, publisher, accounts, .. } = context;
        if let Some(account) =
            account_name(link, message.account).and_then(|name| accounts.get(&bus.accounts, name))
        {
            publisher.send_from_route(account, link, message);
        }
        Flow::Continue
    }

    fn operation(&mut self, context: &mut Context, op: &Op<'_>) -> Flow {
        match *op {
            Op::Subscribe { origin, account, subject, queue } => {
                if let Some(account) = find_account(context, account) {
                    let remote = Remote { origin, subject, queue: queue.map(|(name, _)| name) };
                    // Interest outside the export permissions is ignored, as in nats-server.
                    let _ = context.link.subscribe(&account, &remote, queue.map_or(1, |(_, weight)| weight));
                }
            }
            Op::Unsubscribe { origin, account, subject, queue } => {
                if let Some(account) = find_account(context, account) {
                    context.link.unsubscribe(&account, &Remote { origin, subject, queue });
                }
            }
            Op::Info(json) => self.info(&context.link, json),
            Op::Err(text) => {
                tracing::error!("{} - Route Error {}", context.label, String::from_utf8_lossy(text));
                context.link.out.finish(b"", CloseReason::ParseError);
                return Flow::Close;
            }
            _ => {}
        }
        Flow::Continue
    }

    fn frame(&mut self, context: &mut Context, frame: Bytes) {
        context.link.count_frame(frame.len());
        if let Some(handler) = context.bus.links.frame_handler() {
            handler.frame(&context.link.agreement.peer_id, frame);
        }
    }

    fn rtt_measured(&mut self, context: &mut Context) {
        if let Some(cluster) = &context.bus.options().cluster {
            compression::adjust(&context.link, cluster);
        }
    }

    fn closed(&mut self, context: &mut Context) {
        let Context { bus, link, .. } = context;
        let was_last = bus.links.remove(link);
        bus.links.notify_peer_changed(&link.agreement.peer_id);
        if was_last {
            bus.announce_peers();
            log_departure(bus.life(), link);
        }
    }
}

/// Names a peer whose last route has closed, unless this server is leaving or has replaced the route.
fn log_departure(life: Life, link: &Link) {
    let reason = link.out.close_reason().unwrap_or(CloseReason::ClientClosed);
    if life == Life::Running && reason != CloseReason::DuplicateRoute {
        tracing::warn!(
            "Lost the last route to server {:?} at {}: {reason}",
            link.agreement.peer_name,
            link.peer
        );
    }
}

/// The account that a line names, or the one to which the route is dedicated.
#[inline]
fn account_name<'a>(link: &'a Link, named: Option<&'a [u8]>) -> Option<&'a [u8]> {
    named.or_else(|| link.account().map(str::as_bytes))
}

fn find_account(context: &mut Context, named: Option<&[u8]>) -> Option<Arc<Account>> {
    context.accounts.get(&context.bus.accounts, account_name(&context.link, named)?).cloned()
}

/// The interval between PINGs on a route, and how many may stay unanswered.
pub(super) fn ping_settings(options: &Options) -> (Duration, u32) {
    let (cluster, limits) = (options.cluster.clone().unwrap_or_default(), &options.limits);
    (cluster.effective_ping_interval(limits.ping_interval), cluster.ping_max.unwrap_or(limits.ping_max))
}
