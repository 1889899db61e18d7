//! The wrapping of every object: a version, and either a checksum or authenticated encryption. Both cover the
//! object's key, so an object under another name does not open.

use std::hash::Hasher as _;
use std::sync::Arc;

use bytes::Bytes;
use store::crypt::{self, Cipher, ENVELOPE_BYTES, Entropy, KeyId, Keyring, MasterKey, NONCE_BYTES};
use twox_hash::XxHash3_64;

use crate::error::Error;

const MAGIC: &[u8; 8] = b"MYELNBKP";
const VERSION: u8 = 1;
const PLAIN: u8 = 0;
const ENCRYPTED: u8 = 1;
const HEAD_BYTES: usize = MAGIC.len() + 2;
const CHECKSUM_BYTES: usize = 8;
/// More than the wrapping adds to an object.
pub(crate) const OVERHEAD_BYTES: usize = 128;

/// The encryption keys, newest first. Without any, objects are written unencrypted.
#[derive(Debug, Default)]
pub struct Keys(Vec<(KeyId, Keyring)>);

impl Keys {
    /// As an older key, this word stands for the time before encryption.
    pub const NONE: &str = "unencrypted";

    /// The first key encrypts. All of them decrypt.
    pub fn new<'a>(keys: impl IntoIterator<Item = &'a [u8]>, entropy: &Arc<dyn Entropy>) -> Self {
        let keyring =
            |key: MasterKey| (key.id(), Keyring::new(Cipher::Aes256Gcm, key, None, Arc::clone(entropy)));
        Self(keys.into_iter().map(MasterKey::new).map(keyring).collect())
    }

    /// The ids of the keys. They do not reveal the keys.
    pub fn ids(&self) -> Vec<KeyId> {
        self.0.iter().map(|(id, _)| *id).collect()
    }

    /// The key that new objects are encrypted with.
    pub(crate) fn current(&self) -> Option<KeyId> {
        self.0.first().map(|(id, _)| *id)
    }

    /// Whether unencrypted objects may be restored. Anyone who can write to the bucket can create them.
    pub(crate) fn allow_plain(&self) -> bool {
        self.0.is_empty() || self.ids()[1..].contains(&MasterKey::new(Self::NONE.as_bytes()).id())
    }

    /// Wraps `content`, in place.
    pub(crate) fn seal(&self, key: &str, mut content: Vec<u8>) -> Result<Bytes, crypt::Error> {
        let Some((_, keyring)) = self.0.first() else {
            let head = [&MAGIC[..], &[VERSION, PLAIN], &checksum(key, &content)].concat();
            content.splice(..0, head);
            return Ok(content.into());
        };
        let (file_key, envelope) = keyring.create(key);
        content.splice(..0, [&MAGIC[..], &[VERSION, ENCRYPTED], &envelope, &[0; NONCE_BYTES]].concat());
        file_key.encrypt_tail(key.as_bytes(), &mut content, HEAD_BYTES + ENVELOPE_BYTES)?;
        Ok(content.into())
    }

    /// Unwraps an object, and returns the key that it was encrypted with. `object` is its URL, for errors.
    pub(crate) fn open(
        &self,
        key: &str,
        object: &str,
        body: &Bytes,
    ) -> Result<(Bytes, Option<KeyId>), Error> {
        let damaged = |reason: &str| Error::Damaged { object: object.to_owned(), reason: reason.to_owned() };
        match body.strip_prefix(MAGIC) {
            Some([VERSION, PLAIN, rest @ ..]) => match rest.split_first_chunk::<CHECKSUM_BYTES>() {
                Some((sum, content)) if *sum == checksum(key, content) => Ok((body.slice_ref(content), None)),
                _ => Err(damaged("its checksum does not match")),
            },
            Some([VERSION, ENCRYPTED, rest @ ..]) if rest.len() >= ENVELOPE_BYTES => {
                let (envelope, encrypted) = rest.split_at(ENVELOPE_BYTES);
                let (id, file_key) = self.file_key(key, object, envelope)?;
                let content = file_key.decrypt(key.as_bytes(), encrypted);
                Ok((content.map_err(|_| damaged("it does not authenticate"))?.into(), Some(id)))
            }
            Some([version, ..]) if *version > VERSION => {
                Err(Error::Version { object: object.to_owned(), version: *version })
            }
            _ => Err(damaged("it has no backup header")),
        }
    }

    fn file_key(&self, key: &str, object: &str, envelope: &[u8]) -> Result<(KeyId, crypt::FileKey), Error> {
        let object = object.to_owned();
        let damaged =
            |error: crypt::Error| Error::Damaged { object: object.clone(), reason: error.to_string() };
        let needed = crypt::key_of(envelope).map_err(damaged)?;
        if let Some((_, keyring)) = self.0.iter().find(|(id, _)| *id == needed) {
            return Ok((needed, keyring.open(key, envelope).map_err(damaged)?));
        }
        let ids: Vec<_> = self.ids().iter().map(KeyId::to_string).collect();
        let configured = match ids.is_empty() {
            true => "no key is configured".to_owned(),
            false => format!("the configured keys are {}", ids.join(", ")),
        };
        Err(Error::Key { object, needed: needed.to_string(), configured })
    }
}

fn checksum(key: &str, content: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut hasher = XxHash3_64::with_seed(XxHash3_64::oneshot(key.as_bytes()));
    hasher.write(content);
    hasher.finish().to_le_bytes()
}

#[cfg(test)]
mod tests {
    use store::crypt::SeededEntropy;

    use super::*;

    fn keys(names: &[&str]) -> Keys {
        let entropy: Arc<dyn Entropy> = Arc::new(SeededEntropy::new(1));
        Keys::new(names.iter().map(|name| name.as_bytes()), &entropy)
    }

    #[test]
    fn every_changed_byte_truncation_and_other_name_is_noticed() {
        for keys in [keys(&[]), keys(&["secret"])] {
            let body = keys.seal("a/b", b"content".to_vec()).unwrap();
            assert!(body.len() <= 7 + OVERHEAD_BYTES);
            assert_eq!(keys.open("a/b", "url", &body).unwrap(), ("content".into(), keys.current()));
            assert!(keys.open("a/c", "url", &body).is_err());
            for position in 0..body.len() {
                let mut changed = body.to_vec();
                changed[position] ^= 1;
                assert!(keys.open("a/b", "url", &changed.into()).is_err(), "{position}");
                assert!(keys.open("a/b", "url", &body.slice(..position)).is_err(), "{position}");
            }
        }
    }

    #[test]
    fn an_older_key_still_opens_and_a_missing_one_is_named() {
        let old = keys(&["old"]);
        let body = old.seal("a", b"content".to_vec()).unwrap();
        assert!(!body.windows(7).any(|bytes| bytes == b"content"));
        assert_eq!(keys(&["newest", "new", "old"]).open("a", "url", &body).unwrap().1, old.current());
        assert_eq!(
            keys(&[]).open("a", "url", &body).unwrap_err().to_string(),
            format!(
                "url is encrypted with key {}, and no key is configured; add that key to the backup key file",
                old.ids()[0]
            )
        );
    }
}
