//! Small files that are replaced atomically: a crash leaves either the old content or the new.
//!
//! ```text
//! magic 8 bytes | version u16 | flags u16: 1 = encrypted | 0 u32 | body length u64
//! | key envelope, 72 bytes, if encrypted | body | checksum u64 of all preceding bytes
//! ```
//!
//! Numbers are little-endian. The magic identifies the kind of file, and the version is that of its content.
//! The checksum is XXH3-64, seeded with [`Kind::name`], so that one file cannot pass for another of the same
//! kind. An encrypted body is one [`crate::crypt`] frame, with the bytes before the envelope as associated
//! data.
//!
//! A write goes to `<name>.new`, which is synced and renamed over the file. Then the directory is synced. The
//! next write replaces any temporary file that a crash left.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use crate::crypt::{self, ENVELOPE_BYTES, Keyring};
use crate::disk::{self, Disk, Open};
use crate::record::{self, Identity, u64_at};

/// The maximum length of a file's content.
pub const CONTENT_BYTES_MAX: usize = 1 << 30;

const FIXED: usize = 24;
const CHECKSUM: usize = 8;
const ENCRYPTED: u16 = 1;

/// The type and identity of a state file.
#[derive(Debug, Clone, Copy)]
pub struct Kind<'a> {
    /// First bytes of all files of the kind.
    pub magic: [u8; 8],
    /// The content version to write, and the highest that can be read.
    pub version: u16,
    /// The owner of the content, such as a stream's name. The file verifies only under this name.
    pub name: &'a str,
}

/// The verified content of a state file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    /// Version of the content.
    pub version: u16,
    /// The content.
    pub bytes: Vec<u8>,
    /// The file should be rewritten: it uses the previous key, or is unencrypted although a key is
    /// configured.
    pub is_stale: bool,
}

/// A failure to write or read a state file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk failed. A failed write leaves either the old content or the new.
    #[error(transparent)]
    Disk(#[from] disk::Error),
    /// The file is corrupt.
    #[error("damaged {}: {reason}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// A description of the corruption.
        reason: String,
    },
    /// A newer server wrote the file.
    #[error("{} has version {found}, this server supports {known}", path.display())]
    Version {
        /// The file.
        path: PathBuf,
        /// The file's version.
        found: u16,
        /// The highest supported version.
        known: u16,
    },
    /// The file is encrypted, and no configured key decrypts it.
    #[error("{}: {source}", path.display())]
    Key {
        /// The file.
        path: PathBuf,
        /// The missing key, or another cause.
        source: crypt::Error,
    },
    /// The file is encrypted, and no key is configured.
    #[error("{} is encrypted and no key is configured", path.display())]
    NoKey {
        /// The file.
        path: PathBuf,
    },
}

/// Replaces the file's content durably, encrypted if there is a keyring.
pub fn write(
    disk: &dyn Disk,
    path: &Path,
    kind: &Kind<'_>,
    content: &[u8],
    keyring: Option<&Keyring>,
) -> Result<(), Error> {
    if content.len() > CONTENT_BYTES_MAX {
        return Err(
            disk::Error::new(disk::Action::Write, path, std::io::ErrorKind::FileTooLarge.into()).into()
        );
    }
    let bytes = encode(path, kind, content, keyring)?;
    let temporary = temporary(path);
    match disk.remove_file(&temporary) {
        Err(error) if !error.is_not_found() => return Err(error.into()),
        _ => {}
    }
    let file = disk.open(&temporary, Open::Create)?;
    file.write_at(&bytes, 0)?;
    file.sync()?;
    disk.rename(&temporary, path)?;
    disk.sync_dir(directory(path))?;
    Ok(())
}

