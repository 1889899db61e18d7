//! Progress lines, tables and the forms of values.

use std::time::{Duration, Instant};

use super::terminal::print;

const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Prints a line every few seconds, if it differs from the last.
pub(crate) struct Progress {
    printed: Instant,
    line: String,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { printed: Instant::now(), line: String::new() }
    }

    pub(crate) fn show(&mut self, line: String) {
        if self.printed.elapsed() >= PROGRESS_EVERY && line != self.line {
            print(&printable(&line));
            (self.printed, self.line) = (Instant::now(), line);
        }
    }
}

/// Escapes control characters, which users' names could send to the terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars()
        .map(|own| if own.is_control() { own.escape_default().to_string() } else { own.into() })
        .collect()
}

/// JSON on one line. `serde_json` leaves the control characters from U+007F on unescaped.
pub(crate) fn printable_json(value: &serde_json::Value) -> String {
    let escape = |own: char| if own.is_control() { format!("\\u{:04x}", u32::from(own)) } else { own.into() };
    value.to_string().chars().map(escape).collect()
}

pub(crate) fn size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}

pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Prints nothing if there are no rows.
pub(crate) fn table<const COLUMNS: usize>(head: [&str; COLUMNS], rows: Vec<[String; COLUMNS]>) {
    if rows.is_empty() {
        return;
    }
    let rows = rows.into_iter().map(|row| row.map(|cell| printable(&cell)));
    let rows: Vec<_> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let widths: [usize; COLUMNS] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    print("");
    for row in &rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("  {cell:width$}"));
        print(cells.collect::<String>().trim_end());
    }
}
