//! Token signatures, which test a subject against a pattern without reading the subject.
//!
//! A signature has 32 bits. The top four hold the number of tokens. The others are divided among the tokens
//! after the first, and hold a hash of each. The first token needs no bits, because the sort order already
//! selects by it.
//!
//! A pattern fixes the bits of its literal tokens, so the test is a mask and a comparison. It has false
//! positives and no false negatives. The hash is not seeded: a collision costs only a comparison with the
//! subject itself.
//!
//! A subject that differs from the pattern in one token passes by chance once in about 16,000 times with
//! three tokens, once in 128 with five, and once in 16 with eight.

use std::collections::BTreeMap;

use twox_hash::XxHash3_64;

const HASH_BITS: usize = 28;
/// Longer subjects count as this long, and their further tokens are ignored.
const TOKENS_MAX: usize = 15;
const COUNT_MASK: u32 = u32::MAX << HASH_BITS;
/// With more masks than this, testing a signature is no cheaper than matching the subject.
const MASKS_MAX: usize = 64;

/// The signature of a literal subject.
pub(super) fn of(literal: &[u8]) -> u32 {
    let count = subject::token_count(literal).min(TOKENS_MAX);
    let tokens = subject::tokens(literal).enumerate().take(count).skip(1);
    tokens.fold(count_bits(count), |signature, (position, token)| {
        signature | hash(token) & field(position, count)
    })
}

fn count_bits(count: usize) -> u32 {
    (count as u32) << HASH_BITS
}

fn hash(token: &[u8]) -> u32 {
    XxHash3_64::oneshot(token) as u32
}

/// The bits of the token at `position`, which is at least 1, in a subject of `count` tokens.
fn field(position: usize, count: usize) -> u32 {
    let boundary = |position: usize| 1 << (HASH_BITS as u32 * position as u32 / (count as u32 - 1));
    boundary(position) - boundary(position - 1)
}

/// The token counts that have occurred in an index.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct TokenCounts(u16);

impl TokenCounts {
    pub(super) fn insert(&mut self, signature: u32) {
        self.0 |= 1 << (signature >> HASH_BITS);
    }

    fn contains(self, count: usize) -> bool {
        self.0 >> count & 1 == 1
    }
}

/// Accepts the signatures of all subjects that match any of some patterns.
#[derive(Debug)]
pub(super) struct SignatureFilter {
    /// Each mask with the sorted values that the masked signature may have.
    masks: Vec<(u32, Vec<u32>)>,
}

impl SignatureFilter {
    pub(super) fn new<'a>(patterns: impl IntoIterator<Item = &'a [u8]>, counts: TokenCounts) -> Self {
        let mut masks = BTreeMap::<u32, Vec<u32>>::new();
        for pattern in patterns {
            let fixed = || subject::tokens(pattern).take_while(|token| *token != b">");
            let length = fixed().count();
            let has_tail = length < subject::tokens(pattern).count();
            let shortest = (length + usize::from(has_tail)).min(TOKENS_MAX);
            let longest = if has_tail { TOKENS_MAX } else { shortest };
            for count in (shortest..=longest).filter(|count| counts.contains(*count)) {
                let (mut mask, mut value) = (COUNT_MASK, count_bits(count));
                for (position, token) in fixed().enumerate().take(count).skip(1) {
                    if token != b"*" {
                        mask |= field(position, count);
                        value |= hash(token) & field(position, count);
                    }
                }
                masks.entry(mask).or_default().push(value);
            }
        }
        if masks.len() > MASKS_MAX {
            return Self { masks: vec![(0, vec![0])] };
        }
        for values in masks.values_mut() {
            values.sort_unstable();
            values.dedup();
        }
        Self { masks: masks.into_iter().collect() }
    }

    /// One bit for each accepted signature of at most 128.
    #[inline]
    pub(super) fn candidates(&self, signatures: &[u32]) -> u128 {
        self.masks.iter().fold(0, |accepted, (mask, values)| match values[..] {
            [value] => accepted | bits(signatures, |signature| signature & mask == value),
            _ => accepted | bits(signatures, |signature| values.binary_search(&(signature & mask)).is_ok()),
        })
    }
}

#[inline]
fn bits(signatures: &[u32], accepts: impl Fn(u32) -> bool) -> u128 {
    // Most slices have no candidate, and this loop without an early exit is vectorised.
    if !signatures.iter().fold(false, |any, signature| any | accepts(*signature)) {
        return 0;
    }
    signatures.iter().rev().fold(0, |bits, signature| bits << 1 | u128::from(accepts(*signature)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(pattern: &str, literal: &str) -> bool {
        let (signature, mut counts) = (of(literal.as_bytes()), TokenCounts::default());
        counts.insert(signature);
        SignatureFilter::new([pattern.as_bytes()], counts).candidates(&[signature]) == 1
    }

    #[test]
    fn a_matching_subject_of_any_length_is_accepted() {
        for length in 1..=TOKENS_MAX + 3 {
            let tokens: Vec<String> = (0..length).map(|position| format!("t{position}")).collect();
            let literal = tokens.join(".");
            assert!(accepts(&literal, &literal), "{literal}");
            for position in 0..length {
                let mut pattern = tokens.clone();
                pattern[position] = "*".to_owned();
                assert!(accepts(&pattern.join("."), &literal), "{pattern:?}");
                pattern.truncate(position);
                pattern.push(">".to_owned());
                assert!(accepts(&pattern.join("."), &literal), "{pattern:?}");
            }
        }
    }

    #[test]
    fn other_tokens_and_lengths_are_rejected() {
        for pattern in ["*.*", "*.*.*.*", "*.*.*.>", "*.x.*", "*.*.x", "*.x.>", "*.c.b"] {
            assert!(!accepts(pattern, "a.b.c"), "{pattern}");
        }
    }
}
