//! Tests of the outgoing exchanges.

use std::collections::{BTreeSet, VecDeque};

use routing::random::Random;

use super::*;

fn source(sequence: u64) -> Source {
    Source { consumer: "c".into(), sequence }
}

fn delivery(sequence: u64, qos: Qos) -> Outgoing {
    let message = Owned::new(&[b"t"], b"", &sequence.to_be_bytes());
    Outgoing {
        message,
        flags: Flags { qos, ..Flags::PLAIN },
        origin: Some((source(sequence), Box::default())),
        time: sequence,
    }
}

fn published(outbox: &mut Outbox, window: usize) -> Vec<u16> {
    outbox.promote(window, usize::MAX);
    let id = |action| if let Action::Publish(flags, _) = action { Some(flags.id) } else { None };
    outbox.take_actions().0.into_iter().filter_map(id).collect()
}

#[test]
fn identifiers_wrap_around_those_in_flight() {
    let mut outbox = Outbox::default();
    outbox.offer(delivery(1, Qos::AtLeastOnce), true);
    assert_eq!(published(&mut outbox, 9), [1]);
    outbox.last_id = u16::MAX - 1;
    (2..5).for_each(|sequence| outbox.offer(delivery(sequence, Qos::AtLeastOnce), true));
    assert_eq!(published(&mut outbox, 9), [u16::MAX, 2, 3]);
}

#[test]
fn a_message_that_waited_for_the_window_is_marked_as_a_duplicate() {
    let mut outbox = Outbox::default();
    let mut marks = Vec::new();
    (1..3).for_each(|sequence| outbox.offer(delivery(sequence, Qos::AtLeastOnce), true));
    for id in 1..3 {
        outbox.promote(1, usize::MAX);
        outbox.mark_waiting(1);
        for action in outbox.take_actions().0 {
            if let Action::Publish(flags, _) = action {
                marks.push(flags.is_duplicate);
            }
        }
        outbox.acknowledge(Ack::Accepted, id);
    }
    assert_eq!(marks, [false, true]);
}

#[test]
fn a_deleted_consumer_frees_the_window() {
    let mut outbox = Outbox::default();
    (1..4).for_each(|sequence| outbox.offer(delivery(sequence, Qos::AtLeastOnce), true));
    assert_eq!(published(&mut outbox, 2), [1, 2]);
    outbox.forget("c");
    assert!(outbox.is_idle() && outbox.has_room(1));
    assert_eq!((outbox.queued_bytes(), outbox.known.len()), (0, 0));
}

#[test]
fn reused_sequences_are_delivered_and_acknowledged_only_for_their_new_messages() {
    let mut outbox = Outbox::default();
    (1..3).for_each(|sequence| outbox.offer(delivery(sequence, Qos::AtLeastOnce), false));
    assert_eq!(published(&mut outbox, 1), [1]);
    (1..3).for_each(|sequence| {
        outbox.offer(Outgoing { time: 9, ..delivery(sequence, Qos::AtLeastOnce) }, false)
    });
    assert_eq!(published(&mut outbox, 9), [2, 3, 4]);
    let acknowledgements = [1, 2, 3, 4].map(|id| {
        outbox.acknowledge(Ack::Accepted, id);
        outbox.take_acknowledgements().len()
    });
    assert_eq!(acknowledgements, [0, 0, 1, 1]);
    assert!(outbox.is_idle() && outbox.known.is_empty());
}

/// A consumer, the stored record, the packets under way, and a client that delivers on PUBLISH.
#[derive(Default)]
struct World {
    pending: BTreeSet<u64>,
    stored: Vec<Exchange>,
    to_client: VecDeque<Action>,
    to_server: VecDeque<(Ack, u16)>,
    to_consumer: VecDeque<Source>,
    client_ids: BTreeSet<u16>,
    received: Vec<u64>,
}

impl World {
    fn step(&mut self, outbox: &mut Outbox, random: &mut Random) {
        match random.below(5) {
            0 => {
                let chosen = self.pending.iter().nth(random.below(3) as usize);
                chosen.into_iter().for_each(|next| outbox.offer(delivery(*next, Qos::ExactlyOnce), true));
            }
            1 => self.to_server.pop_front().into_iter().for_each(|(ack, id)| outbox.acknowledge(ack, id)),
            2 => {
                let Some(source) = self.to_consumer.pop_front() else { return };
                self.pending.remove(&source.sequence);
                outbox.confirmed(&source);
            }
            3 => self.run_client(),
            _ => {
                outbox.promote(2, usize::MAX);
                let (actions, must_save) = outbox.take_actions();
                if must_save {
                    self.stored = outbox.exchanges();
                }
                for action in actions {
                    match action {
                        Action::Confirm(source, _) => self.to_consumer.push_back(source),
                        action => self.to_client.push_back(action),
                    }
                }
            }
        }
    }

    fn run_client(&mut self) {
        match self.to_client.pop_front() {
            Some(Action::Publish(flags, message)) => {
                if self.client_ids.insert(flags.id) {
                    self.received.push(u64::from_be_bytes(message.body().try_into().unwrap()));
                }
                self.to_server.push_back((Ack::Received, flags.id));
            }
            Some(Action::Release(id)) => {
                self.client_ids.remove(&id);
                self.to_server.push_back((Ack::Complete, id));
            }
            _ => {}
        }
    }
}

#[test]
fn qos_2_is_exactly_once_whenever_the_server_fails() {
    for seed in 0..100 {
        let (mut random, mut outbox) = (Random::new(seed), Outbox::default());
        let mut world = World { pending: (1..=20).collect(), ..World::default() };
        for step in 0..4000 {
            world.step(&mut outbox, &mut random);
            if step < 1500 && random.below(30) == 0 {
                (world.to_client, world.to_server, world.to_consumer) = Default::default();
                outbox =
                    Outbox::recover(world.stored.clone(), None, |own| world.pending.contains(&own.sequence));
            }
        }
        world.received.sort_unstable();
        assert_eq!(world.received, (1..=20).collect::<Vec<_>>(), "seed {seed}");
        assert!(outbox.is_idle() && world.client_ids.is_empty(), "seed {seed}");
    }
}
