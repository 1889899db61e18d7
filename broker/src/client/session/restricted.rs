//! The publish path of a restricted user's messages that have a reply subject or headers.

use protocol::client::Publish;
use routing::session::client::Denied;

use super::Session;
use crate::bus::{Binding, Confined, Message, Origin, Restricted};
use crate::transport::Flow;

impl Session {
    /// Checks what a message asks the server to do, and delivers it. Its subject is permitted.
    #[inline(never)]
    pub(super) fn send_restricted(&mut self, publish: &Publish<'_>) -> Flow {
        let Some(Binding { account, permissions: Some(permissions), .. }) = self.binding.as_deref() else {
            unreachable!("the session has permissions")
        };
        let user =
            Restricted { bus: &self.service.bus, account, origin: Origin::Client(&self.client), permissions };
        let Publish { subject, reply, header_len, payload } = *publish;
        if reply.is_some_and(|reply| !user.takes_reply(reply)) {
            return self.deny(Denied::Reply, publish);
        }
        match user.confine(&Message { subject, reply, header_len, payload }) {
            Confined::Unchanged => {
                self.ok();
                self.deliver(publish);
            }
            Confined::Scoped { payload, header_len } => {
                self.ok();
                self.deliver(&Publish { header_len, payload: &payload, ..*publish });
                if let Some(held) = &mut self.held {
                    held.payload = Some((payload, header_len));
                }
            }
            Confined::Refused => return self.deny(Denied::Subject, publish),
        }
        Flow::Continue
    }
}
