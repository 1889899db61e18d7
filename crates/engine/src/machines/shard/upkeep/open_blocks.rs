//! Keeps the memory of the streams' open blocks within the shard's share of the working memory.
//!
//! Beyond it, the largest buffers are written, and the blocks with the largest indexes are closed early.

use multiraft::GroupId;
use store::stream::OpenPart;

use crate::base::memory::open_blocks_max;
use crate::machines::shard::context::Context;
use crate::machines::shard::replicas::Replicas;

/// One pass over the replicas chooses those with the largest one part in this many of the bytes.
const CHOSEN_PART: u64 = 4;
/// Each release writes to a file, so a sudden excess takes several turns.
const RELEASES_PER_TURN: usize = 32;

#[derive(Default)]
pub(crate) struct OpenBlocks {
    /// For each [`OpenPart`], the replicas that release it next. The largest is last.
    chosen: [Vec<GroupId>; 2],
}

impl OpenBlocks {
    pub(crate) fn limit(&mut self, replicas: &mut Replicas) {
        OpenPart::ALL.into_iter().for_each(|part| self.limit_part(replicas, part));
    }

    fn limit_part(&mut self, replicas: &mut Replicas, part: OpenPart) {
        let (max, chosen) = (share(&replicas.cx, part), &mut self.chosen[part as usize]);
        for _ in 0..RELEASES_PER_TURN {
            if replicas.cx.open_bytes[part as usize] <= max {
                return;
            }
            if chosen.is_empty() {
                *chosen = largest(replicas, part);
            }
            let Some(group) = chosen.pop() else { return };
            replicas.with(group, |replica, cx| replica.release_open_part(cx, part));
        }
    }
}

/// Whether [`OpenBlocks::limit`] has work.
pub(crate) fn has_excess(cx: &Context) -> bool {
    OpenPart::ALL.into_iter().any(|part| cx.open_bytes[part as usize] > share(cx, part))
}

fn share(cx: &Context, part: OpenPart) -> u64 {
    let shared = &cx.shared;
    let max = open_blocks_max(&shared.settings.load(), &shared.usage, part).min(shared.config.open_bytes_max);
    max / shared.mailboxes.shards.divisor(cx.number) as u64
}

fn largest(replicas: &Replicas, part: OpenPart) -> Vec<GroupId> {
    let sizes = replicas.iter().map(|replica| (replica.open_bytes[part as usize], replica.local.group));
    let mut sizes = Vec::from_iter(sizes.filter(|(bytes, _)| *bytes > 0));
    sizes.sort_unstable();
    let (mut wanted, mut chosen) = (replicas.cx.open_bytes[part as usize].div_ceil(CHOSEN_PART), Vec::new());
    while let Some((bytes, group)) = sizes.pop().filter(|_| wanted > 0) {
        wanted = wanted.saturating_sub(bytes);
        chosen.push(group);
    }
    chosen.reverse();
    chosen
}
