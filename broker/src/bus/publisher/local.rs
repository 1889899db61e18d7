//! Messages that must not leave this server or its account, because another receiver would act on them.

use std::sync::Arc;

use routing::deliver::{Deliver, RouteTarget};

use super::Publisher;
use crate::bus::Kind;
use crate::bus::{Account, Message, Origin, Sink, Subscription};

fn is_client(subscription: &&Arc<Subscription>) -> bool {
    matches!(subscription.sink, Sink::Client(_))
}

impl Publisher {
    /// Whether the subject has subscribers outside queue groups: among this server's clients, and behind a link.
    /// Routes to nats-server do not count.
    pub fn plain_subscribers(&mut self, account: &Arc<Account>, subject: &[u8]) -> (bool, bool) {
        let plan = self.plan(account, subject);
        let counts = |target: &RouteTarget<Sink>| match &target.sink {
            Sink::Link(link) if target.plain => {
                !matches!(link.kind, Kind::Route) || link.agreement.speaks_frames
            }
            _ => false,
        };
        (plan.plain.iter().any(|own| is_client(&own)), plan.routes.iter().any(counts))
    }

    /// Delivers a message to those clients only.
    pub fn send_to_clients(&mut self, account: &Arc<Account>, message: Message<'_>) {
        self.with_dispatch(
            account,
            (message, None),
            message.subject,
            Origin::Internal,
            |plan, _, dispatch| {
                plan.plain.iter().filter(is_client).map(|own| u32::from(dispatch.local(own))).sum()
            },
        );
    }
}
