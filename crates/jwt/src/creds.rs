//! `.creds`, `.jwt` and `.nk` files. Each value is either the whole file or one line between two dashed lines.

use nkeys::KeyPair;

/// The JWT in a file: its first block, or else the whole text without surrounding white space.
pub fn jwt(text: &str) -> &str {
    blocks(text).next().unwrap_or_else(|| trim(text))
}

/// The first valid operator, account or user seed in a file.
pub fn key_pair(text: &str) -> Option<KeyPair> {
    let is_seed = |line: &&str| ["SO", "SA", "SU"].iter().any(|prefix| line.starts_with(prefix));
    text.lines().map(trim).filter(is_seed).find_map(|seed| KeyPair::from_seed(seed).ok())
}

/// The JWT and the key in a `.creds` file. A seed is never returned in place of the JWT, which is sent to the server.
pub fn login(text: &str) -> Option<(&str, KeyPair)> {
    blocks(text).next().filter(|token| key_pair(token).is_none()).zip(key_pair(text))
}

/// The text of a `.jwt` file. `kind` is the token's type, such as `account`.
pub fn decorate(kind: &str, token: &str) -> String {
    block(&format!("NATS {} JWT", kind.to_ascii_uppercase()), token)
}

/// The text of a `.creds` file.
pub fn format(user_jwt: &str, seed: &str) -> String {
    let (jwt, seed) = (decorate("user", user_jwt), block("USER NKEY SEED", seed));
    format!("{jwt}\nKeep this file secret: the seed below logs in as the user.\n\n{seed}")
}

/// Removes white space and byte order marks.
fn trim(text: &str) -> &str {
    text.trim_matches(|character: char| character.is_whitespace() || character == '\u{feff}')
}

fn block(label: &str, value: &str) -> String {
    format!("-----BEGIN {label}-----\n{value}\n------END {label}------\n")
}

fn blocks(text: &str) -> impl Iterator<Item = &str> {
    let lines = || text.lines().map(trim);
    // Text may precede the dashes, such as a key or a quote in a file that was copied from YAML.
    let is_rule = |line: &str| line.strip_suffix("---").is_some_and(|rest| rest.contains("---"));
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.=".contains(&byte);
    lines().zip(lines().skip(1)).zip(lines().skip(2)).filter_map(move |((before, value), after)| {
        (is_rule(before) && is_rule(after) && !value.is_empty() && value.bytes().all(is_word))
            .then_some(value)
    })
}
