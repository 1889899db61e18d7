//! Numbers the connections that pull, so that a pending message can name its worker in four bytes.

use api::jetstream::jobs::{WORKER_BLOCK_START, Worker};
use hashbrown::{HashMap, HashSet};

use crate::consumer::state::progress::Holder;

/// A server writes no longer description.
const DESCRIPTION_BYTES_MAX: usize = 256;
/// The memory of an entry besides its description.
const ENTRY_BYTES: usize = 64;
/// So many connections may be added between two sweeps, or more if those are long.
const ADDED_MIN: usize = 16;

/// It holds no memory until a known connection pulls.
#[derive(Debug, Default)]
pub(super) struct Workers(Option<Box<Table>>);

#[derive(Debug, Default)]
struct Table {
    holders: HashMap<Box<[u8]>, Holder>,
    /// The number of connections that were ever added.
    added: u32,
    /// At this size, the connections without a job or pull request are dropped.
    sweep_at: usize,
    bytes: usize,
}

impl Workers {
    /// The connection that has sent a pull request with these headers. `in_use` are the holders of all jobs and requests.
    pub(super) fn holder_of(&mut self, headers: &[u8], in_use: impl Iterator<Item = Holder>) -> Holder {
        let Some(description) = description_in(headers) else {
            return Holder::ANONYMOUS;
        };
        let table = self.0.get_or_insert_default();
        if let Some(holder) = table.holders.get(description) {
            return *holder;
        }
        if table.holders.len() >= table.sweep_at {
            table.sweep(in_use);
        }
        table.added = table.added % (u32::MAX - Holder::ANONYMOUS.0) + 1;
        let holder = Holder(Holder::ANONYMOUS.0 + table.added);
        table.holders.insert(description.into(), holder);
        table.bytes += ENTRY_BYTES + description.len();
        holder
    }

    /// The connection that these headers name, if it is known.
    pub(super) fn find(&self, headers: &[u8]) -> Option<Holder> {
        self.0.as_ref()?.holders.get(description_in(headers)?).copied()
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |table| table.bytes)
    }

    /// Each connection without its counts.
    pub(super) fn describe(&self) -> HashMap<Holder, Worker> {
        let all = self.0.iter().flat_map(|table| &table.holders);
        all.map(|(description, holder)| (*holder, worker(description))).collect()
    }

    /// One connection without its counts.
    pub(super) fn get(&self, holder: Holder) -> Option<Worker> {
        self.0
            .as_ref()?
            .holders
            .iter()
            .find(|(_, own)| **own == holder)
            .map(|(description, _)| worker(description))
    }
}

fn worker(description: &[u8]) -> Worker {
    let mut parts = description.splitn(3, |own| *own == b' ');
    let [id, address, name] =
        [(); 3].map(|()| String::from_utf8_lossy(parts.next().unwrap_or_default()).into_owned());
    Worker { id, address, name, ..Worker::default() }
}

fn description_in(headers: &[u8]) -> Option<&[u8]> {
    let line = headers.strip_prefix(WORKER_BLOCK_START)?.split(|own| *own == b'\r').next()?;
    (1..=DESCRIPTION_BYTES_MAX).contains(&line.len()).then_some(line)
}

impl Table {
    fn sweep(&mut self, in_use: impl Iterator<Item = Holder>) {
        let mut examined = 0;
        let in_use = HashSet::<Holder>::from_iter(
            in_use.inspect(|_| examined += 1).filter(|own| *own > Holder::ANONYMOUS),
        );
        self.holders.retain(|_, holder| in_use.contains(holder));
        self.holders.shrink_to(2 * self.holders.len());
        self.bytes = self.holders.keys().map(|description| ENTRY_BYTES + description.len()).sum();
        self.sweep_at = 2 * self.holders.len() + ADDED_MIN.max(examined / ADDED_MIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_that_come_and_go_are_dropped_and_one_with_a_job_stays() {
        let headers = |description: &str| [WORKER_BLOCK_START, description.as_bytes(), b"\r\n\r\n"].concat();
        let mut workers = Workers::default();
        let busy = workers.holder_of(&headers("a 10.0.0.1 my worker"), [].into_iter());
        for number in 0..1000 {
            assert_ne!(workers.holder_of(&headers(&number.to_string()), [busy].into_iter()), busy);
        }
        let all = workers.describe();
        assert!(all.len() <= 2 + ADDED_MIN, "{}", all.len());
        assert_eq!((&*all[&busy].address, &*all[&busy].name), ("10.0.0.1", "my worker"));
        for block in [headers(""), b"NATS/1.0\r\nA: b\r\nMyelin-Worker: c\r\n\r\n".to_vec()] {
            assert_eq!(workers.holder_of(&block, [].into_iter()), Holder::ANONYMOUS);
        }
    }
}
