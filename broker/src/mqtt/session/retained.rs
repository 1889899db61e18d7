//! Sends the retained messages to new subscriptions.

use std::collections::{BTreeMap, BTreeSet};

use protocol::header;
use protocol::mqtt::Qos;
use protocol::mqtt::encode::Flags;

use super::context::{Context, shared};
use crate::mqtt::close::Close;
use crate::mqtt::outbox::{Outbox, Outgoing};
use crate::mqtt::reader::Reader;
use crate::mqtt::scan::Cursor;
use crate::mqtt::sid::subject_of;
use crate::mqtt::store::{self, Query};
use crate::mqtt::{message, sweeper};

/// The most subscriptions and the most messages that one turn reads before the connection handles input again.
const TURN_READS: usize = 512;

/// The subscriptions that are still due retained messages.
#[derive(Debug, Default)]
pub(super) struct Replays {
    /// By SID. The subscriptions have received the messages after their cursor's range directly.
    cursors: BTreeMap<String, Cursor>,
}

impl Replays {
    pub(super) fn is_empty(&self) -> bool {
        self.cursors.is_empty()
    }

    pub(super) fn cancel(&mut self, sid: &str) {
        self.cursors.remove(sid);
    }

    /// Records the range of retained messages to replay to each subscription. It precedes SUBACK, so that a message
    /// published afterwards is not sent as a retained one too.
    pub(super) async fn plan(&mut self, cx: &Context, sids: BTreeSet<String>) -> Result<(), Close> {
        let filter = |sid: &str| format!("{}{}", message::RETAINED, subject_of(sid));
        let store = &cx.account.store;
        let last = match sids.first() {
            None => None,
            Some(sid) if sids.len() == 1 => {
                store.get(store::RETAINED, Query::Last(&filter(sid))).await?.map(|newest| newest.seq)
            }
            Some(_) => {
                let state = store.summary(store::RETAINED).await?.state;
                (state.messages > 0).then_some(state.last_seq)
            }
        };
        let Some(last) = last else { return Ok(()) };
        for sid in sids {
            let filter = filter(&sid);
            let is_single = !subject::has_wildcard(filter.as_bytes());
            self.cursors.insert(sid, Cursor { filter, first: 1, last, is_single });
        }
        Ok(())
    }

    /// Reads retained messages until the turn or the window is full. Newer messages are held meanwhile. Nothing that
    /// was read is kept for a later turn, because it could then follow the message that has replaced it.
    pub(super) async fn replay(&mut self, cx: &mut Context, outbox: &mut Outbox) -> Result<(), Close> {
        let room = outbox.room(cx.settings.window).min(TURN_READS);
        if room == 0 {
            return Ok(());
        }
        cx.flush();
        let (sids, cursors): (Vec<_>, Vec<_>) =
            std::iter::from_fn(|| self.cursors.pop_first()).take(TURN_READS).unzip();
        for sid in &sids {
            shared(&cx.client).hold(sid.as_bytes(), &cx.account.memory);
        }
        let page = Reader::new(&cx.account, store::RETAINED).page(&cursors, room).await?;
        for (index, stored) in &page.messages {
            if header::find(&stored.hdrs, b"Nats-Stream-Source").is_some() {
                sweeper::start(&cx.account);
            }
            let sid = &sids[*index];
            if let (Some((qos, message)), Some(granted)) =
                (message::decode_retained(stored), cx.record.qos(sid))
                && !message.is_expired()
                && cx.may_receive(sid, message.subject())
                && !(cx.settings.rejects_qos_2 && qos.min(granted) == Qos::ExactlyOnce)
            {
                let (qos, subscription) = (qos.min(granted), cx.record.options(sid).id);
                let flags = Flags { qos, retain: true, subscription, ..Flags::PLAIN };
                outbox.start(Outgoing { message, flags, origin: None, time: 0 });
            }
        }
        let Some(next) = page.next else { return Ok(()) };
        let mut unfinished: Vec<_> = sids.into_iter().zip(cursors).skip(next.cursor).collect();
        unfinished[0].1.first = next.sequence;
        self.cursors.extend(unfinished);
        Ok(())
    }
}
