//! The configurations of a NatsCluster that are still on their way to its servers.
//!
//! While some tenant keeps making changes, the servers may never run the newest configuration. The history shows which
//! accounts and users an older one contains. It is kept in memory: without it, only the newest configuration counts.

use std::collections::{HashMap, HashSet, VecDeque};

/// The most configurations that are remembered.
const CONFIGS_MAX: usize = 256;

/// The configurations written for one cluster, numbered in order.
#[derive(Default)]
pub struct ConfigHistory {
    /// The number and hash of each, oldest first.
    configs: VecDeque<(u64, String)>,
    /// For each part of the newest configuration, the number since which every one has contained it.
    since: HashMap<String, u64>,
}

impl ConfigHistory {
    /// Records the newest configuration, with the hashes of its parts.
    pub fn record(&mut self, hash: &str, parts: impl IntoIterator<Item = String>) {
        if self.configs.back().is_none_or(|(_, newest)| newest != hash) {
            let number = self.configs.back().map_or(0, |(number, _)| number + 1);
            self.configs.push_back((number, hash.to_owned()));
        }
        if self.configs.len() > CONFIGS_MAX {
            self.configs.pop_front();
        }
        let newest = self.configs.back().map_or(0, |(number, _)| *number);
        let since = |part: String| {
            let number = self.since.get(&part).copied().unwrap_or(newest);
            (part, number)
        };
        self.since = parts.into_iter().map(since).collect();
    }

    /// The parts of the newest configuration that all the `running` ones contain, and every one after them.
    pub fn common_parts<'a>(&self, running: impl IntoIterator<Item = Option<&'a str>>) -> HashSet<String> {
        let number = |hash: Option<&str>| {
            self.configs.iter().find(|(_, known)| Some(known.as_str()) == hash).map(|(number, _)| *number)
        };
        // An unknown configuration is `None`, which sorts first and contains nothing.
        let oldest = running.into_iter().map(number).min().flatten();
        self.since.iter().filter(|(_, since)| Some(**since) <= oldest).map(|(part, _)| part.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_counts_once_no_server_can_still_load_a_configuration_without_it() {
        let mut history = ConfigHistory::default();
        for (hash, parts) in [("1", "ab"), ("2", "ac"), ("2", "ac"), ("3", "abcd")] {
            history.record(hash, parts.chars().map(String::from));
        }
        let common = |running: &[Option<&str>]| {
            let mut parts = Vec::from_iter(history.common_parts(running.iter().copied()));
            parts.sort();
            parts.concat()
        };
        assert_eq!(common(&[Some("3"), Some("1")]), "a");
        assert_eq!(common(&[Some("2"), Some("3")]), "ac");
        assert_eq!(common(&[Some("3")]), "abcd");
        for unknown in [&[][..], &[Some("3"), None], &[Some("3"), Some("0")]] {
            assert_eq!(common(unknown), "");
        }
    }
}
