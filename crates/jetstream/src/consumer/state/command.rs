//! The log command with the changes that a consumer has made in one turn.
//!
//! A command holds a version, the consumer's generation, a time and operations. Consecutive messages share
//! one operation.

use bytes::BytesMut;
use codec::{Put, Reader};
use store::Timestamp;

use super::passed::Advance;
use super::progress::Cause;
use super::replays::Signer;

/// The version of a command without dead letters.
const VERSION: u8 = 1;
/// The version of a command with dead letters, which servers without that feature must refuse.
const VERSION_DEAD_LETTERS: u8 = 2;

/// Buffer capacity that is kept for the next command.
const CAPACITY_KEPT: usize = 256;

const DELIVERED: u8 = 1;
const REDELIVERED: u8 = 2;
const ACKED: u8 = 3;
const ACKED_UP_TO: u8 = 4;
const POSTPONED: u8 = 5;
const EXHAUSTED: u8 = 6;
const PARKED: u8 = 7;
const GIVEN_UP: u8 = 8;
const DEAD_LETTERED: u8 = 9;
const SKIPPED: u8 = 10;
const SIGN: u8 = 11;
const NAKED: u8 = 12;
const UNPARKED: u8 = 13;
const REMEMBER: u8 = 14;

/// The causes in a `GIVEN_UP` operation.
const MAX_DELIVER: u8 = 0;
const TERMINATED: u8 = 1;

/// A consumer command cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// It has an unknown version.
    #[error("consumer command of version {found}, this server reads versions up to {VERSION_DEAD_LETTERS}")]
    Version {
        /// The version found.
        found: u8,
    },
    /// It is truncated or malformed.
    #[error("damaged consumer command of {size} bytes")]
    Damaged {
        /// Its length.
        size: usize,
    },
}

/// One change of a consumer's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// `count` consecutive messages were delivered for the first time, from the consumer sequence `position`
    /// on.
    Delivered { first: u64, count: u64, position: u64 },
    /// A message was delivered again.
    Redelivered { sequence: u64, position: u64, deliveries: u32 },
    /// `count` consecutive messages were acknowledged or terminated.
    Acked { first: u64, count: u64 },
    /// All messages up to this one were acknowledged.
    AckedUpTo { sequence: u64 },
    /// A message's ack wait restarts at this time.
    Postponed { sequence: u64, at: Timestamp },
    /// A message has reached `max_deliver`.
    Exhausted { sequence: u64 },
    /// A message waits for its ordering key, or for the turn of its fairness key.
    Parked { sequence: u64 },
    /// A pending message becomes a dead letter, for the reason in `Operations::cause`.
    GivenUp { sequence: u64 },
    /// The dead letter of a message has been stored.
    DeadLettered { sequence: u64 },
    /// The reported positions have passed messages that the consumer will not deliver.
    Skipped { delivered: u64, ack_floor: u64 },
    /// Later dead letters are signed.
    Sign(Signer),
    /// Like `Postponed`, for a message that waits for its retry.
    Naked { sequence: u64, at: Timestamp },
    /// The filter no longer matches a parked message, or a purge has removed a replayed job.
    Unparked { sequence: u64 },
    /// From now on, the state has a [`Passed`](super::passed::Passed), and checkpoints have version 5.
    Remember { reach: u64, advance: Advance },
}

/// The command of the current turn.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// The encoded operations before `open`.
    bytes: BytesMut,
    /// The time that all operations share.
    at: Timestamp,
    /// The newest operation, which the next message may extend.
    open: Option<Operation>,
    /// The command needs `VERSION_DEAD_LETTERS`.
    dead_letters: bool,
}

impl Batch {
    /// Adds an operation of this turn.
    pub(crate) fn push(&mut self, operation: Operation, at: Timestamp) {
        if self.is_empty() {
            self.at = at;
        }
        match (&mut self.open, operation) {
            (
                Some(Operation::Delivered { first, count, position }),
                Operation::Delivered { first: next, count: 1, position: at },
            ) if *first + *count == next && *position + *count == at => *count += 1,
            (Some(Operation::Acked { first, count }), Operation::Acked { first: next, count: 1 })
                if *first + *count == next =>
            {
                *count += 1;
            }
            _ => {
                self.close();
                self.open = Some(operation);
            }
        }
    }

