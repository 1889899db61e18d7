//! A machine's input queue, with one lane for clients and one for the server itself.
//!
//! The client lane is bounded in messages and bytes. The control lane always accepts, so that a full mailbox
//! can drain; its senders bound their own outstanding work.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use budget::Counter;
use parking_lot::{Mutex, MutexGuard};

use crate::base::host::{Wait, Waker};
use crate::base::queue_pool::{PoolShare, QueuePool};

/// Optional inputs per turn.
const OPTIONAL_MAX: usize = 4096;
/// `push_quietly` wakes the machine once more control inputs than this are queued.
const QUIET_MAX: usize = 4;
/// Client inputs per turn, so that control input and deliveries are not starved.
pub(crate) const TURN_MESSAGES: usize = 2048;
/// More queued inputs are a burst. The lanes keep room for this many after [`Mailbox::shrink`].
pub(crate) const BURST_INPUTS: usize = 256;

/// An input that counts against the byte limit of the client lane.
pub(crate) trait Weighted {
    fn size(&self) -> usize {
        0
    }
}

pub(crate) struct Mailbox<T> {
    messages_max: usize,
    bytes_max: usize,
    /// A further limit, which it shares with other mailboxes.
    share: Option<PoolShare>,
    turn_bytes: usize,
    queue: Mutex<Queue<T>>,
    waker: OnceLock<Waker>,
    is_congested: AtomicBool,
    /// The client input that the machine has taken and still holds. It counts against the limit.
    pub(crate) held_bytes: Counter,
}

struct Queue<T> {
    control: VecDeque<T>,
    clients: VecDeque<T>,
    bytes: usize,
    optional: usize,
    is_waiting: bool,
    /// The machine is holding clients back, so their input does not wake it.
    control_only: bool,
}

impl<T> Queue<T> {
    fn is_empty(&self) -> bool {
        self.control.is_empty() && (self.control_only || self.clients.is_empty())
    }
}

impl<T: Weighted> Mailbox<T> {
    pub(crate) fn new(messages_max: usize, bytes_max: usize) -> Self {
        let queue = Queue {
            control: VecDeque::new(),
            clients: VecDeque::new(),
            bytes: 0,
            optional: 0,
            is_waiting: false,
            control_only: false,
        };
        Self {
            messages_max,
            bytes_max,
            share: None,
            turn_bytes: usize::MAX,
            queue: Mutex::new(queue),
            waker: OnceLock::new(),
            is_congested: false.into(),
            held_bytes: Counter::default(),
        }
    }

    /// Ends a turn's client input with the message that exceeds this many bytes.
    pub(crate) fn with_turn_bytes(self, turn_bytes: usize) -> Self {
        Self { turn_bytes, ..self }
    }

    pub(crate) fn in_pool(self, pool: &Arc<QueuePool>) -> Self {
        Self { share: Some(PoolShare::new(pool)), ..self }
    }

    /// The bytes that the client lane may have now, including the held ones.
    #[inline]
    pub(crate) fn bytes_max(&self) -> usize {
        self.limit(1)
    }

    #[inline]
    fn limit(&self, divisor: usize) -> usize {
        (self.bytes_max / divisor).min(self.share.as_ref().map_or(usize::MAX, |share| share.limit(divisor)))
    }

    #[inline]
    fn set_bytes(&self, queue: &mut Queue<T>, bytes: usize) {
        queue.bytes = bytes;
        self.is_congested
            .store(bytes > self.limit(4) || queue.clients.len() > self.messages_max / 4, Relaxed);
        self.report(queue);
    }

    #[inline]
    fn report(&self, queue: &Queue<T>) {
        self.share.iter().for_each(|share| share.report(queue.bytes + self.held_bytes.get() as usize));
    }

    /// The bytes of client input that make a turn. At least one.
    pub(crate) fn turn_bytes(&self) -> usize {
        self.turn_bytes.max(1)
    }

    pub(crate) fn set_waker(&self, waker: Waker) {
        assert!(self.waker.set(waker).is_ok(), "a mailbox has one reader");
    }

