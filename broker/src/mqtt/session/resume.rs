//! Makes the consumers of a resumed session repeat its unacknowledged messages first, instead of after `ack_wait`.
//!
//! Consumer info gives the number of those messages and their range, but not their sequences. The record names the
//! ones that were in flight when the last connection ended. If there are more, they are looked up.

use std::collections::BTreeSet;

use hashbrown::HashMap;

use super::Session;
use crate::mqtt::close::Close;
use crate::mqtt::reader::Reader;
use crate::mqtt::scan::Cursor;
use crate::mqtt::store::{self, Progress};

/// The sequences per unacknowledged message up to which it is cheaper to request a whole range than to read it.
const DENSE_RANGE: u64 = 4;
/// The acknowledged messages that a search may pass. The stream keeps those that other sessions still need.
const ACKNOWLEDGED_MAX: u64 = 4096;
const PAGE_MESSAGES: usize = 512;

impl Session {
    /// `progress` is by the name of the consumer.
    pub(super) async fn request_unacknowledged(
        &mut self,
        sids: &[String],
        progress: &HashMap<String, Progress>,
    ) -> Result<(), Close> {
        let (mut names, mut cursors, mut budget) = (Vec::new(), Vec::new(), ACKNOWLEDGED_MAX);
        let consumers: Vec<_> = sids.iter().filter_map(|sid| self.record.cons.get(sid).cloned()).collect();
        for consumer in consumers {
            let name = consumer.durable_name;
            let Some(own) = progress.get(&name).filter(|own| own.num_ack_pending > 0) else { continue };
            let (first, last) = (own.ack_floor.stream_seq.saturating_add(1), own.delivered.stream_seq);
            let pending = own.num_ack_pending.min(u16::MAX.into());
            let known: BTreeSet<u64> = self.outbox.parked(&name).collect();
            if known.len() as u64 >= pending {
                self.request_again(&name, known);
            } else if last.saturating_sub(first) < DENSE_RANGE * pending {
                self.request_again(&name, first..=last);
            } else {
                cursors.push(Cursor { filter: consumer.filter_subject, first, last, is_single: false });
                names.push(name);
                budget += pending;
            }
        }
        let (mut reader, mut start) = (Reader::new(&self.account, store::MESSAGES), 0);
        while start < cursors.len() && budget > 0 {
            let page = reader.page(&cursors[start..], PAGE_MESSAGES).await?;
            budget = budget.saturating_sub(page.messages.len() as u64);
            for (index, stored) in page.messages {
                self.request_again(&names[start + index], [stored.seq]);
            }
            let Some(next) = page.next else { break };
            start += next.cursor;
            cursors[start].first = next.sequence;
        }
        Ok(())
    }

    /// The consumer ignores the sequences that are not pending.
    fn request_again(&mut self, consumer: &str, sequences: impl IntoIterator<Item = u64>) {
        for sequence in sequences {
            let subject = store::ack_subject(consumer, sequence);
            self.account.store.requests.notify(&mut self.publisher, subject.as_bytes(), b"-NAK");
        }
        self.publisher.flush();
    }
}
