//! Publishes the trace of a message after its delivery.

use std::sync::Arc;

use super::{Envelope, Publisher};
use crate::bus::message_trace::Trace;

impl Publisher {
    /// Publishes the current trace.
    pub fn end_trace(&mut self) {
        if let Some(trace) = self.trace.take() {
            self.finish_trace(trace);
        }
    }

    /// Publishes the trace now, or in the background once its streams have answered.
    #[cold]
    fn finish_trace(&mut self, mut trace: Box<Trace>) {
        let Some(permit) = trace.reserve_wait(&self.bus) else { return self.publish_trace(&mut trace) };
        let bus = Arc::clone(&self.bus);
        tokio::spawn(async move {
            trace.await_streams().await;
            let mut publisher = Self::new(bus);
            publisher.publish_trace(&mut trace);
            publisher.flush();
            drop(permit);
        });
    }

    fn publish_trace(&mut self, trace: &mut Trace) {
        match trace.encode(&self.bus) {
            Ok((headers, payload)) => {
                let to = &trace.destination;
                self.send(
                    &trace.account,
                    &Envelope { to, subject: to, reply: None, headers, payload: &payload },
                );
            }
            Err(error) => {
                tracing::error!("Cannot encode a trace in account {:?}: {error}", trace.account.name())
            }
        }
    }
}
