//! Texts in quotes, as error texts show them.

use std::fmt::Write as _;

/// Bytes in double quotes.
pub(crate) fn double(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len() + 2);
    out.push('"');
    for chunk in bytes.utf8_chunks() {
        chunk.valid().chars().for_each(|c| push_char(&mut out, c));
        chunk.invalid().iter().for_each(|byte| push_byte(&mut out, *byte));
    }
    out.push('"');
    out
}

fn push_byte(out: &mut String, byte: u8) {
    // Writing to a String cannot fail.
    let _ = write!(out, "\\x{byte:02x}");
}

fn push_char(out: &mut String, c: char) {
    let escaped = match c {
        '\\' | '"' => c,
        '\u{7}' => 'a',
        '\u{8}' => 'b',
        '\u{c}' => 'f',
        '\n' => 'n',
        '\r' => 'r',
        '\t' => 't',
        '\u{b}' => 'v',
        c if c.is_ascii_control() => return push_byte(out, c as u8),
        c if is_shown(c) => return out.push(c),
        c if u32::from(c) < 0x1_0000 => {
            let _ = write!(out, "\\u{:04x}", u32::from(c));
            return;
        }
        c => {
            let _ = write!(out, "\\U{:08x}", u32::from(c));
            return;
        }
    };
    out.push('\\');
    out.push(escaped);
}

/// Whether a character shows itself; others are written by number.
fn is_shown(c: char) -> bool {
    if c.is_ascii() {
        return true;
    }
    let mut debug = c.escape_debug();
    !c.is_whitespace() && debug.next() == Some(c)
}
