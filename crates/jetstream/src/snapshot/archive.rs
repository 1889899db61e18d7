//! The backup archive of nats-server 2.15: eight magic bytes, then entries with varint fields, a name and a
//! body.
//!
//! The stream's state comes first, then the consumers, then the messages in order. An entry of zeros ends the
//! archive.

use bytes::{Buf, Bytes, BytesMut};
use codec::{Put, ReadError, varint};

use super::Error;

/// First bytes of an archive.
pub const MAGIC: &[u8; 8] = b"NATSARC1";
/// Name of the first entry.
pub const STATE: &[u8] = b"state.json";
/// Prefix of a consumer's entry name.
pub const CONSUMER: &[u8] = b"consumers/";
/// Longest entry name, which is that of the longest subject.
pub const NAME_BYTES_MAX: usize = crate::command::SUBJECT_BYTES_MAX;

/// The fixed fields of an entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Header {
    /// Time in nanoseconds since 1970.
    pub timestamp: i64,
    /// The message's sequence; zero for other entries.
    pub sequence: u64,
    /// Bytes of the body's first part, the header block of a message.
    pub headers: usize,
    /// Bytes of the body's second part.
    pub payload: usize,
    /// Bytes of the name.
    pub name: usize,
}

impl Header {
    /// Whether it marks the end of the archive.
    pub fn is_end(&self) -> bool {
        *self == Self::default()
    }

    /// Appends the fields. The name and the body follow them.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.name as u64);
        out.put_signed(self.timestamp);
        out.put_varint(self.sequence);
        out.put_varint(self.headers as u64);
        out.put_varint(self.payload as u64);
    }
}

/// A whole entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Entry {
    /// The name of a document, or the subject of a message.
    pub name: Bytes,
    /// Time in nanoseconds since 1970.
    pub timestamp: i64,
    /// The message's sequence; zero for other entries.
    pub sequence: u64,
    /// The message's header block.
    pub headers: Bytes,
    /// The message's body, or the document.
    pub payload: Bytes,
}

impl Entry {
    /// Adds the entry to a compressed archive.
    pub fn pack(&self, packer: &mut super::Packer, out: &mut Vec<u8>) {
        let mut head = Vec::with_capacity(self.name.len() + 50);
        self.encode_head(&mut head);
        for part in [&head[..], &self.headers, &self.payload] {
            packer.write(part, out);
        }
    }

    /// Appends the fixed fields and the name. The caller appends the body, and `MAGIC` before the first
    /// entry.
    pub fn encode_head(&self, out: &mut Vec<u8>) {
        let [name, headers, payload] = [&self.name, &self.headers, &self.payload].map(Bytes::len);
        Header { timestamp: self.timestamp, sequence: self.sequence, headers, payload, name }.encode(out);
        out.extend_from_slice(&self.name);
    }
}

/// Reads entries from chunks of any size.
#[derive(Debug, Default)]
pub struct Reader {
    input: BytesMut,
    begun: bool,
    header: Option<Header>,
}

