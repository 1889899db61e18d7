//! The machine that keeps the links moving: it acknowledges marks, refills windows and sends statuses.
//!
//! It never waits for a disk or a stream, so its round trips measure only the network.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::base::host::{Lane, Machine, Outgoing, Wait, Waker};
use crate::peer::frame::LinkFrame;
use crate::runtime::input::LinkInput;
use crate::runtime::transport::Transport;

const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a connection has refused a frame. It doubles while the refusals go on.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(5);

pub(crate) struct LinkDriver {
    transport: Arc<Transport>,
    outgoing: Box<Outgoing>,
    inputs: VecDeque<LinkInput>,
    status_due: Duration,
    retry_due: Option<Duration>,
    retry_pause: Duration,
    /// For each shard, its count of turns at the last status if Raft messages were waiting for it then.
    waiting_shards: Vec<Option<u64>>,
    is_finished: bool,
}

impl LinkDriver {
    pub(crate) fn new(transport: Arc<Transport>) -> Self {
        Self {
            outgoing: transport.host.publisher(),
            inputs: VecDeque::new(),
            status_due: Duration::ZERO,
            retry_due: None,
            retry_pause: RETRY_PAUSE_MIN,
            waiting_shards: vec![None; transport.mailboxes.shards.len()],
            is_finished: false,
            transport,
        }
    }

    fn handle(&mut self, input: LinkInput) {
        let (transport, outgoing) = (&*self.transport, &mut *self.outgoing);
        match input {
            // The next mark makes up for an acknowledgement that is not sent.
            LinkInput::Mark(link, number) => transport.with_link(outgoing, &link, |_, wire| {
                wire.send_link_frame(Lane::Control, LinkFrame::MarkAck(number), [&[], &[]]);
            }),
            LinkInput::Room(link) => transport.with_link(outgoing, &link, |sender, wire| sender.flush(wire)),
            LinkInput::Drained(node) => {
                if let Some(link) = transport.links.get(node) {
                    self.handle(LinkInput::Room(link));
                }
            }
            LinkInput::Refused => {
                self.retry_pause = RETRY_PAUSE_MIN;
                self.retry_due = Some(transport.host.now().monotonic + RETRY_PAUSE_MIN);
            }
            LinkInput::Stop => self.is_finished = true,
        }
    }

    fn retry(&mut self, now: Duration) {
        let mut is_refused = false;
        for link in self.transport.links.all().values() {
            is_refused |= self.transport.with_link(&mut *self.outgoing, link, |sender, wire| {
                sender.flush(wire);
                sender.needs_retry()
            });
        }
        self.retry_pause = (2 * self.retry_pause).min(STATUS_INTERVAL);
        self.retry_due = is_refused.then_some(now + self.retry_pause);
    }

    fn send_statuses(&mut self) {
        let (is_busy, view) = (self.has_late_shard(), self.transport.cluster.load());
        self.transport.links.retain(|link| {
            let contact = view.servers.get(&link.node).and_then(|server| server.contact.as_ref());
            contact.is_some_and(|contact| contact.server_id == link.server_id)
        });
        for link in view.servers.keys().filter_map(|node| self.transport.link(&view, *node)) {
            self.transport
                .with_link(&mut *self.outgoing, &link, |sender, wire| sender.send_status(wire, is_busy));
        }
    }

    /// Whether a shard has left Raft messages unhandled since the last status.
    fn has_late_shard(&mut self) -> bool {
        let mut is_late = false;
        for (load, before) in self.transport.mailboxes.shards.loads.iter().zip(&mut self.waiting_shards) {
            let turns = load.has_queued().then(|| load.turns());
            is_late |= turns.is_some() && *before == turns;
            *before = turns;
        }
        is_late
    }
}

impl Machine for LinkDriver {
    fn turn(&mut self) {
        self.transport.mailboxes.link_driver.take(&mut self.inputs, false);
        while let Some(input) = self.inputs.pop_front() {
            self.handle(input);
        }
        let now = self.transport.host.now().monotonic;
        if self.retry_due.is_some_and(|due| due <= now) {
            self.retry(now);
        }
        if self.status_due <= now {
            self.status_due = now + STATUS_INTERVAL;
            self.send_statuses();
        }
        self.outgoing.flush();
    }

    fn wait(&mut self) -> Wait {
        if self.is_finished {
            return Wait::Finished;
        }
        let due = self.retry_due.map_or(self.status_due, |due| due.min(self.status_due));
        self.transport.mailboxes.link_driver.wait(Some(due), false)
    }

    fn set_waker(&self, waker: Waker) {
        self.transport.mailboxes.link_driver.set_waker(waker);
    }
}
