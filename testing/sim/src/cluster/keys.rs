//! A server's encryption keys, which may be rotated at a restart.

use std::sync::Arc;

use store::crypt::{Cipher, Keyring, MasterKey, SeededEntropy};

use crate::random::Random;

/// The configured keys, by number.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    cipher: Cipher,
    entropy: Arc<SeededEntropy>,
    current: u64,
    previous: Option<u64>,
    /// Every stream has been opened under these keys, so the previous key is no longer needed.
    is_settled: bool,
}

impl Keys {
    pub(crate) fn new(cipher: Cipher, seed: u64) -> Self {
        let entropy = Arc::new(SeededEntropy::new(seed));
        Self { cipher, entropy, current: 0, previous: None, is_settled: false }
    }

    pub(crate) fn ring(&self) -> Arc<Keyring> {
        let key = |number: u64| MasterKey::new(format!("key {number}").as_bytes());
        let previous = self.previous.map(key);
        Arc::new(Keyring::new(self.cipher, key(self.current), previous, Arc::clone(&self.entropy) as _))
    }

    /// Drops the previous key once it is unused, and sometimes adds a new one.
    pub(crate) fn rotate(&mut self, random: &mut Random) {
        if !self.is_settled {
            return;
        }
        self.previous = None;
        if random.one_in(2) {
            self.previous = Some(self.current);
            self.current += 1;
            self.is_settled = false;
        }
    }

    /// Records that the server has opened all its streams.
    pub(crate) fn settle(&mut self) {
        self.is_settled = true;
    }
}
