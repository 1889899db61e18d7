//! Keeps a restored stream from reusing sequences that a mirror in the same restore already has.
//!
//! Each stream has its own restore points, so that of a mirror can be newer than that of its origin.

use std::collections::BTreeMap;

use backup::Mirror;

use super::restore::Target;

/// Sets [`Target::mirrored`] of each stream that has direct or indirect mirrors in its account.
pub(super) fn find_mirrored(mirrors: &BTreeMap<usize, Mirror>, targets: &mut [Target]) {
    let originals = targets.iter().enumerate().filter(|(_, target)| !target.is_copy);
    let numbers: BTreeMap<_, _> =
        originals.map(|(number, own)| ((&own.account, &own.name), number)).collect();
    let link = |&number: &usize| {
        let Mirror { origin, last } = mirrors.get(&number)?;
        Some((number, (*numbers.get(&(&targets[number].account, origin))?, *last)))
    };
    let mirrors: BTreeMap<usize, (usize, _)> = numbers.values().filter_map(link).collect();
    for &(origin, last) in mirrors.values() {
        let chain = std::iter::successors(Some(origin), |own| Some(mirrors.get(own)?.0));
        // The bound ends a cycle.
        let root = chain.take(mirrors.len()).last().unwrap_or(origin);
        targets[root].mirrored = targets[root].mirrored.max(last);
    }
}
