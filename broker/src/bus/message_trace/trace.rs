//! The trace of one message on this server, while it is being recorded.

use std::sync::Arc;

use codec::header;
use routing::trace::{Encoding, HOP, Request};
use tokio::sync::oneshot;

use super::document::{CLIENT, Document, Event, Step, json_len, kind_of};
use crate::base::convert::{now, text};
use crate::bus::sink::handler::{StreamCheck, StreamVerdict};
use crate::bus::{Account, Bus, Message, Origin};

/// A document is limited to `max_payload`, but within these bounds.
const DOCUMENT_BYTES_MIN: usize = 16 * 1024;
const DOCUMENT_BYTES_MAX: usize = 1024 * 1024;
/// Room for the `server` field and the notice of omitted events.
const ENVELOPE_BYTES: usize = 2048;
/// Longest client name or error text in a document.
const TEXT_BYTES_MAX: usize = 256;
/// JSON around one header's name and value.
const HEADER_SYNTAX_BYTES: usize = 4;

/// The events of one message so far.
#[derive(Debug)]
pub struct Trace {
    pub(in crate::bus) account: Arc<Account>,
    pub(in crate::bus) destination: Vec<u8>,
    /// The subject that leads to `destination` from the account that the message is in now.
    pub(in crate::bus) return_subject: Vec<u8>,
    pub(in crate::bus) encoding: Option<Encoding>,
    pub(in crate::bus) document: Document,
    /// Streams that have yet to answer, with the index of their event.
    pub(in crate::bus) streams: Vec<(usize, oneshot::Receiver<StreamVerdict>)>,
    /// Events and headers that did not fit.
    pub(in crate::bus) omitted: usize,
    is_only: bool,
    /// This server's position in the trace; empty on the first server.
    hop: String,
    bytes: usize,
    bytes_max: usize,
}

