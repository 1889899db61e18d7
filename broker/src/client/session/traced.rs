//! The publish path of messages that may request a trace.

use protocol::client::Publish;
use routing::account::Mapped;
use routing::session::client::Denied;

use super::Session;
use crate::base::clock;
use crate::bus::message_trace::{self, Start, Trace};
use crate::bus::{Binding, Message, Origin};
use crate::transport::Flow;

impl Session {
    /// Whether a message with headers has to take [`Self::publish_traced`].
    #[inline(never)]
    pub(super) fn may_request_trace(&self, publish: &Publish<'_>) -> bool {
        let headers = &publish.payload[..publish.header_len];
        self.binding.as_ref().is_some_and(|binding| message_trace::may_request(&binding.account, headers))
    }

    #[cold]
    pub(super) fn publish_traced(&mut self, publish: &Publish<'_>) -> Flow {
        let Some(binding) = self.binding.clone() else { return Flow::Close };
        let Publish { subject, reply, header_len, payload, .. } = *publish;
        let message = Message { subject, reply, header_len, payload };
        match message_trace::start(
            &self.service.bus,
            &binding.account,
            Origin::Client(&self.client),
            &message,
        ) {
            Start::Untraced => self.publish_mapped(publish),
            Start::Disabled => {
                let (payload, header_len) = message_trace::disable(&message);
                self.publish_mapped(&Publish { header_len, payload: &payload, ..*publish })
            }
            Start::Dropped => self.ok(),
            Start::Traced(trace) => self.send_traced(&binding, trace, publish),
        }
    }

    fn send_traced(&mut self, binding: &Binding, mut trace: Box<Trace>, publish: &Publish<'_>) -> Flow {
        // `allow_responses` does not count: it permits one response, but every server sends a document.
        let rights = binding.permissions.as_deref().map(|permissions| (permissions, None));
        if self.guard.check(&binding.account, rights, (trace.destination(), None), clock::now).is_err() {
            return self.deny(Denied::Subject, &Publish { subject: trace.destination(), ..*publish });
        }
        let mapped = self.mappings.as_ref().map(|all| all.select(publish.subject, self.publisher.random()));
        let mapped = match mapped {
            None | Some(Mapped::Unchanged) => None,
            Some(Mapped::To(subject)) => Some(subject),
            Some(Mapped::Lost) => Some(Vec::new()),
        };
        if let Some(subject) = &mapped {
            trace.record_mapping(subject);
        }
        self.publisher.begin_trace(trace);
        let flow = self.send(&Publish { subject: mapped.as_deref().unwrap_or(publish.subject), ..*publish });
        self.publisher.end_trace();
        flow
    }
}
