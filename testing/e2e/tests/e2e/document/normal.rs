//! What differs from run to run in the output of commands, replaced by what it is.

/// Units of lengths of time.
const UNITS: [&str; 7] = ["ns", "µs", "ms", "s", "m", "h", "d"];
/// Shapes in which `d` is a digit, `x` one in lower case hexadecimal, and `*` everything that comes.
const DATE: &str = "dddd-dd-dd";
const CLOCK: &str = "dd:dd:dd*";
const TIME: &str = "dddd-dd-ddTdd:dd:dd*";
const UID: &str = "xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";
/// Prefixes of lines whose rest is a measurement.
const MEASURED: [&str; 1] = ["done!"];
/// What a program sends a terminal to write over the line before, as one with a bar of progress does when it takes long.
const OVER: &str = "\u{1b}[A\u{1b}[K";
/// Lengths of the two parts with which a Deployment makes the names of its pods.
const SET_LEN: std::ops::RangeInclusive<usize> = 8..=10;
const POD_LEN: usize = 5;

/// The lines that remain on a terminal after a progress bar has overwritten its earlier states.
pub(super) fn on_screen<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut screen = Vec::new();
    for line in lines {
        let line = line.strip_prefix(OVER).inspect(|_| drop(screen.pop())).unwrap_or(line);
        screen.push(line.trim_end().to_owned());
    }
    screen
}

/// A line with everything replaced that differs from run to run.
pub(super) fn normal(line: &str) -> String {
    let words: Vec<String> = line.split_whitespace().map(word).collect();
    let line = words.join(" ");
    let measured = MEASURED.iter().find(|start| line.starts_with(**start));
    measured.map_or_else(|| line.clone(), |start| format!("{start} <n>"))
}

fn word(word: &str) -> String {
    let core = word.trim_matches(['(', ')', ',', '.', '"']);
    if is_duration(core) || [DATE, CLOCK, TIME].iter().any(|shape| fits(core, shape)) {
        return word.replacen(core, "<time>", 1);
    }
    if core.split('.').count() == 3 && core.split('.').all(|number| number.parse::<u32>().is_ok()) {
        return word.replacen(core, "<version>", 1);
    }
    let id = |part: &str| fits(part.strip_prefix("pvc-").unwrap_or(part), UID);
    let without_ids: Vec<&str> = word.split('/').map(|part| if id(part) { "<uid>" } else { part }).collect();
    let word = without_ids.join("/");
    match generated(&word) {
        Some(kept) => format!("{kept}-<id>"),
        None => word,
    }
}

fn fits(text: &str, shape: &str) -> bool {
    let (shape, open) = shape.strip_suffix('*').map_or((shape, false), |shape| (shape, true));
    let same = |(byte, wanted): (u8, u8)| match wanted {
        b'd' => byte.is_ascii_digit(),
        b'x' => byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte),
        _ => byte == wanted,
    };
    (text.len() == shape.len() || open && text.len() > shape.len())
        && text.bytes().zip(shape.bytes()).all(same)
}

/// Whether a word is a length of time such as `2m30s`.
fn is_duration(text: &str) -> bool {
    let mut rest = text;
    while !rest.is_empty() {
        let digits =
            rest.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(rest.len());
        let unit = UNITS.iter().find(|unit| rest[digits..].starts_with(**unit)).filter(|_| digits > 0);
        let Some(unit) = unit else { return false };
        rest = &rest[digits + unit.len()..];
    }
    !text.is_empty()
}

/// The part of a pod's name that its Deployment has.
fn generated(text: &str) -> Option<&str> {
    let (rest, pod) = text.rsplit_once('-')?;
    let (name, set) = rest.rsplit_once('-')?;
    let made = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase());
    let fits = pod.len() == POD_LEN && SET_LEN.contains(&set.len()) && made(pod) && made(set);
    (fits && set.bytes().any(|byte| byte.is_ascii_digit())).then_some(name)
}