    /// Locks the queue for one push.
    #[inline]
    pub(crate) fn lock(&self) -> Locked<'_, T> {
        Locked { mailbox: self, queue: self.queue.lock() }
    }

    /// See [`Locked::push`].
    pub(crate) fn push(&self, input: T) {
        self.lock().push(input);
    }

    /// Whether more than a quarter of the client lane's bytes or messages are taken.
    pub(crate) fn is_congested(&self) -> bool {
        self.is_congested.load(Relaxed)
    }

    /// Moves all control input and one turn's client input into the empty `inputs`. Returns the number of inputs that
    /// were queued.
    pub(crate) fn take(&self, inputs: &mut VecDeque<T>, control_only: bool) -> usize {
        let mut queue = self.queue.lock();
        let queued = queue.control.len() + queue.clients.len();
        queue.is_waiting = false;
        queue.control_only = control_only;
        queue.optional = 0;
        std::mem::swap(&mut queue.control, inputs);
        if control_only {
            return queued;
        }
        if queue.clients.len() <= TURN_MESSAGES && queue.bytes <= self.turn_bytes {
            inputs.append(&mut queue.clients);
            self.set_bytes(&mut queue, 0);
            return queued;
        }
        let (end, mut bytes) = (inputs.len() + TURN_MESSAGES, 0);
        while inputs.len() < end
            && bytes <= self.turn_bytes
            && let Some(input) = queue.clients.pop_front()
        {
            bytes += input.size();
            inputs.push_back(input);
        }
        let left = queue.bytes - bytes;
        self.set_bytes(&mut queue, left);
        queued
    }

    /// Frees the room that a burst has left in the lanes, and in the `inputs` of [`Self::take`].
    pub(crate) fn shrink(&self, inputs: &mut VecDeque<T>) {
        inputs.shrink_to(BURST_INPUTS);
        let mut queue = self.queue.lock();
        queue.control.shrink_to(BURST_INPUTS);
        queue.clients.shrink_to(BURST_INPUTS);
    }

    /// Arms the waker unless input is queued.
    pub(crate) fn wait(&self, deadline: Option<Duration>, control_only: bool) -> Wait {
        let mut queue = self.queue.lock();
        // The turn may have changed the held bytes.
        self.report(&queue);
        queue.control_only = control_only;
        queue.is_waiting = queue.is_empty();
        if queue.is_waiting { deadline.map_or(Wait::Input, Wait::Until) } else { Wait::Ready }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.lock().is_empty()
    }

    /// Number of queued client messages, and their bytes including the held ones.
    pub(crate) fn backlog(&self) -> (usize, usize) {
        let queue = self.queue.lock();
        (queue.clients.len(), queue.bytes + self.held_bytes.get() as usize)
    }

    /// Drops all queued input.
    pub(crate) fn clear(&self) {
        let mut queue = self.queue.lock();
        self.set_bytes(&mut queue, 0);
        let inputs = (std::mem::take(&mut queue.control), std::mem::take(&mut queue.clients));
        drop(queue);
        drop(inputs);
    }
}

/// A mailbox whose lock is held.
pub(crate) struct Locked<'a, T> {
    mailbox: &'a Mailbox<T>,
    queue: MutexGuard<'a, Queue<T>>,
}

