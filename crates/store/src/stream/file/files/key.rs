//! The key of an encrypted stream, wrapped by the master key. It is stored twice in the `key` file, and again
//! in the checkpoint's base record.

use std::sync::Arc;

use super::shared::{CHECKPOINT, KEY, KEY_NEW, Shared, write_key};
use crate::crypt::{self, ENVELOPE_BYTES, Envelope, FileKey, Keyring};
use crate::disk;
use crate::stream::file::format::frames::{Frames, frames};
use crate::stream::file::format::journal::ENCRYPTED_WITH_KEY;
use crate::stream::{Damage, Error};

const NO_KEYRING: &str = "the stream is encrypted and no key is configured";

fn context(identity: u64) -> String {
    format!("stream {identity}")
}

fn key_error(reason: String) -> Error {
    Error::Damaged(Damage { file: KEY.to_owned(), sequences: None, reason })
}

/// Gives a new stream a key if keys are configured. Its first checkpoint or stub makes the key durable.
pub(crate) fn create(shared: &mut Shared) {
    let Some(keyring) = &shared.options.keyring else { return };
    let (key, envelope) = keyring.create(&context(shared.options.identity));
    (shared.key, shared.envelope) = (Some(Arc::new(key)), Some(envelope));
}

/// Loads an existing stream's key from its file, or from the checkpoint's `spare` copy. A stream with neither
/// is unencrypted. Returns whether the checkpoint's copy needs rewriting.
pub(crate) fn open(shared: &mut Shared, spare: Option<&[u8]>) -> Result<bool, Error> {
    let stored = read(shared, KEY)?;
    let spares =
        spare.into_iter().flat_map(|spare| spare.as_chunks::<ENVELOPE_BYTES>().0).map(|copy| &copy[..]);
    let copies: Vec<&[u8]> = stored.chunks(ENVELOPE_BYTES).chain(spares).collect();
    let Some(keyring) = shared.options.keyring.clone() else {
        let plain = copies.is_empty();
        return if plain { Ok(false) } else { Err(key_error(NO_KEYRING.to_owned())) };
    };
    if copies.is_empty() {
        return Ok(false);
    }
    let key = unwrap(&keyring, &context(shared.options.identity), &copies)?;
    let whole = stored.len() == 2 * ENVELOPE_BYTES && stored[..ENVELOPE_BYTES] == stored[ENVELOPE_BYTES..];
    if key.is_previous() || !whole {
        let envelope = keyring.rewrap(&context(shared.options.identity), &key);
        write_key(shared, &envelope)?;
        (shared.key, shared.envelope) = (Some(Arc::new(key)), Some(envelope));
        return Ok(true);
    }
    shared.envelope = Envelope::try_from(&stored[..ENVELOPE_BYTES]).ok();
    shared.key = Some(Arc::new(key));
    // An earlier start may have rewrapped the key and stopped before its next checkpoint.
    Ok(spare.is_some_and(|spare| spare != &stored[..ENVELOPE_BYTES]))
}

/// The copy of the wrapped key in a checkpoint file.
pub(crate) fn spare(checkpoint: &Frames) -> Option<&[u8]> {
    let base = checkpoint.frames.iter().find(|frame| frame.body.first() == Some(&ENCRYPTED_WITH_KEY));
    base?.body.get(1..=ENVELOPE_BYTES)
}

/// Reads a stream's key, if it has a usable one, and changes no file.
pub(crate) fn peek(shared: &Shared) -> disk::Result<Option<FileKey>> {
    let Some(keyring) = &shared.options.keyring else { return Ok(None) };
    let open = |copy: &[u8]| keyring.open(&context(shared.options.identity), copy).ok();
    if let Some(key) = read(shared, KEY)?.chunks(ENVELOPE_BYTES).find_map(open) {
        return Ok(Some(key));
    }
    Ok(spare(&frames(shared.identity, &read(shared, CHECKPOINT)?)).and_then(open))
}

fn unwrap(keyring: &Keyring, context: &str, copies: &[&[u8]]) -> Result<FileKey, Error> {
    let mut reason = None;
    for copy in copies {
        match keyring.open(context, copy) {
            Ok(key) => return Ok(key),
            // A missing master key is a more useful error than a damaged copy.
            Err(error @ crypt::Error::UnknownKey { .. }) => reason = Some(error.to_string()),
            Err(error) => reason = reason.or_else(|| Some(error.to_string())),
        }
    }
    Err(key_error(reason.unwrap_or_default()))
}

/// Finds a key for a store that has blocks, but neither a checkpoint nor a key file.
///
/// Its blocks are plain, or were encrypted with a provisional key that a power loss may have destroyed. With
/// a keyring the store is encrypted from now on in either case, and blocks that cannot be decrypted are
/// damage.
pub(crate) fn recover(shared: &mut Shared) -> Result<(), Error> {
    let provisional = read(shared, KEY_NEW)?;
    let Some(keyring) = shared.options.keyring.clone() else {
        return if provisional.is_empty() { Ok(()) } else { Err(key_error(NO_KEYRING.to_owned())) };
    };
    let context = context(shared.options.identity);
    let (key, envelope) =
        match unwrap(&keyring, &context, &Vec::from_iter(provisional.chunks(ENVELOPE_BYTES))) {
            Ok(key) => {
                let envelope = keyring.rewrap(&context, &key);
                (key, envelope)
            }
            Err(_) => keyring.create(&context),
        };
    write_key(shared, &envelope)?;
    (shared.key, shared.envelope) = (Some(Arc::new(key)), Some(envelope));
    Ok(())
}

/// The bytes of a file; none if it is missing.
fn read(shared: &Shared, name: &str) -> disk::Result<Vec<u8>> {
    match shared.read_all(&shared.path(name)) {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        bytes => bytes,
    }
}
