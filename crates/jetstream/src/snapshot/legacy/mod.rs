//! Reads the backups of nats-server 2.10 to 2.14: tar archives of a stream's files.
//!
//! | File, in archive order | Content |
//! |---|---|
//! | `meta.inf` | stream configuration; the restore request repeats it |
//! | `msgs/<n>.blk` | messages and tombstones, decrypted and decompressed; includes deleted messages |
//! | `msgs/index.db` | the live sequences of each block |
//! | `obs/<consumer>/meta.inf`, `o.dat` | consumer configuration and state |
//! | `errors.txt` | present only if the backup failed |
//!
//! Names only select a parser and never reach the file system. The S2 frames carry checksums, so those inside
//! the files are not verified.

mod files;

use bytes::{Buf, Bytes, BytesMut};
use tar::{EntryType, Header, PaxExtensions};

pub(crate) use files::{StreamIndex, consumer_state};

use super::{Entry, Error};

const TAR_BLOCK: usize = 512;
/// Largest record, or file other than a block. The index has about 40 bytes per subject.
const PIECE_BYTES_MAX: usize = 256 << 20;
/// Longest text from an archive that an error repeats.
const QUOTE_BYTES_MAX: usize = 512;

/// Whether an archive starts with the tar header of `meta.inf`, or with the PAX header before it.
pub(crate) fn is_tar(start: &[u8]) -> bool {
    start.starts_with(b"meta.inf") || start.starts_with(b"PaxHeaders.")
}

/// One piece of a backup.
#[derive(Debug)]
pub(crate) enum Event {
    Message(Entry),
    /// A tombstone, an erased message or a skipped sequence.
    Deleted {
        sequence: u64,
        timestamp: i64,
    },
    Index(StreamIndex),
    Consumer {
        name: String,
        config: Bytes,
        state: Bytes,
    },
    /// A piece that needs no action.
    Other,
    End,
}

/// The file being read.
#[derive(Debug)]
struct File {
    path: String,
    kind: EntryType,
    left: usize,
    padding: usize,
}

/// Parses an archive that arrives in arbitrary pieces.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    input: BytesMut,
    file: Option<File>,
    /// The path of the next file, from a PAX header.
    long_path: Option<String>,
    /// A consumer whose state has yet to come, with its configuration.
    consumer: Option<(String, Bytes)>,
}

impl Reader {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// The next event, or `None` if more input is needed.
    pub(crate) fn next(&mut self) -> Result<Option<Event>, Error> {
        let Some(file) = &mut self.file else { return self.next_header() };
        if file.kind.is_file()
            && file.path.starts_with("msgs/")
            && file.path.ends_with(".blk")
            && file.left > 0
        {
            let Some(length) = files::record_length(&self.input) else { return Ok(None) };
            let damaged = || invalid(&file.path, "a message record is damaged");
            if length > file.left.min(PIECE_BYTES_MAX) {
                return Err(damaged());
            }
            if self.input.len() < length {
                return Ok(None);
            }
            file.left -= length;
            return files::record(&self.input.split_to(length).freeze()).map(Some).ok_or_else(damaged);
        }
        if file.left > PIECE_BYTES_MAX {
            return Err(invalid(
                &file.path,
                &format!("{} bytes exceed the limit of {PIECE_BYTES_MAX}", file.left),
            ));
        }
        let Some(file) = self.file.take_if(|file| self.input.len() >= file.left + file.padding) else {
            return Ok(None);
        };
        let content = self.input.split_to(file.left).freeze();
        self.input.advance(file.padding);
        self.whole_file(&file, content).map(Some)
    }

    fn next_header(&mut self) -> Result<Option<Event>, Error> {
        if self.input.len() < TAR_BLOCK {
            return Ok(None);
        }
        let block = self.input.split_to(TAR_BLOCK);
        if block.iter().all(|byte| *byte == 0) {
            return match &self.consumer {
                Some((name, _)) => Err(invalid(name, "the consumer has no state")),
                None => Ok(Some(Event::End)),
            };
        }
        let header = Header::from_byte_slice(&block);
        let path = self.long_path.take().unwrap_or_else(|| quote(&header.path_bytes()));
        let size = header.entry_size().ok().and_then(|size| u32::try_from(size).ok());
        let left = size.ok_or_else(|| invalid(&path, "the tar header is damaged"))? as usize;
        let kind = header.entry_type();
        if !kind.is_file() && !kind.is_pax_local_extensions() {
            return Err(invalid(&path, "it is not a regular file"));
        }
        self.file = Some(File { path, kind, left, padding: left.next_multiple_of(TAR_BLOCK) - left });
        Ok(Some(Event::Other))
    }

    fn whole_file(&mut self, file: &File, content: Bytes) -> Result<Event, Error> {
        let invalid = |reason: &str| invalid(&file.path, reason);
        if file.kind.is_pax_local_extensions() {
            let path = PaxExtensions::new(&content).flatten().find(|field| field.key_bytes() == b"path");
            self.long_path = path.map(|path| quote(path.value_bytes()));
            return Ok(Event::Other);
        }
        // Servers on Windows write the paths of consumers with backslashes.
        match Vec::from_iter(file.path.split(['/', '\\']))[..] {
            ["errors.txt"] => Err(invalid(&format!("the backup is incomplete: {:?}", quote(&content)))),
            ["msgs", "index.db"] => StreamIndex::parse(&content)
                .map(Event::Index)
                .ok_or_else(|| invalid("it is damaged or has an unknown version")),
            ["obs", name, "meta.inf"] if self.consumer.is_none() => {
                self.consumer = Some((name.to_owned(), content));
                Ok(Event::Other)
            }
            ["obs", name, "o.dat"] => match self.consumer.take_if(|(known, _)| known == name) {
                Some((name, config)) => Ok(Event::Consumer { name, config, state: content }),
                None => Err(invalid("the consumer has no configuration")),
            },
            ["meta.inf" | "meta.sum"] | ["obs", _, "meta.sum"] => Ok(Event::Other),
            ["msgs", name] if name.ends_with(".blk") => Ok(Event::Other),
            _ => Err(invalid(
                "unexpected content: backups of nats-server 2.10 to 2.14 have no such file; upgrade older servers first",
            )),
        }
    }
}

fn quote(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(QUOTE_BYTES_MAX)]).into_owned()
}

fn invalid(file: &str, reason: &str) -> Error {
    Error::Tar { file: file.to_owned(), reason: reason.to_owned() }
}
