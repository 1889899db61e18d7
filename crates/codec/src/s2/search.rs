//! An S2 block encoder that spends more time on finding matches than Snappy's does.
//!
//! Positions with the same four bytes form a chain, of which it tries a limited number of links.

use crate::Put;

/// Shortest match that pays for its encoding.
const MATCH_MIN: usize = 4;
/// A match of this length ends the search for a longer one.
const MATCH_ENOUGH: usize = 256;
/// Longest copy that one operation with a distance can express.
const COPY_MAX: usize = 64;
/// Longest content. Positions and distances then fit into 16 bits.
pub(super) const CONTENT_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, Copy, Default)]
struct Match {
    length: usize,
    distance: usize,
}

/// Hash chains over the content. Entries are positions plus one, and zero ends a chain.
struct Chains<'a> {
    content: &'a [u8],
    heads: Vec<u16>,
    /// For each position indexed so far, the previous one with the same hash.
    links: Vec<u16>,
    depth: usize,
}

impl Chains<'_> {
    fn bucket(&self, position: usize) -> usize {
        let word = self.content[position..].first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
        (word.wrapping_mul(0x9e37_79b1) >> 16) as usize & (self.heads.len() - 1)
    }

    /// The longest match for `position`, which must not decrease between calls.
    fn longest(&mut self, position: usize) -> Match {
        let rest = &self.content[position..];
        let mut best = Match::default();
        if rest.len() < MATCH_MIN {
            return best;
        }
        for earlier in self.links.len()..position {
            let bucket = self.bucket(earlier);
            self.links.push(std::mem::replace(&mut self.heads[bucket], earlier as u16 + 1));
        }
        let mut entry = self.heads[self.bucket(position)];
        for _ in 0..self.depth {
            let Some(candidate) = usize::from(entry).checked_sub(1) else { break };
            if self.content[candidate + best.length] == rest[best.length] {
                let length = rest.iter().zip(&self.content[candidate..]).take_while(|(a, b)| a == b).count();
                if length > best.length {
                    best = Match { length, distance: position - candidate };
                }
            }
            if best.length >= MATCH_ENOUGH.min(rest.len()) {
                break;
            }
            entry = self.links[candidate];
        }
        best
    }
}

/// Appends a block with this content, trying up to `depth` earlier positions for each match.
pub(super) fn encode(content: &[u8], depth: usize, out: &mut Vec<u8>) {
    assert!(content.len() <= CONTENT_BYTES_MAX, "a block of {} bytes", content.len());
    out.put_varint(content.len() as u64);
    let heads = vec![0; content.len().next_power_of_two()];
    let mut chains = Chains { content, heads, links: Vec::with_capacity(content.len()), depth };
    let (mut position, mut literal_start) = (0, 0);
    while position < content.len() {
        let mut found = chains.longest(position);
        if found.length < MATCH_MIN {
            // Long runs without a match are probably incompressible, so the step grows.
            position += 1 + (position - literal_start) / 128;
            continue;
        }
        while found.length < MATCH_ENOUGH {
            let next = chains.longest(position + 1);
            if next.length <= found.length + 1 {
                break;
            }
            (position, found) = (position + 1, next);
        }
        put_literal(&content[literal_start..position], out);
        put_copy(found, out);
        position += found.length;
        literal_start = position;
    }
    put_literal(&content[literal_start..], out);
}

fn put_literal(literal: &[u8], out: &mut Vec<u8>) {
    let Some(code) = literal.len().checked_sub(1) else { return };
    match code {
        0..60 => out.push((code as u8) << 2),
        60..256 => out.extend([60 << 2, code as u8]),
        _ => out.extend([61 << 2, code as u8, (code >> 8) as u8]),
    }
    out.extend_from_slice(literal);
}

fn put_copy(Match { length, distance }: Match, out: &mut Vec<u8>) {
    // A long match starts with a short copy, and continues with one that repeats the distance.
    let first = if length > COPY_MAX { MATCH_MIN } else { length };
    if first < 12 && distance < 2048 {
        out.extend([(distance >> 8 << 5 | (first - 4) << 2 | 1) as u8, distance as u8]);
    } else {
        out.extend([((first - 1) << 2 | 2) as u8, distance as u8, (distance >> 8) as u8]);
    }
    match length - first {
        0 => {}
        rest @ ..264 => out.extend([5 << 2 | 1, 0, (rest - 8) as u8]),
        rest => out.extend([6 << 2 | 1, 0, (rest - 260) as u8, ((rest - 260) >> 8) as u8]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::s2::block;

    fn round_trip(content: &[u8], depth: usize) -> usize {
        let (mut encoded, mut decoded) = (Vec::new(), Vec::new());
        encode(content, depth, &mut encoded);
        block::decode(&encoded, &mut decoded).unwrap();
        assert!(decoded == content, "{} bytes", content.len());
        encoded.len()
    }

    fn random() -> impl FnMut() -> usize {
        let mut state = 1u64;
        move || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize
        }
    }

    #[test]
    fn literals_and_copies_of_every_encoding_are_decoded() {
        let mut next = random();
        let noise: Vec<u8> = (0..CONTENT_BYTES_MAX).map(|_| next() as u8).collect();
        for length in (0..300).chain([CONTENT_BYTES_MAX]) {
            round_trip(&noise[..length], 4);
            round_trip(&vec![7; length], 4);
            for distance in [2047, 2048] {
                round_trip(&[&noise[..distance], &noise[..length.min(distance)]].concat(), 4);
            }
        }
    }

    #[test]
    fn a_deeper_search_gives_a_smaller_block() {
        let mut next = random();
        let states = ["created", "paid", "shipped", "returned"];
        let line = |_| {
            format!(
                "RMSG orders.{} 40\r\n{{\"item\":{},\"state\":\"{}\"}}\r\n",
                next() % 50,
                next() % 500,
                states[next() % 4]
            )
        };
        let content = (0..1000).map(line).collect::<String>().into_bytes();
        let mut snappy = Vec::new();
        block::encode(&content, &mut snappy);
        let sizes = [round_trip(&content, 32), round_trip(&content, 4), snappy.len()];
        assert!(sizes[0] < sizes[1] && sizes[1] < sizes[2], "{sizes:?}");
    }
}
