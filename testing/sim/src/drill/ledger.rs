//! Numbered messages, and the check that Myelin has erased none that it acknowledged.

use std::collections::BTreeSet;

use store::disk::fault::FaultDisk;

use crate::message::{ACCOUNT, Message};
use crate::rule::{Checked, ensure};
use crate::testbed::{Testbed, Ticket};

/// Starts each payload, so that it can be found in files. The number follows.
const MARK: &str = "ledger#";
const DIGITS: usize = 6;

/// Where an acknowledged message has to be at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Survival {
    InStream,
    /// It may have been stored only on disks that are taken away later.
    OnAnyDisk,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// By number.
    published: Vec<(&'static str, Ticket, Survival)>,
    /// The messages that have left the cluster with a disk.
    taken_away: BTreeSet<usize>,
}

impl Ledger {
    pub(super) fn publish(
        &mut self,
        bed: &mut Testbed,
        via: usize,
        stream: &'static str,
        survival: Survival,
    ) {
        let message =
            Message::new(format!("{stream}.data"), format!("{MARK}{:0DIGITS$}", self.published.len()));
        self.published.push((stream, bed.send(via, ACCOUNT, message), survival));
    }

    /// Records a disk that stood in for a missing volume.
    pub(super) fn take_away(&mut self, disk: &FaultDisk) {
        let is_excused = |number: &usize| self.published[*number].2 == Survival::OnAnyDisk;
        self.taken_away.extend(numbers_on(disk).into_iter().filter(is_excused));
    }

    /// Records the loss of a disk. The messages that another disk holds still have to survive.
    pub(super) fn destroy(&mut self, disk: &FaultDisk, bed: &Testbed) {
        let others =
            BTreeSet::from_iter(bed.cluster.servers.iter().flat_map(|server| numbers_on(&server.disk)));
        self.taken_away.extend(numbers_on(disk).difference(&others));
    }

    /// The streams in `given_up` may continue without messages that are kept elsewhere.
    pub(super) fn audit(&self, bed: &mut Testbed, given_up: &BTreeSet<&str>) -> Checked {
        let mut live = BTreeSet::new();
        for image in bed.images(true).into_iter().filter(|image| image.is_leading) {
            let messages = image.contents.iter().flat_map(|contents| contents.messages.values());
            let numbers = messages.flat_map(|message| numbers_in(&message.payload));
            live.extend(numbers.map(|number| (image.config.name.clone(), number)));
        }
        let mut kept = live.clone();
        for server in 0..bed.cluster.servers.len() {
            for (stream, payloads) in bed.set_aside(server) {
                let numbers = payloads.iter().flat_map(|payload| numbers_in(payload));
                kept.extend(numbers.map(|number| (stream.clone(), number)));
            }
        }
        for (number, (stream, ticket, survival)) in self.published.iter().enumerate() {
            if bed.acked(*ticket).is_none() || self.taken_away.contains(&number) {
                continue;
            }
            let key = ((*stream).to_owned(), number);
            ensure!(kept.contains(&key), Erased, "message {number} of {stream} is on no disk");
            let may_be_aside = *survival == Survival::OnAnyDisk || given_up.contains(stream);
            ensure!(
                may_be_aside || live.contains(&key),
                AckedLost,
                "{stream} continues without message {number}"
            );
        }
        Ok(())
    }
}

fn numbers_in(bytes: &[u8]) -> impl Iterator<Item = usize> {
    memchr::memmem::find_iter(bytes, MARK)
        .filter_map(|start| str::from_utf8(bytes[start + MARK.len()..].get(..DIGITS)?).ok()?.parse().ok())
}

/// The messages in any file. A sourced copy does not count: its header ends directly before the payload.
fn numbers_on(disk: &FaultDisk) -> BTreeSet<usize> {
    let mut numbers = BTreeSet::new();
    for mut bytes in disk.files().iter().filter_map(|file| disk.read(file)) {
        let sourced = Vec::from_iter(memchr::memmem::find_iter(&bytes, &format!("\r\n{MARK}")));
        sourced.into_iter().for_each(|start| bytes[start + 2] = 0);
        numbers.extend(numbers_in(&bytes));
    }
    numbers
}
