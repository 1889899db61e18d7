//! The server names that two running processes have claimed of late.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const NAMES_MAX: usize = 16;
/// Longer than the pause after which a refused server dials again.
const REPORTED_FOR: Duration = Duration::from_secs(45);

/// The address of the process that did not get each name, and when it last tried.
#[derive(Debug, Default)]
pub struct Duplicates(Mutex<BTreeMap<String, (IpAddr, Instant)>>);

impl Duplicates {
    /// Records that the process at `address` was denied a name.
    pub fn note(&self, name: &str, address: IpAddr, now: Instant) {
        let mut names = self.0.lock();
        names.retain(|own, (_, time)| own != name && now < *time + REPORTED_FOR);
        if names.len() < NAMES_MAX {
            names.insert(name.to_owned(), (address, now));
        }
    }

    /// One description for each name.
    pub fn describe(&self, now: Instant) -> Vec<String> {
        let names = self.0.lock();
        let recent = names.iter().filter(|(_, (_, time))| now < *time + REPORTED_FOR);
        recent
            .map(|(name, (address, _))| format!("a second server named {name:?} runs at {address}"))
            .collect()
    }
}
