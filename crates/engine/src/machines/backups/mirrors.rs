//! Keeps a restored stream from reusing sequences that a mirror in the same restore already has.
//!
//! Each stream has its own restore points, so that of a mirror can be newer than that of its origin.

use std::collections::BTreeMap;

use backup::{Archive, Repository};
use futures::{StreamExt as _, stream};

use super::restore::Target;

const PARALLEL_READS: usize = 8;

/// Sets [`Target::mirrored`] of each stream that has direct or indirect mirrors in its account. The repository
/// must [retry](Repository::with_retries).
pub(super) async fn find_mirrored(repository: &Repository, targets: &mut [Target]) {
    let originals = targets.iter().enumerate().filter(|(_, target)| !target.is_copy);
    let numbers: BTreeMap<_, _> =
        originals.map(|(number, own)| ((&own.account, &own.name), number)).collect();
    if numbers.len() < 2 {
        return;
    }
    let read = async |&number: &usize| {
        let Target { account, point, .. } = &targets[number];
        // The stream's own restore reports an error.
        let manifest = Archive::open(repository, point).await.ok()?.manifest;
        let mirror = manifest.config.mirror.filter(|mirror| mirror.external.is_none());
        let origin = mirror.and_then(|mirror| numbers.get(&(account, &mirror.name)).copied());
        let last = (manifest.state.last_seq, jetstream::timestamp(manifest.state.last_ts));
        origin.map(|origin| (number, (origin, last)))
    };
    let found: Vec<_> = stream::iter(numbers.values()).map(&read).buffered(PARALLEL_READS).collect().await;
    let mirrors: BTreeMap<usize, (usize, _)> = found.into_iter().flatten().collect();
    for &(origin, last) in mirrors.values() {
        let chain = std::iter::successors(Some(origin), |own| Some(mirrors.get(own)?.0));
        // The bound ends a cycle.
        let root = chain.take(mirrors.len()).last().unwrap_or(origin);
        targets[root].mirrored = targets[root].mirrored.max(last);
    }
}