    /// Adds a `GivenUp` operation with its cause.
    pub(crate) fn push_given_up(&mut self, sequence: u64, cause: &Cause, at: Timestamp) {
        if self.is_empty() {
            self.at = at;
        }
        self.close();
        self.dead_letters = true;
        self.bytes.put_byte(GIVEN_UP);
        self.bytes.put_varint(sequence);
        put_cause(&mut self.bytes, cause);
    }

    pub(crate) fn has_dead_letters(&self) -> bool {
        self.dead_letters
    }

    /// Whether there is nothing to propose.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_none() && self.bytes.is_empty()
    }

    /// The time that replicas will record for the next operation.
    pub(crate) fn time(&self, now: Timestamp) -> Timestamp {
        if self.is_empty() { now } else { self.at }
    }

    /// Moves the command to `out`.
    pub(crate) fn take(&mut self, generation: u64, out: &mut BytesMut) {
        self.close();
        let dead_letters = std::mem::take(&mut self.dead_letters);
        out.put_byte(if dead_letters { VERSION_DEAD_LETTERS } else { VERSION });
        out.put_varint(generation);
        out.put_signed(self.at.0);
        out.extend_from_slice(&self.bytes);
        self.bytes.clear();
        if self.bytes.capacity() > CAPACITY_KEPT {
            self.bytes = BytesMut::new();
        }
    }

    /// Drops the operations.
    pub(crate) fn forget_operations(&mut self) {
        self.open = None;
        self.dead_letters = false;
        self.bytes.clear();
    }

    fn close(&mut self) {
        let Some(operation) = self.open.take() else { return };
        self.dead_letters |= matches!(operation, Operation::DeadLettered { .. });
        encode(&operation, &mut self.bytes);
    }
}

/// Writes why a message was given up.
pub(crate) fn put_cause(out: &mut impl Put, cause: &Cause) {
    match cause {
        Cause::MaxDeliver => out.put_byte(MAX_DELIVER),
        Cause::Terminated(reason) => {
            out.put_byte(TERMINATED);
            out.put_string(reason.as_bytes());
        }
    }
}

/// Reads what `put_cause` wrote.
pub(crate) fn read_cause(reader: &mut Reader<'_>) -> Option<Cause> {
    match reader.u8().ok()? {
        MAX_DELIVER => Some(Cause::MaxDeliver),
        TERMINATED => Some(Cause::Terminated(std::str::from_utf8(reader.string().ok()?).ok()?.into())),
        _ => None,
    }
}

fn put_varints(out: &mut BytesMut, numbers: &[u64]) {
    numbers.iter().for_each(|number| out.put_varint(*number));
}

fn encode(operation: &Operation, out: &mut BytesMut) {
    match *operation {
        Operation::Delivered { first, count, position } => {
            out.put_byte(DELIVERED);
            put_varints(out, &[first, count, position]);
        }
        Operation::Redelivered { sequence, position, deliveries } => {
            out.put_byte(REDELIVERED);
            put_varints(out, &[sequence, position, u64::from(deliveries)]);
        }
        Operation::Acked { first, count } => {
            out.put_byte(ACKED);
            put_varints(out, &[first, count]);
        }
        Operation::AckedUpTo { sequence } => {
            out.put_byte(ACKED_UP_TO);
            out.put_varint(sequence);
        }
        Operation::Postponed { sequence, at } | Operation::Naked { sequence, at } => {
            out.put_byte(if matches!(operation, Operation::Naked { .. }) { NAKED } else { POSTPONED });
            out.put_varint(sequence);
            out.put_signed(at.0);
        }
        Operation::Exhausted { sequence } => {
            out.put_byte(EXHAUSTED);
            out.put_varint(sequence);
        }
        Operation::Parked { sequence } => {
            out.put_byte(PARKED);
            out.put_varint(sequence);
        }
        Operation::Unparked { sequence } => {
            out.put_byte(UNPARKED);
            out.put_varint(sequence);
        }
        Operation::GivenUp { sequence } => {
            out.put_byte(GIVEN_UP);
            out.put_varint(sequence);
            put_cause(out, &Cause::MaxDeliver);
        }
        Operation::DeadLettered { sequence } => {
            out.put_byte(DEAD_LETTERED);
            out.put_varint(sequence);
        }
        Operation::Remember { reach, advance } => {
            out.put_byte(REMEMBER);
            out.put_varint(reach);
            out.put_byte(advance as u8);
        }
        Operation::Sign(signer) => {
            out.put_byte(SIGN);
            signer.encode(out);
        }
        Operation::Skipped { delivered, ack_floor } => {
            out.put_byte(SKIPPED);
            put_varints(out, &[delivered, ack_floor]);
        }
    }
}

