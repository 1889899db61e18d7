//! Reads the key, certificate, credentials and token files that users supply, however their editor encoded them.

use std::io;
use std::path::Path;

/// Decodes UTF-8 or UTF-16. Other bytes, such as a note in a Windows code page, become a placeholder.
pub fn decode(bytes: &[u8]) -> String {
    let mut text = config::lang::decode_bytes(bytes);
    // Each part of a concatenated file may start with a byte order mark.
    text.retain(|character| character != '\u{feff}');
    text
}

/// Reads and decodes a file. Blocks.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    std::fs::read(path).map(|bytes| decode(&bytes))
}
