//! Chooses and damages the files of a stopped server.

use std::path::{Path, PathBuf};

use store::disk::fault::FaultDisk;

use crate::random::Random;

pub(super) fn is_stream_file(file: &Path) -> bool {
    file.iter().any(|part| part == "streams")
}

fn files(disk: &FaultDisk) -> impl Iterator<Item = PathBuf> {
    disk.files()
        .into_iter()
        .filter(|file| !file.to_string_lossy().contains("spare-") && !file.ends_with("reserve"))
}

pub(super) fn newest_segment(disk: &FaultDisk) -> Option<PathBuf> {
    files(disk).filter(|file| file.extension().is_some_and(|extension| extension == "wal")).max()
}

pub(super) fn pick_file(disk: &FaultDisk, random: &mut Random) -> Option<PathBuf> {
    let of_stream = !random.one_in(3);
    random.pick(files(disk).filter(|file| is_stream_file(file) == of_stream))
}

/// Changes a byte or, if `may_shorten` is set, may truncate or delete the file.
pub(super) fn corrupt(disk: &FaultDisk, random: &mut Random, file: &Path, may_shorten: bool) {
    let used = disk.read(file).and_then(|bytes| bytes.iter().rposition(|byte| *byte != 0));
    let offset = random.index(used.unwrap_or(0) + 1) as u64;
    let (how, _) = match random.below(4) {
        0 if may_shorten => ("truncated", disk.truncate(file, offset)),
        1 if may_shorten => ("deleted", disk.vanish(file)),
        _ => ("flipped", disk.flip_bit(file, 8 * offset + random.below(8))),
    };
    tracing::info!("{} is {how} at byte {offset} of {used:?}", file.display());
}
