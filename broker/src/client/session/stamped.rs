//! The publish path of accounts that map subjects or [stamp](crate::bus::stamp) messages.

use std::cell::Cell;

use protocol::client::Publish;
use routing::session::client::Denied;

use super::Session;
use crate::bus::{Confined, Message, stamp};
use crate::transport::Flow;

/// The largest buffer that a thread keeps.
const SCRATCH_BYTES_MAX: usize = 256 << 10;

thread_local! {
    /// The stamped copy of the current message. An idle connection needs none.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl Session {
    /// Removes the client's stamps before any other check, because the removal of a line changes how others are read.
    #[inline(never)]
    pub(super) fn publish_rewritten(&mut self, publish: &Publish<'_>) -> Flow {
        let Publish { subject, reply, header_len, payload } = *publish;
        if self.stamps.is_some() && stamp::breaks_lines(subject, reply) {
            let denied = if stamp::breaks_lines(subject, None) { Denied::Subject } else { Denied::Reply };
            return self.deny(denied, publish);
        }
        if header_len > 0
            && self.stamps.is_some()
            && let Confined::Scoped { payload, header_len } =
                stamp::cleaned(&Message { subject, reply, header_len, payload })
        {
            let flow = self.publish_cleaned(&Publish { header_len, payload: &payload, ..*publish });
            if let Some(held) = &mut self.held {
                held.payload.get_or_insert((payload, header_len));
            }
            return flow;
        }
        self.publish_cleaned(publish)
    }

    #[inline(always)]
    fn publish_cleaned(&mut self, publish: &Publish<'_>) -> Flow {
        if publish.header_len > 0 && self.may_request_trace(publish) {
            return self.publish_traced(publish);
        }
        if self.mappings.is_some() { self.publish_mapped(publish) } else { self.send_stamped(publish) }
    }

    /// [`Self::send`], with the client's stamp if the account lists the subject.
    pub(super) fn send_stamped(&mut self, publish: &Publish<'_>) -> Flow {
        let is_covered = self.stamps.as_ref().is_some_and(|stamps| stamps.covers(publish.subject));
        let Some(binding) = self.binding.as_ref().filter(|_| is_covered) else { return self.send(publish) };
        let (block, body) = publish.payload.split_at(publish.header_len);
        let mut payload = SCRATCH.take();
        payload.clear();
        protocol::stamp::put(&mut payload, block, binding.stamp());
        let header_len = payload.len();
        // A leafnode closes a connection that brings a larger message.
        if self.limits.payload_max.is_some_and(|max| header_len + body.len() > max) {
            return self.refuse_oversized(publish, header_len + body.len());
        }
        payload.extend_from_slice(body);
        let flow = self.send(&Publish { header_len, payload: &payload, ..*publish });
        if let Some(held) = &mut self.held {
            held.payload.get_or_insert((payload, header_len));
        } else if payload.capacity() <= SCRATCH_BYTES_MAX {
            SCRATCH.set(payload);
        }
        flow
    }

    /// A permissions violation is the only error after which client libraries keep their connection.
    #[cold]
    fn refuse_oversized(&mut self, publish: &Publish<'_>, size: usize) -> Flow {
        let (subject, max) = (String::from_utf8_lossy(publish.subject), self.limits.payload_max.unwrap_or(0));
        let text = format!(
            "message on {subject:?} has {size} bytes with its stamp; max_payload is {max}: shorten it, or raise the limit"
        );
        self.service.log_client_error(&self.client, &text);
        self.deny(Denied::Subject, publish)
    }
}
