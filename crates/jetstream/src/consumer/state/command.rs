//! The log command with the changes that a consumer has made in one turn.
//!
//! A command holds a version, the consumer's generation, a time and operations. Consecutive messages share
//! one operation.

use bytes::BytesMut;
use codec::{Put, Reader};
use store::Timestamp;

use super::format::{Format, FormatError};
use super::passed::Advance;
use super::progress::Cause;
use super::replays::Signer;

/// The version of a command without dead letters.
const VERSION: u8 = 1;
/// The version of a command with dead letters, which servers without that feature must refuse.
const VERSION_DEAD_LETTERS: u8 = 2;
const FORMAT: Format = Format { name: "consumer command", version_max: VERSION_DEAD_LETTERS };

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
    pub(crate) dead_letters: bool,
}

impl Batch {
    /// Adds an operation of this turn, other than `GivenUp`.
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
        self.push(Operation::GivenUp { sequence }, at);
        self.close();
        put_cause(&mut self.bytes, cause);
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

    fn close(&mut self) {
        let Some(operation) = self.open.take() else { return };
        self.dead_letters |= matches!(operation, Operation::GivenUp { .. } | Operation::DeadLettered { .. });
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

/// Writes the kind and the numbers of an operation. The cause of `GivenUp` has to follow.
fn encode(operation: &Operation, out: &mut BytesMut) {
    let mut put = |kind: u8, numbers: &[u64]| {
        out.put_byte(kind);
        numbers.iter().for_each(|number| out.put_varint(*number));
    };
    match *operation {
        Operation::Delivered { first, count, position } => put(DELIVERED, &[first, count, position]),
        Operation::Redelivered { sequence, position, deliveries } => {
            put(REDELIVERED, &[sequence, position, deliveries.into()])
        }
        Operation::Acked { first, count } => put(ACKED, &[first, count]),
        Operation::AckedUpTo { sequence } => put(ACKED_UP_TO, &[sequence]),
        Operation::Postponed { sequence, at } | Operation::Naked { sequence, at } => {
            put(if matches!(operation, Operation::Naked { .. }) { NAKED } else { POSTPONED }, &[sequence]);
            out.put_signed(at.0);
        }
        Operation::Exhausted { sequence } => put(EXHAUSTED, &[sequence]),
        Operation::Parked { sequence } => put(PARKED, &[sequence]),
        Operation::Unparked { sequence } => put(UNPARKED, &[sequence]),
        Operation::GivenUp { sequence } => put(GIVEN_UP, &[sequence]),
        Operation::DeadLettered { sequence } => put(DEAD_LETTERED, &[sequence]),
        Operation::Remember { reach, advance } => put(REMEMBER, &[reach, advance as u64]),
        Operation::Sign(Signer { key, unsigned_up_to }) => put(SIGN, &[key[0], key[1], unsigned_up_to]),
        Operation::Skipped { delivered, ack_floor } => put(SKIPPED, &[delivered, ack_floor]),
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
    pub(crate) fn read(command: &'a [u8]) -> Result<Self, FormatError> {
        let ((_, mut reader), size) = (FORMAT.open(command)?, command.len());
        let generation = reader.varint().map_err(|_| FORMAT.damaged(size))?;
        let at = Timestamp(reader.signed().map_err(|_| FORMAT.damaged(size))?);
        Ok(Self { generation, at, cause: None, reader, size })
    }

    fn operation(&mut self) -> Option<Operation> {
        let (reader, number) = (&mut self.reader, |reader: &mut Reader<'_>| reader.varint().ok());
        // Every operation begins with a number, which is a sequence in all but `Sign`.
        let (kind, sequence) = (reader.u8().ok()?, number(reader)?);
        let operation = match kind {
            DELIVERED => {
                Operation::Delivered { first: sequence, count: number(reader)?, position: number(reader)? }
            }
            REDELIVERED => Operation::Redelivered {
                sequence,
                position: number(reader)?,
                deliveries: reader.varint_u32().ok()?,
            },
            ACKED => Operation::Acked { first: sequence, count: number(reader)? },
            ACKED_UP_TO => Operation::AckedUpTo { sequence },
            POSTPONED => Operation::Postponed { sequence, at: Timestamp(reader.signed().ok()?) },
            NAKED => Operation::Naked { sequence, at: Timestamp(reader.signed().ok()?) },
            UNPARKED => Operation::Unparked { sequence },
            EXHAUSTED => Operation::Exhausted { sequence },
            PARKED => Operation::Parked { sequence },
            GIVEN_UP => {
                self.cause = Some(read_cause(reader)?);
                Operation::GivenUp { sequence }
            }
            DEAD_LETTERED => Operation::DeadLettered { sequence },
            REMEMBER => Operation::Remember { reach: sequence, advance: Advance::decode(reader)? },
            SIGN => {
                Operation::Sign(Signer { key: [sequence, number(reader)?], unsigned_up_to: number(reader)? })
            }
            SKIPPED => Operation::Skipped { delivered: sequence, ack_floor: number(reader)? },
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
    type Item = Result<Operation, FormatError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.reader.is_empty() {
            return None;
        }
        let operation = self.operation();
        if operation.is_none() {
            self.reader = Reader::new(&[]);
        }
        Some(operation.ok_or_else(|| FORMAT.damaged(self.size)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(command: &[u8]) -> Result<Vec<Operation>, FormatError> {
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
            Operation::Remember { reach: 200, advance: Advance::Never },
            Operation::Sign(Signer { key: [u64::MAX, 2], unsigned_up_to: 3 }),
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
        assert_eq!(read(&[]), Err(FORMAT.damaged(0)));
        assert_eq!(read(&[9, 0, 0]), Err(FormatError::Version { format: &FORMAT, found: 9 }));
        assert_eq!(read(&[VERSION, 0, 0, 77]), Err(FORMAT.damaged(4)));
        assert_eq!(read(&[VERSION, 0, 0, ACKED, 1, 0]), Err(FORMAT.damaged(6)));
    }
}
