//! Writes a message for a route, a leafnode or a gateway.

use std::sync::Arc;

use routing::deliver::Hop;
use routing::interest::Reach;

use super::Dispatch;
use crate::base::clock;
use crate::bus::reply_prefix::Prefix;
use crate::bus::sink::link::Outgoing;
use crate::bus::{Kind, Leafnode, Link, Origin, Sink, latency, message_trace, requester, worker};
use crate::transport::outbound::Appended;

impl<'a> Dispatch<'a> {
    /// Writes the message for a peer.
    #[inline]
    pub(in crate::bus) fn forward(&mut self, link: &Arc<Link>, queues: &[&[u8]]) -> bool {
        // Queue groups were checked when they were chosen.
        if queues.is_empty() && !link.may_send(self.routed_by, None) {
            return false;
        }
        let mut outgoing = Outgoing::new(self.account.name(), &self.message, self.routed_by);
        outgoing.subject_prefix = self.subject_prefix;
        outgoing.reply_prefix = self.reply_prefix;
        let appended = match &link.kind {
            Kind::Route => {
                let worker = self.worker().filter(|_| link.agreement.names_workers);
                link.write(&Outgoing { origin: self.leaf_cluster(), worker, ..outgoing }, queues)
            }
            Kind::Leafnode(leaf) => self.write_to_leaf((link, leaf), &outgoing, queues),
            Kind::Gateway(gateway) => {
                let is_addressed = !queues.is_empty() || self.subject_prefix.is_some();
                if !is_addressed && !gateway.wants(self.account.name(), self.routed_by) {
                    return false;
                }
                let reply_prefix = self.reply_prefix.or_else(|| self.own_prefix());
                link.write(&Outgoing { reply_prefix, ..outgoing }, queues)
            }
        };
        // Two servers that pass queue messages on to each other must not keep each other paused.
        if (appended == Appended::Stall || link.is_paused(self.account.name(), self.routed_by))
            && !matches!((self.origin, &link.kind), (Origin::Route(_), Kind::Route))
        {
            self.wait_for(Sink::Link(Arc::clone(link)), self.routed_by);
        }
        let sent = matches!(appended, Appended::Ok | Appended::Stall);
        if sent {
            self.dirty.mark(&link.out);
            self.tally.forwarded[link.protocol() as usize].add(self.message.payload.len());
        }
        if latency::is_tracked(self.routed_by) {
            self.report_response();
        }
        sent
    }

    /// Writes the message for a peer, which must not trace it. Unless a client has just published it, a message may
    /// carry a trace destination for which no permission was checked in this account.
    #[inline(never)]
    pub(in crate::bus) fn forward_untraced(&mut self, link: &Arc<Link>, queues: &[&[u8]]) -> bool {
        if !message_trace::is_active(self.account, self.message.headers()) {
            return self.forward(link, queues);
        }
        let (payload, header_len) = message_trace::disable(&self.message);
        self.with_payload(&payload, header_len).forward(link, queues)
    }

    /// Sends a response to the cluster that `prefix` names: over the gateway to it, or else up to the hubs that
    /// have gateways. False if there is no way.
    #[cold]
    pub(in crate::bus) fn send_to_requester(&mut self, prefix: &Prefix) -> bool {
        let (payload, header_len) = (self.message.payload, self.message.header_len);
        let mut addressed =
            Dispatch { subject_prefix: Some(prefix), ..self.with_payload(payload, header_len) };
        if let Some(gateway) = addressed.bus.replies.gateway(prefix) {
            return addressed.forward_untraced(&gateway, &[]);
        }
        let (_, plan) = addressed.account.interest.plan(&[prefix, addressed.routed_by].concat());
        // A response that came down from a hub must not go up again.
        let is_from_hub = addressed.origin.leaf().is_some_and(|from| from.origin.reach == Reach::Upstream);
        let mut is_sent = false;
        for route in plan.routes.iter().filter(|route| route.plain && !is_from_hub) {
            if let (Hop::Leaf(origin), Sink::Link(link)) = (&route.hop, &route.sink)
                && origin.reach == Reach::Upstream
            {
                is_sent |= addressed.forward_untraced(link, &[]);
            }
        }
        is_sent
    }

    /// The local client that has sent the message, if that is a pull request.
    #[inline]
    fn worker(&self) -> Option<&'a [u8]> {
        let client = self.origin.client().filter(|_| worker::is_pull(self.routed_by))?;
        let is_own = client.binding().is_some_and(|binding| std::ptr::eq(&*binding.account, self.account));
        Some(worker::describe(client, is_own))
    }

    /// The cluster of the leafnode that published the message in this account.
    #[inline]
    fn leaf_cluster(&self) -> Option<&'a [u8]> {
        let leaf = self.origin.leaf().filter(|leaf| std::ptr::eq(&*leaf.account, self.account))?;
        Some(&*leaf.origin.cluster).filter(|cluster| !cluster.is_empty())
    }

    /// This server's prefix, if a response could overtake the interest in the reply subject.
    #[inline]
    fn own_prefix(&self) -> Option<&'a Prefix> {
        let reply = self.message.reply?;
        self.bus.replies.own.as_ref().filter(|_| self.account.interest.has_recent(reply, clock::now))
    }

    #[inline]
    fn write_to_leaf(
        &self,
        (link, leaf): (&Link, &Leafnode),
        outgoing: &Outgoing<'_>,
        queues: &[&[u8]],
    ) -> Appended {
        let Some(reply) = self.message.reply else { return link.write(outgoing, queues) };
        leaf.note_reply(reply);
        if self.message.header_len > 0
            && let Some((payload, header_len)) = requester::for_leafnode(&self.message, leaf)
        {
            return link.write(&Outgoing { header_len, payload: &payload, ..*outgoing }, queues);
        }
        link.write(outgoing, queues)
    }

    /// Sends the responder's half of a latency measurement to the requester's server.
    #[cold]
    fn report_response(&mut self) {
        let (bus, origin) = (self.bus, self.origin);
        if matches!(origin, Origin::Client(_) | Origin::Leafnode(_))
            && let Some(report) = bus.latency.responders.answered(bus, self.account, self.routed_by, origin)
        {
            self.publish(&report);
        }
    }
}