/// The content of the file; `None` if there is no such file.
pub fn read(
    disk: &dyn Disk,
    path: &Path,
    kind: &Kind<'_>,
    keyring: Option<&Keyring>,
) -> Result<Option<Content>, Error> {
    let file = match disk.open(path, Open::Read) {
        Ok(file) => file,
        Err(error) if error.is_not_found() => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let len = file.len()?;
    let damaged = |reason: String| Error::Damaged { path: path.to_owned(), reason };
    let len_max = (FIXED + ENVELOPE_BYTES + crypt::OVERHEAD_BYTES + CONTENT_BYTES_MAX + CHECKSUM) as u64;
    if len > len_max {
        return Err(damaged(format!("{len} bytes, more than the {len_max} such a file may have")));
    }
    let mut bytes = vec![0; len as usize];
    let read = file.read_at(&mut bytes, 0)?;
    if read < bytes.len() {
        return Err(damaged(format!("{read} of {len} bytes can be read")));
    }
    decode(path, kind, &bytes, keyring).map(Some)
}

/// Removes the file durably. A missing file is not an error.
pub fn remove(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    for path in [&temporary(path), path] {
        match disk.remove_file(path) {
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => {}
        }
    }
    disk.sync_dir(directory(path))?;
    Ok(())
}

fn encode(path: &Path, kind: &Kind<'_>, content: &[u8], keyring: Option<&Keyring>) -> Result<Vec<u8>, Error> {
    let encrypted = keyring.map(|ring| ring.create(&context(kind)));
    let body = content.len() + if encrypted.is_some() { crypt::OVERHEAD_BYTES } else { 0 };
    let mut bytes = Vec::with_capacity(FIXED + ENVELOPE_BYTES + body + CHECKSUM);
    bytes.extend_from_slice(&kind.magic);
    bytes.extend_from_slice(&kind.version.to_le_bytes());
    bytes.extend_from_slice(&if encrypted.is_some() { ENCRYPTED } else { 0 }.to_le_bytes());
    bytes.extend_from_slice(&[0; 4]);
    bytes.extend_from_slice(&(body as u64).to_le_bytes());
    if let Some((key, envelope)) = encrypted {
        let fixed = bytes.clone();
        bytes.extend_from_slice(&envelope);
        let encrypted = key.encrypt(&fixed, content, &mut bytes);
        encrypted.map_err(|source| Error::Key { path: path.to_owned(), source })?;
    } else {
        bytes.extend_from_slice(content);
    }
    let sum = record::checksum(identity(kind), 0, &bytes);
    bytes.extend_from_slice(&sum.to_le_bytes());
    Ok(bytes)
}

fn decode(path: &Path, kind: &Kind<'_>, bytes: &[u8], keyring: Option<&Keyring>) -> Result<Content, Error> {
    let damaged = |reason: String| Error::Damaged { path: path.to_owned(), reason };
    let Some((covered, sum)) = bytes.split_last_chunk::<CHECKSUM>().filter(|(rest, _)| rest.len() >= FIXED)
    else {
        return Err(damaged(format!("truncated to {} bytes", bytes.len())));
    };
    if !covered.starts_with(&kind.magic) {
        return Err(damaged(format!("it begins with {:02x?} instead of {:02x?}", &covered[..8], kind.magic)));
    }
    let (stored, computed) = (u64::from_le_bytes(*sum), record::checksum(identity(kind), 0, covered));
    if stored != computed {
        return Err(damaged(format!("its checksum is {computed:016x} instead of {stored:016x}")));
    }
    let version = u16::from_le_bytes([covered[8], covered[9]]);
    if version > kind.version {
        return Err(Error::Version { path: path.to_owned(), found: version, known: kind.version });
    }
    let is_encrypted = u16::from_le_bytes([covered[10], covered[11]]) & ENCRYPTED != 0;
    let (fixed, rest) = covered.split_at(FIXED);
    let (envelope, body) =
        rest.split_at_checked(if is_encrypted { ENVELOPE_BYTES } else { 0 }).unwrap_or((rest, &[]));
    let length = u64_at(fixed, 16);
    if body.len() as u64 != length {
        return Err(damaged(format!("a body of {} bytes instead of {length}", body.len())));
    }
    if !is_encrypted {
        return Ok(Content { version, bytes: body.to_vec(), is_stale: keyring.is_some() });
    }
    let Some(ring) = keyring else { return Err(Error::NoKey { path: path.to_owned() }) };
    let wrong = |source: crypt::Error| Error::Key { path: path.to_owned(), source };
    let key = ring.open(&context(kind), envelope).map_err(wrong)?;
    let bytes = key.decrypt(fixed, body).map_err(wrong)?;
    Ok(Content { version, bytes, is_stale: key.is_previous() })
}

fn identity(kind: &Kind<'_>) -> Identity {
    Identity::new(&[
        u64::from_le_bytes(kind.magic),
        record::checksum(Identity::new(&[]), 0, kind.name.as_bytes()),
    ])
}

fn context(kind: &Kind<'_>) -> String {
    format!("state {:016x} {}", u64::from_be_bytes(kind.magic), kind.name)
}

fn temporary(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".new");
    PathBuf::from(name)
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::crypt::{Cipher, MasterKey, SeededEntropy};
    use crate::disk::fault::{EIO, ENOSPC, Effect, FaultDisk, Loss, Operation, Rule};

    const KIND: Kind<'_> = Kind { magic: *b"MYELTEST", version: 3, name: "ORDERS" };
    const PATH: &str = "/state";

    fn ring(current: &str, previous: Option<&str>) -> Keyring {
        let previous = previous.map(|key| MasterKey::new(key.as_bytes()));
        let entropy = Arc::new(SeededEntropy::new(1));
        Keyring::new(Cipher::ChaCha20Poly1305, MasterKey::new(current.as_bytes()), previous, entropy)
    }

    fn put(disk: &FaultDisk, content: &[u8], keyring: Option<&Keyring>) -> Result<(), Error> {
        write(disk, Path::new(PATH), &KIND, content, keyring)
    }

    fn get(disk: &FaultDisk, keyring: Option<&Keyring>) -> Result<Option<Content>, Error> {
        read(disk, Path::new(PATH), &KIND, keyring)
    }

    fn content(bytes: &[u8], is_stale: bool) -> Content {
        Content { version: 3, bytes: bytes.to_vec(), is_stale }
    }

    #[test]
    fn a_crash_at_any_point_leaves_the_old_content_or_the_new() {
        let (mut old, mut new) = (0, 0);
        for seed in 0..40 {
            for n in 1..=7 {
                let disk = FaultDisk::new(seed);
                put(&disk, b"old", None).unwrap();
                disk.crash_at(n);
                let result = put(&disk, &[b'n'; 2000], None);
                disk.crash(Loss::Random);
                let found = get(&disk, None).unwrap().unwrap();
                if found.bytes == b"old" {
                    assert!(result.is_err(), "seed {seed} change {n}");
                    old += 1;
                } else {
                    assert_eq!(found.bytes, [b'n'; 2000]);
                    new += 1;
                }
                put(&disk, b"again", None).unwrap();
                assert_eq!(get(&disk, None).unwrap().unwrap().bytes, b"again");
            }
        }
        assert!(old > 50 && new > 50, "{old} {new}");
    }

    #[test]
    fn a_failed_write_leaves_the_old_content() {
        for operation in [Operation::Create, Operation::Write, Operation::Sync, Operation::Rename] {
            let disk = FaultDisk::new(1);
            put(&disk, b"old", None).unwrap();
            disk.inject(Rule::new(operation, Effect::Fail(ENOSPC)).once());
            let error = put(&disk, b"new", None).unwrap_err();
            assert!(matches!(&error, Error::Disk(error) if error.is_full()), "{error}");
            disk.crash(Loss::Random);
            assert_eq!(get(&disk, None).unwrap(), Some(content(b"old", false)), "{operation:?}");
        }
    }

    #[test]
    fn every_flipped_bit_and_truncation_is_detected() {
        let ring = ring("one", None);
        for keyring in [None, Some(&ring)] {
            let disk = FaultDisk::new(1);
            put(&disk, b"content", keyring).unwrap();
            let len = disk.read(Path::new(PATH)).unwrap().len() as u64;
            for bit in 0..len * 8 {
                let disk = disk.fork(bit);
                assert!(disk.flip_bit(Path::new(PATH), bit));
                let error = get(&disk, keyring).unwrap_err();
                assert!(matches!(error, Error::Damaged { .. }), "bit {bit}: {error}");
            }
            for len in 0..len {
                let disk = disk.fork(len);
                assert!(disk.truncate(Path::new(PATH), len));
                assert!(matches!(get(&disk, keyring), Err(Error::Damaged { .. })), "{len} bytes");
            }
        }
    }

    #[test]
    fn keys_rotate_and_missing_ones_are_named() {
        let disk = FaultDisk::new(1);
        put(&disk, b"content", None).unwrap();
        assert_eq!(get(&disk, Some(&ring("old", None))).unwrap(), Some(content(b"content", true)));
        put(&disk, b"content", Some(&ring("old", None))).unwrap();
        assert!(!disk.read(Path::new(PATH)).unwrap().windows(7).any(|part| part == b"content"));
        assert_eq!(get(&disk, Some(&ring("old", None))).unwrap(), Some(content(b"content", false)));
        assert_eq!(get(&disk, Some(&ring("new", Some("old")))).unwrap(), Some(content(b"content", true)));
        let error = get(&disk, Some(&ring("new", None))).unwrap_err();
        assert!(error.to_string().starts_with("/state: encrypted with key "), "{error}");
        assert!(matches!(get(&disk, None), Err(Error::NoKey { .. })));
    }

    #[test]
    fn a_later_version_another_file_and_an_unreadable_one_are_refused() {
        let disk = FaultDisk::new(1);
        assert_eq!(get(&disk, None).unwrap(), None);
        let later = Kind { version: 4, ..KIND };
        write(&disk, Path::new(PATH), &later, b"content", None).unwrap();
        assert!(matches!(get(&disk, None), Err(Error::Version { found: 4, known: 3, .. })));
        let other = Kind { name: "OTHER", ..KIND };
        write(&disk, Path::new(PATH), &other, b"content", None).unwrap();
        assert!(matches!(get(&disk, None), Err(Error::Damaged { .. })));
        disk.inject(Rule::new(Operation::Read, Effect::Partial).once());
        let error = read(&disk, Path::new(PATH), &other, None).unwrap_err();
        assert_eq!(error.to_string(), "damaged /state: 19 of 39 bytes can be read");
        disk.inject(Rule::new(Operation::Read, Effect::Fail(EIO)).once());
        assert!(matches!(read(&disk, Path::new(PATH), &other, None), Err(Error::Disk(_))));
        remove(&disk, Path::new(PATH)).unwrap();
        remove(&disk, Path::new(PATH)).unwrap();
        assert_eq!(disk.files(), Vec::<PathBuf>::new());
    }
}