/// A command that is being read.
#[derive(Debug)]
pub(crate) struct Operations<'a> {
    /// Generation of the consumer that wrote it.
    pub(crate) generation: u64,
    /// Time of its operations.
    pub(crate) at: Timestamp,
    /// Why the message of the newest `GivenUp` was given up.
    pub(crate) cause: Option<Cause>,
    reader: Reader<'a>,
    size: usize,
}

impl<'a> Operations<'a> {
    pub(crate) fn read(command: &'a [u8]) -> Result<Self, CommandError> {
        let size = command.len();
        let damaged = CommandError::Damaged { size };
        let mut reader = Reader::new(command);
        match reader.u8().map_err(|_| damaged)? {
            VERSION | VERSION_DEAD_LETTERS => {}
            found => return Err(CommandError::Version { found }),
        }
        let generation = reader.varint().map_err(|_| damaged)?;
        let at = Timestamp(reader.signed().map_err(|_| damaged)?);
        Ok(Self { generation, at, cause: None, reader, size })
    }

    fn operation(&mut self) -> Option<Operation> {
        let reader = &mut self.reader;
        let operation = match reader.u8().ok()? {
            DELIVERED => Operation::Delivered {
                first: reader.varint().ok()?,
                count: reader.varint().ok()?,
                position: reader.varint().ok()?,
            },
            REDELIVERED => Operation::Redelivered {
                sequence: reader.varint().ok()?,
                position: reader.varint().ok()?,
                deliveries: reader.varint_u32().ok()?,
            },
            ACKED => Operation::Acked { first: reader.varint().ok()?, count: reader.varint().ok()? },
            ACKED_UP_TO => Operation::AckedUpTo { sequence: reader.varint().ok()? },
            POSTPONED => {
                Operation::Postponed { sequence: reader.varint().ok()?, at: Timestamp(reader.signed().ok()?) }
            }
            NAKED => {
                Operation::Naked { sequence: reader.varint().ok()?, at: Timestamp(reader.signed().ok()?) }
            }
            UNPARKED => Operation::Unparked { sequence: reader.varint().ok()? },
            EXHAUSTED => Operation::Exhausted { sequence: reader.varint().ok()? },
            PARKED => Operation::Parked { sequence: reader.varint().ok()? },
            GIVEN_UP => {
                let sequence = reader.varint().ok()?;
                self.cause = Some(read_cause(reader)?);
                Operation::GivenUp { sequence }
            }
            DEAD_LETTERED => Operation::DeadLettered { sequence: reader.varint().ok()? },
            REMEMBER => {
                Operation::Remember { reach: reader.varint().ok()?, advance: Advance::decode(reader)? }
            }
            SIGN => Operation::Sign(Signer::decode(reader)?),
            SKIPPED => {
                Operation::Skipped { delivered: reader.varint().ok()?, ack_floor: reader.varint().ok()? }
            }
            _ => return None,
        };
        let sound = match operation {
            Operation::Delivered { first, count, position } => {
                count > 0 && first.checked_add(count).is_some() && position.checked_add(count).is_some()
            }
            Operation::Acked { first, count } => count > 0 && first.checked_add(count).is_some(),
            _ => true,
        };
        sound.then_some(operation)
    }
}