impl Trace {
    pub(in crate::bus) fn new(
        bus: &Bus,
        account: &Arc<Account>,
        origin: Origin<'_>,
        message: &Message<'_>,
        (request, destination): (&Request<'_>, &[u8]),
    ) -> Self {
        let payload_max = bus.options().limits.max_payload as usize;
        let mut trace = Self {
            account: Arc::clone(account),
            destination: destination.to_vec(),
            return_subject: destination.to_vec(),
            encoding: request.encoding,
            document: Document::default(),
            streams: Vec::new(),
            omitted: 0,
            is_only: request.is_only,
            hop: text(request.hop.unwrap_or_default()),
            bytes: ENVELOPE_BYTES,
            bytes_max: payload_max.clamp(DOCUMENT_BYTES_MIN, DOCUMENT_BYTES_MAX),
        };
        let (kind, cid, name) = match origin {
            Origin::Client(client) => (CLIENT, client.id, client.identity.lock().name.as_deref().map(short)),
            Origin::Route(link) | Origin::Leafnode(link) | Origin::Gateway(link) => {
                (kind_of(link), link.id, Some(short(&link.agreement.peer_name)))
            }
            Origin::Internal => (CLIENT, 0, None),
        };
        let (name, account) = (name.unwrap_or_default(), account.name().to_owned());
        let step =
            Step::Ingress { kind, cid, name, account, subject: text(message.subject), error: String::new() };
        trace.record_within(step, usize::MAX);
        trace.record_request(message);
        trace
    }

    /// Headers may fill a quarter of the document.
    fn record_request(&mut self, message: &Message<'_>) {
        let request = &mut self.document.request;
        request.size = message.payload.len();
        let mut room = self.bytes_max / 4;
        for field in header::trace::fields(message.headers()) {
            let (name, value) = (text(field.name), text(field.value));
            let bytes = json_len(&name) + json_len(&value) + HEADER_SYNTAX_BYTES;
            if let Some(left) = room.checked_sub(bytes) {
                room = left;
                self.bytes += bytes;
                request.header.entry(name).or_default().push(value);
            } else {
                self.omitted += 1;
            }
        }
        // Clients need this one to put the documents together.
        if !self.hop.is_empty() {
            request.header.insert(text(HOP), vec![self.hop.clone()]);
        }
    }

    /// The subject that receives the trace.
    pub fn destination(&self) -> &[u8] {
        &self.destination
    }

    /// Whether the message must not be delivered.
    pub(in crate::bus) fn is_only(&self) -> bool {
        self.is_only
    }

    /// Number of copies sent to peers.
    pub(in crate::bus) fn hops(&self) -> u32 {
        self.document.hops
    }

    /// The `Nats-Trace-Hop` of the next copy for a peer.
    pub(in crate::bus) fn next_hop(&self) -> String {
        let separator = if self.hop.is_empty() { "" } else { "." };
        format!("{}{separator}{}", self.hop, self.document.hops + 1)
    }

    /// Records why the message was refused.
    pub(in crate::bus) fn record_refusal(&mut self, reason: &str) {
        if let Some(Event { step: Step::Ingress { error, .. }, .. }) = self.document.events.first_mut() {
            *error = short(reason);
        }
    }

    /// Records that the message was refused for its size, before its body arrived.
    pub fn record_oversize(&mut self, size: usize) {
        self.document.request.size = size;
        self.record_refusal("maximum payload exceeded");
    }

    /// Records that a subject mapping applied.
    pub fn record_mapping(&mut self, to: &[u8]) {
        self.record(Step::Mapping { to: text(to) });
    }

    /// Records that the message crossed a stream import into `importer`.
    pub(in crate::bus) fn record_stream_export(&mut self, importer: &Account, to: &[u8]) {
        self.record(Step::StreamExport { account: importer.name().to_owned(), to: text(to) });
    }

    /// Records that a request or response crossed a service import into `account`.
    pub(in crate::bus) fn record_service_import(&mut self, account: &Account, from: &[u8], to: &[u8]) {
        self.record(Step::ServiceImport {
            account: account.name().to_owned(),
            from: text(from),
            to: text(to),
        });
    }

    /// Records that a stream received the message. Its verdict is added before the trace is sent.
    pub(in crate::bus) fn record_stream(&mut self, check: StreamCheck) {
        let (subject, error) = (String::new(), String::new());
        if self.record(Step::Stream { stream: check.stream, subject, no_interest: false, error }) {
            self.streams.push((self.document.events.len() - 1, check.verdict));
        }
    }

    /// Completes the event of a stream.
    pub(in crate::bus) fn record_verdict(&mut self, index: usize, verdict: &StreamVerdict) {
        let event = &mut self.document.events[index];
        let Step::Stream { subject, no_interest, error, .. } = &mut event.step else { return };
        event.time = now();
        let (slot, value) = match verdict {
            Ok(accepted) => {
                *no_interest = accepted.no_interest;
                (subject, text(&accepted.subject))
            }
            Err(reason) => (error, short(reason)),
        };
        let bytes = self.bytes + json_len(&value) + r#","subject":,"nointerest":true"#.len();
        if bytes <= self.bytes_max {
            (*slot, self.bytes) = (value, bytes);
        } else {
            self.omitted += 1;
        }
    }

    /// Records an event if it fits. An eighth of the document is kept for peers and the verdicts of streams.
    pub(in crate::bus) fn record(&mut self, step: Step) -> bool {
        let is_route = matches!(&step, Step::Egress(egress) if egress.kind != CLIENT);
        self.record_within(step, self.bytes_max - if is_route { 0 } else { self.bytes_max / 8 })
    }

    fn record_within(&mut self, step: Step, bytes_max: usize) -> bool {
        let event = Event { step, time: now() };
        let bytes = self.bytes + json_len(&event) + 1;
        if bytes > bytes_max {
            self.omitted += 1;
            return false;
        }
        self.bytes = bytes;
        self.document.events.push(event);
        true
    }

    /// The approximate size of the document.
    pub(in crate::bus) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// Cuts a text to [`TEXT_BYTES_MAX`].
pub(in crate::bus) fn short(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}
