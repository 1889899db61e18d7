//! The configuration language: text to a tree of values with positions, and back.
//!
//! A superset of JSON: bare and quoted strings, block strings, sizes, dates, comments, variables, includes.

mod digest;
mod lexer;
mod parser;
mod path;
mod render;
mod repetition;
mod scalar;
mod value;

#[cfg(test)]
mod tests;

pub use digest::digest;
pub use parser::{parse, parse_file};
pub use render::render;
pub(crate) use repetition::check_replacement;
pub use value::{Entry, Kind, Map, Value};

/// Stands for bytes that cannot be decoded. It is a Unicode noncharacter, and is allowed only in comments.
const INVALID_BYTES: char = '\u{fdd0}';

/// Converts a file's bytes for [`Source::read`]. They are UTF-8 or UTF-16, with or without a byte order mark.
/// Invalid sequences are marked so that the parser can locate them.
pub fn decode_bytes(bytes: &[u8]) -> String {
    match bytes {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        // Text has no NUL, so this is the upper half of an ASCII character.
        [1..0x80, 0, ..] => decode_utf16(bytes, u16::from_le_bytes),
        [0, 1..0x80, ..] => decode_utf16(bytes, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => decode_utf8(rest),
        _ => decode_utf8(bytes),
    }
}

fn decode_utf8(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        if !chunk.invalid().is_empty() {
            text.push(INVALID_BYTES);
        }
    }
    text
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let (pairs, rest) = bytes.as_chunks();
    let characters = char::decode_utf16(pairs.iter().copied().map(unit));
    characters
        .map(|character| character.unwrap_or(INVALID_BYTES))
        .chain(rest.iter().map(|_| INVALID_BYTES))
        .collect()
}

/// Where the language finds files and the environment.
pub trait Source {
    /// The text of a file, or what went wrong in words.
    fn read(&self, path: &str) -> Result<String, String>;
    /// An environment variable.
    fn env(&self, name: &str) -> Option<String>;
}