impl Iterator for Operations<'_> {
    type Item = Result<Operation, CommandError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.reader.is_empty() {
            return None;
        }
        let operation = self.operation();
        if operation.is_none() {
            self.reader = Reader::new(&[]);
        }
        Some(operation.ok_or(CommandError::Damaged { size: self.size }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(command: &[u8]) -> Result<Vec<Operation>, CommandError> {
        Operations::read(command)?.collect()
    }

    #[test]
    fn neighbours_share_an_operation() {
        let mut batch = Batch::default();
        for (sequence, position) in [(4, 1), (5, 2), (6, 3), (8, 4)] {
            batch.push(Operation::Delivered { first: sequence, count: 1, position }, Timestamp(9));
        }
        for first in [6, 7, 4] {
            batch.push(Operation::Acked { first, count: 1 }, Timestamp(10));
        }
        let rest = [
            Operation::Redelivered { sequence: 8, position: 5, deliveries: 2 },
            Operation::AckedUpTo { sequence: 300 },
            Operation::Postponed { sequence: 8, at: Timestamp(-1) },
            Operation::Exhausted { sequence: 8 },
            Operation::Parked { sequence: u64::MAX },
            Operation::Naked { sequence: 8, at: Timestamp(3) },
            Operation::Unparked { sequence: 9 },
            Operation::Skipped { delivered: 400, ack_floor: 7 },
        ];
        for operation in rest {
            batch.push(operation, Timestamp(10));
        }
        let mut command = BytesMut::new();
        batch.take(3, &mut command);
        let mut expected = vec![
            Operation::Delivered { first: 4, count: 3, position: 1 },
            Operation::Delivered { first: 8, count: 1, position: 4 },
            Operation::Acked { first: 6, count: 2 },
            Operation::Acked { first: 4, count: 1 },
        ];
        expected.extend(rest);
        assert_eq!(read(&command), Ok(expected));
        let operations = Operations::read(&command).unwrap();
        assert_eq!((operations.generation, operations.at), (3, Timestamp(9)));
        assert!(batch.is_empty());
    }

    #[test]
    fn commands_about_dead_letters_have_a_version_of_their_own() {
        let mut batch = Batch::default();
        batch.push(Operation::Acked { first: 1, count: 1 }, Timestamp(9));
        batch.push_given_up(2, &Cause::Terminated("no".into()), Timestamp(9));
        batch.push(Operation::Acked { first: 3, count: 1 }, Timestamp(9));
        batch.push(Operation::DeadLettered { sequence: 2 }, Timestamp(9));
        let mut command = BytesMut::new();
        batch.take(0, &mut command);
        assert_eq!(command[0], VERSION_DEAD_LETTERS);
        let mut operations = Operations::read(&command).unwrap();
        assert_eq!(operations.next(), Some(Ok(Operation::Acked { first: 1, count: 1 })));
        assert_eq!(operations.next(), Some(Ok(Operation::GivenUp { sequence: 2 })));
        assert_eq!(operations.cause, Some(Cause::Terminated("no".into())));
        assert_eq!(operations.next(), Some(Ok(Operation::Acked { first: 3, count: 1 })));
        assert_eq!(operations.next(), Some(Ok(Operation::DeadLettered { sequence: 2 })));
        for length in 4..command.len() {
            let cut = read(&command[..length]).is_err();
            // A cut between two operations is undetectable here. The log records the length of each command.
            assert_eq!(cut, ![6, 12, 15].contains(&length), "cut at {length}");
        }
        command.clear();
        batch.push(Operation::Acked { first: 4, count: 1 }, Timestamp(9));
        batch.take(0, &mut command);
        assert_eq!(command[0], VERSION);
    }

    #[test]
    fn broken_commands_are_refused() {
        assert_eq!(read(&[]), Err(CommandError::Damaged { size: 0 }));
        assert_eq!(read(&[9, 0, 0]), Err(CommandError::Version { found: 9 }));
        assert_eq!(read(&[VERSION, 0, 0, 77]), Err(CommandError::Damaged { size: 4 }));
        assert_eq!(read(&[VERSION, 0, 0, ACKED, 1, 0]), Err(CommandError::Damaged { size: 6 }));
    }
}
