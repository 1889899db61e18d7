//! The publish path of messages that may request a trace.

use protocol::client::{Publish, parse_head};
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
                let flow = self.publish_mapped(&Publish { header_len, payload: &payload, ..*publish });
                if let Some(held) = &mut self.held {
                    held.payload.get_or_insert((payload, header_len));
                }
                flow
            }
            Start::Dropped => self.ok(),
            Start::Traced(trace) => self.send_traced(&binding, trace, publish),
        }
    }

    /// Reports that the message at the start of `bytes` exceeds `max_payload`, if its headers ask for a trace.
    #[cold]
    pub(in crate::client) fn trace_oversized(&mut self, bytes: &[u8], size: usize) {
        let (Some(binding), Some(head)) = (self.binding.clone(), parse_head(bytes, &self.limits)) else {
            return;
        };
        let Publish { subject, reply, header_len, payload } = head;
        let (message, origin) =
            (Message { subject, reply, header_len, payload }, Origin::Client(&self.client));
        if let Start::Traced(mut trace) =
            message_trace::start(&self.service.bus, &binding.account, origin, &message)
            && self.may_trace(&binding, &trace)
        {
            trace.record_oversize(size);
            self.publisher.begin_trace(trace);
            self.publisher.end_trace();
        }
    }

    fn may_trace(&mut self, binding: &Binding, trace: &Trace) -> bool {
        // `allow_responses` does not count: it permits one response, but every server sends a document.
        let rights = binding.permissions.as_deref().map(|permissions| (permissions, None));
        self.guard.check(&binding.account, rights, (trace.destination(), None), clock::now).is_ok()
    }

    fn send_traced(&mut self, binding: &Binding, mut trace: Box<Trace>, publish: &Publish<'_>) -> Flow {
        if !self.may_trace(binding, &trace) {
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
        let flow =
            self.send_stamped(&Publish { subject: mapped.as_deref().unwrap_or(publish.subject), ..*publish });
        if !self.is_holding() {
            self.publisher.end_trace();
        }
        flow
    }
}