impl Reader {
    /// Buffers input.
    pub fn push(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Whether all input has been consumed.
    pub fn is_empty(&self) -> bool {
        self.input.is_empty() && self.header.is_none()
    }

    /// The fixed fields of the next entry, so that an oversized one can be refused early. `None` if more
    /// bytes are needed.
    pub fn peek(&mut self) -> Result<Option<Header>, Error> {
        if !self.begun {
            let there = self.input.len().min(MAGIC.len());
            if self.input[..there] != MAGIC[..there] {
                return Err(Error::Format);
            }
            if there < MAGIC.len() {
                return Ok(None);
            }
            self.input.advance(MAGIC.len());
            self.begun = true;
        }
        if self.header.is_none() {
            self.header = self.read_header()?;
        }
        Ok(self.header)
    }

    fn read_header(&mut self) -> Result<Option<Header>, Error> {
        let mut numbers = [0u64; 5];
        let mut reader = codec::Reader::new(&self.input);
        for number in &mut numbers {
            *number = match reader.varint() {
                Ok(value) => value,
                Err(ReadError::Short { .. }) => return Ok(None),
                Err(ReadError::OutOfRange) => return Err(Error::Entry),
            };
        }
        let used = self.input.len() - reader.rest().len();
        self.input.advance(used);
        let [name, timestamp, sequence, headers, payload] = numbers;
        let size = |number: u64| usize::try_from(i64::try_from(number).ok()?).ok();
        let (Some(name), Some(headers), Some(payload)) = (size(name), size(headers), size(payload)) else {
            return Err(Error::Entry);
        };
        if name > NAME_BYTES_MAX
            || headers.checked_add(payload).and_then(|body| body.checked_add(name)).is_none()
        {
            return Err(Error::Entry);
        }
        let timestamp = varint::unzigzag(timestamp);
        Ok(Some(Header { timestamp, sequence, headers, payload, name }))
    }

    /// The next entry. `None` if more bytes are needed.
    pub fn take(&mut self) -> Result<Option<Entry>, Error> {
        let Some(header) = self.peek()? else { return Ok(None) };
        let Header { timestamp, sequence, headers, payload, name } = header;
        if self.input.len() < name + headers + payload {
            return Ok(None);
        }
        self.header = None;
        let mut body = self.input.split_to(name + headers + payload).freeze();
        let name = body.split_to(name);
        let headers = body.split_to(headers);
        Ok(Some(Entry { name, timestamp, sequence, headers, payload: body }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(entries: &[Entry]) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        for entry in entries {
            entry.encode_head(&mut out);
            out.extend_from_slice(&entry.headers);
            out.extend_from_slice(&entry.payload);
        }
        out
    }

    fn decode(bytes: &[u8], cut: usize) -> Result<Vec<Entry>, Error> {
        let (mut reader, mut entries) = (Reader::default(), Vec::new());
        for part in bytes.chunks(cut) {
            reader.push(part);
            while let Some(entry) = reader.take()? {
                entries.push(entry);
            }
        }
        assert!(reader.is_empty());
        Ok(entries)
    }

    #[test]
    fn entries_round_trip_in_chunks_of_any_size() {
        let entries = [
            Entry {
                name: STATE.into(),
                timestamp: i64::MAX,
                payload: b"{}".as_slice().into(),
                ..Entry::default()
            },
            Entry {
                name: b"a.b".as_slice().into(),
                timestamp: i64::MIN,
                sequence: u64::MAX,
                headers: b"NATS/1.0\r\n\r\n".as_slice().into(),
                payload: vec![1; 500].into(),
            },
            Entry::default(),
        ];
        let bytes = encode(&entries);
        assert_eq!(&bytes[bytes.len() - 5..], [0; 5]);
        for cut in [1, 3, 50, bytes.len()] {
            assert_eq!(decode(&bytes, cut).unwrap(), entries, "{cut}");
        }
    }

    #[test]
    fn an_entry_of_nats_server_is_decoded() {
        // Head of an entry that nats-server wrote.
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(b"\x0a\xd8\xab\x96\x8f\xad\xf5\xb5\xed\x31\x00\x00\x02state.json{}");
        let entries = decode(&bytes, 7).unwrap();
        assert_eq!((&entries[0].name[..], entries[0].timestamp), (STATE, 1_796_210_390_723_644_140));
    }

    #[test]
    fn malformed_input_is_refused() {
        assert_eq!(decode(b"meta.inf", 1), Err(Error::Format));
        assert_eq!(decode(b"NATSARC2", 100), Err(Error::Format));
        let said = |head: &[u8]| decode(&[MAGIC, head].concat(), 100).unwrap_err();
        assert_eq!(said(&[0xff; 11]), Error::Entry);
        assert_eq!(said(&[0x81, 0x80, 0x04, 0, 0, 0, 0]), Error::Entry);
        let huge = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];
        assert_eq!(said(&[&[0, 0, 1, 0][..], &huge].concat()), Error::Entry);
        let half = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
        let mut reader = Reader::default();
        reader.push(&[&MAGIC[..], &[0, 0, 1, 0], &half].concat());
        let header = reader.peek().unwrap().unwrap();
        assert_eq!((header.payload, header.is_end()), (i64::MAX as usize, false));
        assert_eq!(reader.take(), Ok(None));
    }
}
