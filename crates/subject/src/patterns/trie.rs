//! A compact, immutable trie that matches a literal subject with one hash lookup per token, however many
//! patterns it holds.

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashTable};

use crate::subject::{ONE, REST, tokens};

#[derive(Debug, Default)]
pub(super) struct Trie {
    /// The root comes first.
    nodes: Vec<Node>,
    edges: HashTable<Edge>,
    /// The tokens of all edges.
    text: Vec<u8>,
    hasher: DefaultHashBuilder,
}

#[derive(Debug, Default, Clone, Copy)]
struct Node {
    /// The child for `*`.
    any: Option<u32>,
    has_edges: bool,
    /// A pattern continues with `>`.
    has_rest: bool,
    /// A pattern ends here.
    is_end: bool,
}

/// A child for a literal token.
#[derive(Debug)]
struct Edge {
    parent: u32,
    child: u32,
    start: u32,
    end: u32,
}

impl Edge {
    fn key<'a>(&self, text: &'a [u8]) -> (u32, &'a [u8]) {
        (self.parent, &text[self.start as usize..self.end as usize])
    }
}

impl Trie {
    pub(super) fn new(patterns: &[Box<[u8]>]) -> Self {
        let mut trie = Self { nodes: vec![Node::default()], ..Self::default() };
        patterns.iter().for_each(|pattern| trie.insert(pattern));
        trie
    }

    fn insert(&mut self, pattern: &[u8]) {
        let mut at = 0;
        for token in tokens(pattern) {
            let new = self.nodes.len() as u32;
            at = match token {
                REST => return self.nodes[at as usize].has_rest = true,
                ONE => *self.nodes[at as usize].any.get_or_insert(new),
                _ => self.child(at, token).unwrap_or_else(|| self.add_edge(at, token, new)),
            };
            if at == new {
                self.nodes.push(Node::default());
            }
        }
        self.nodes[at as usize].is_end = true;
    }

    fn add_edge(&mut self, parent: u32, token: &[u8], child: u32) -> u32 {
        let Self { nodes, edges, text, hasher } = self;
        let start = text.len() as u32;
        text.extend_from_slice(token);
        let edge = Edge { parent, child, start, end: text.len() as u32 };
        let hash = |edge: &Edge| hasher.hash_one(edge.key(text));
        edges.insert_unique(hash(&edge), edge, hash);
        nodes[parent as usize].has_edges = true;
        child
    }

    #[inline]
    fn child(&self, parent: u32, token: &[u8]) -> Option<u32> {
        let key = (parent, token);
        self.edges.find(self.hasher.hash_one(key), |edge| edge.key(&self.text) == key).map(|edge| edge.child)
    }

    /// Whether any pattern matches the literal, which has no empty token.
    pub(super) fn matches(&self, literal: &[u8]) -> bool {
        // Allocates only where a token has both a literal and a wildcard child.
        let mut branches = Vec::new();
        let (mut at, mut rest) = (0, tokens(literal));
        loop {
            let node = self.nodes[at as usize];
            let next = match rest.next() {
                None if node.is_end => return true,
                None => None,
                Some(_) if node.has_rest => return true,
                Some(token) => {
                    let exact = if node.has_edges { self.child(at, token) } else { None };
                    if let (Some(_), Some(any)) = (exact, node.any) {
                        branches.push((any, rest.clone()));
                    }
                    exact.or(node.any)
                }
            };
            match next {
                Some(child) => at = child,
                None => match branches.pop() {
                    Some(branch) => (at, rest) = branch,
                    None => return false,
                },
            }
        }
    }
}
