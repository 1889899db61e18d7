//! The configuration language: text to a tree of values with positions, and back.
//!
//! A superset of JSON: bare and quoted strings, block strings, sizes, dates, comments, variables, includes.

mod digest;
mod lexer;
mod parser;
mod path;
mod render;
mod scalar;
mod value;

#[cfg(test)]
mod tests;

pub use digest::digest;
pub use parser::{parse, parse_file};
pub use render::render;
pub use value::{Entry, Kind, Map, Value};

/// Stands for bytes that are not UTF-8. It is a Unicode noncharacter, and is allowed only in comments.
const INVALID_BYTES: char = '\u{fdd0}';

/// Converts a file's bytes for [`Source::read`]. Invalid UTF-8 is marked so that the parser can locate it.
pub fn decode_bytes(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        if !chunk.invalid().is_empty() {
            text.push(INVALID_BYTES);
        }
    }
    text
}

/// Where the language finds files and the environment.
pub trait Source {
    /// The text of a file, or what went wrong in words.
    fn read(&self, path: &str) -> Result<String, String>;
    /// An environment variable.
    fn env(&self, name: &str) -> Option<String>;
}
