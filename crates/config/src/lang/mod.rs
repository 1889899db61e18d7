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
pub const INVALID_BYTES: char = '\u{fdd0}';

/// Decodes a file that a user supplies: UTF-8 or UTF-16, with or without a byte order mark. Invalid sequences become
/// [`INVALID_BYTES`], so that a parser can locate them.
pub fn decode_bytes(bytes: &[u8]) -> String {
    // Text has no NUL, so one is the upper half of an ASCII character. A byte order mark overrides this choice.
    let encoding = match bytes {
        [1..0x80, 0, ..] => encoding_rs::UTF_16LE,
        [0, 1..0x80, ..] => encoding_rs::UTF_16BE,
        _ => encoding_rs::UTF_8,
    };
    match encoding.decode(bytes) {
        (text, _, true) => text.replace(char::REPLACEMENT_CHARACTER, &INVALID_BYTES.to_string()),
        (text, _, false) => text.into_owned(),
    }
}

/// Where the language finds files and the environment.
pub trait Source {
    /// The text of a file, or what went wrong in words.
    fn read(&self, path: &str) -> Result<String, String>;
    /// An environment variable.
    fn env(&self, name: &str) -> Option<String>;
}