impl<T: Weighted> Locked<'_, T> {
    /// Queues control input.
    pub(crate) fn push(mut self, input: T) {
        self.queue.control.push_back(input);
        self.wake();
    }

    /// Queues control input that matters only to later input, and so need not wake the machine.
    pub(crate) fn push_quietly(mut self, input: T) {
        self.queue.control.push_back(input);
        if self.queue.control.len() > QUIET_MAX {
            self.wake();
        }
    }

    /// Whether the client lane has its maximum number of messages.
    pub(crate) fn is_full(&self) -> bool {
        self.queue.clients.len() >= self.mailbox.messages_max
    }

    /// Queues an API request behind earlier client messages, or ahead of them if their lane is full.
    pub(crate) fn push_request(self, input: T) {
        if self.is_full() { self.push(input) } else { self.push_in_order(input) }
    }

    /// Queues input behind earlier client messages, even if their lane is full.
    pub(crate) fn push_in_order(mut self, input: T) {
        self.queue.clients.push_back(input);
        self.wake();
    }

    /// Queues a client message of `size` bytes. Returns false if the lane is full.
    pub(crate) fn push_message(self, size: usize, input: impl FnOnce() -> T) -> bool {
        let limits = [self.mailbox.messages_max, self.mailbox.bytes_max()];
        self.push_within(limits, size, input)
    }

    /// Queues an ack, pull or flow control reply. They have an eighth more room, so that publishers cannot
    /// stop consumers.
    pub(crate) fn push_reserved(self, size: usize, input: impl FnOnce() -> T) -> bool {
        let limits = [self.mailbox.messages_max, self.mailbox.bytes_max()]
            .map(|max| max.saturating_add(max.div_ceil(8)));
        self.push_within(limits, size, input)
    }

    fn push_within(
        mut self,
        [messages_max, bytes_max]: [usize; 2],
        size: usize,
        input: impl FnOnce() -> T,
    ) -> bool {
        let fits = self.queue.clients.len() < messages_max
            && self.queue.bytes + self.mailbox.held_bytes.get() as usize + size <= bytes_max;
        if fits {
            self.set_bytes(self.queue.bytes + size);
            self.push_in_order(input());
        }
        fits
    }

    /// Queues control input that clients can cause, such as a refusal, unless too much of it is queued.
    pub(crate) fn push_optional(mut self, input: T) {
        if self.queue.optional < OPTIONAL_MAX {
            self.queue.optional += 1;
            self.push(input);
        }
    }

    /// Whether the machine is waiting for input of any kind.
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.is_waiting && !self.queue.control_only
    }

    pub(crate) fn inputs(&self) -> impl Iterator<Item = &T> {
        self.queue.control.iter().chain(&self.queue.clients)
    }

    /// Queues `first` as control input of `target`, and moves the selected input behind it, regardless of limits.
    pub(crate) fn transfer(&mut self, target: &mut Self, first: Vec<T>, is_selected: impl Fn(&T) -> bool) {
        let split = |lane: &mut VecDeque<T>| {
            let selected: VecDeque<T>;
            (selected, *lane) = std::mem::take(lane).into_iter().partition(&is_selected);
            selected
        };
        let (control, clients) = (split(&mut self.queue.control), split(&mut self.queue.clients));
        let bytes: usize = clients.iter().map(T::size).sum();
        self.set_bytes(self.queue.bytes - bytes);
        target.set_bytes(target.queue.bytes + bytes);
        target.queue.control.extend(first.into_iter().chain(control));
        target.queue.clients.extend(clients);
    }

    fn set_bytes(&mut self, bytes: usize) {
        self.mailbox.set_bytes(&mut self.queue, bytes);
    }

    /// Releases the lock, and wakes the machine if it waits for the queued input.
    pub(crate) fn wake(mut self) {
        if !self.queue.is_waiting || self.queue.is_empty() {
            return;
        }
        self.queue.is_waiting = false;
        drop(self.queue);
        if let Some(waker) = self.mailbox.waker.get() {
            waker();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Weighted for &str {
        fn size(&self) -> usize {
            self.len()
        }
    }

    fn take(mailbox: &Mailbox<&'static str>, control_only: bool) -> VecDeque<&'static str> {
        let mut inputs = VecDeque::new();
        mailbox.take(&mut inputs, control_only);
        inputs
    }

    #[test]
    fn messages_and_refusals_are_bounded() {
        let mailbox = Mailbox::new(2, 4);
        let accepted = ["aa", "bbb", "cc", ""].map(|text| mailbox.lock().push_message(text.len(), || text));
        assert_eq!(accepted, [true, false, true, false]);
        mailbox.lock().push_optional("refusal");
        assert_eq!(take(&mailbox, false), ["refusal", "aa", "cc"]);
        (0..2 * OPTIONAL_MAX).for_each(|_| mailbox.lock().push_optional("refusal"));
        assert_eq!(take(&mailbox, false).len(), OPTIONAL_MAX);
    }

    #[test]
    fn control_input_passes_while_clients_are_held_back() {
        let mailbox = Mailbox::new(2, 100);
        mailbox.lock().push_message(1, || "m");
        assert_eq!(mailbox.wait(None, true), Wait::Input);
        mailbox.push("control");
        assert_eq!(take(&mailbox, true), ["control"]);
        assert_eq!(mailbox.wait(None, false), Wait::Ready);
        assert_eq!(take(&mailbox, false), ["m"]);
    }

    #[test]
    fn only_a_few_quiet_inputs_wait_for_a_sleeping_machine() {
        let mailbox = Mailbox::new(0, 0);
        assert_eq!(mailbox.wait(None, false), Wait::Input);
        (0..QUIET_MAX).for_each(|_| mailbox.lock().push_quietly("quiet"));
        assert!(mailbox.lock().is_idle());
        mailbox.lock().push_quietly("quiet");
        assert!(!mailbox.lock().is_idle());
        assert_eq!(take(&mailbox, false).len(), QUIET_MAX + 1);
    }

    #[test]
    fn a_turn_takes_a_bounded_number_of_messages() {
        let mailbox = Mailbox::new(3 * TURN_MESSAGES, 10 * TURN_MESSAGES);
        assert!((0..TURN_MESSAGES + 5).all(|_| mailbox.lock().push_message(3, || "abc")));
        assert_eq!((take(&mailbox, false).len(), mailbox.backlog()), (TURN_MESSAGES, (5, 15)));
        assert_eq!((take(&mailbox, false).len(), mailbox.backlog()), (5, (0, 0)));
    }

    #[test]
    fn a_request_overtakes_messages_only_when_their_lane_is_full() {
        let mailbox = Mailbox::new(2, 100);
        mailbox.lock().push_message(1, || "m");
        mailbox.lock().push_request("first");
        mailbox.lock().push_request("second");
        assert_eq!(take(&mailbox, false), ["second", "m", "first"]);
    }

    #[test]
    fn many_small_messages_congest_a_mailbox_long_before_it_refuses_them() {
        let mailbox = Mailbox::new(100, 1 << 20);
        let push = |count| (0..count).all(|_| mailbox.lock().push_message(1, || "m"));
        assert!(push(20) && !mailbox.is_congested() && push(10) && mailbox.is_congested());
    }

    #[test]
    fn a_full_mailbox_takes_acks_and_is_congested_until_it_drains() {
        let mailbox = Mailbox::new(1, 4);
        assert!(mailbox.lock().push_message(4, || "full"));
        assert!(!mailbox.lock().push_message(1, || "m"));
        assert_eq!(["a", "b"].map(|ack| mailbox.lock().push_reserved(1, || ack)), [true, false]);
        assert!(mailbox.is_congested());
        assert_eq!(take(&mailbox, false), ["full", "a"]);
        assert!(!mailbox.is_congested());
    }
}
