//! The meta leader's reaction to replica reports and to servers that are gone.

use api::jetstream::stream::Storage;
use store::stream::Damage;

use super::Meta;
use super::decide::assign;
use crate::advisory;
use crate::catalogue::{Asset, Assignment, ReplicaId, Rescue};
use crate::frame::{Condition, ReplicaReport, Survivor};
use crate::health::{Fault, Report};

/// Ticks for which a report of a leaderless replica counts.
const REPORT_TICKS: u64 = 25;

impl Meta {
    pub(super) fn handle_report(
        &mut self,
        ReplicaReport { group, version, replica, condition }: ReplicaReport,
    ) {
        let Some(leader) = &mut self.leader else { return };
        let Some(asset) = leader.overlay.group(group).cloned() else { return };
        let assignment = &asset.assignment;
        let is_pending = version == assignment.version && !assignment.is_settled;
        let next = match condition {
            _ if !assignment.replicas.contains(&replica) => None,
            Condition::Retired => Some(assignment.replace(replica.node(), replica.node())),
            Condition::Settled => is_pending.then(|| assignment.settle()),
            Condition::Stranded(survivor) if is_pending => {
                leader.stranded.insert((group, replica), (self.ticks, version, survivor));
                self.refound(&asset)
            }
            Condition::Stranded(_) => None,
        };
        if let Some(next) = next {
            self.propose(assign(&asset, next));
        }
    }

    /// Starts a new epoch if every replica that can return has reported, and the rules allow it.
    fn refound(&mut self, asset: &Asset) -> Option<Assignment> {
        let (leader, view) = (self.leader.as_ref()?, self.shared.cluster.load());
        let assignment = &asset.assignment;
        let may_return =
            |id: &&ReplicaId| view.is_online(id.node()) || leader.overlay.servers.is_active(id.node());
        let reports = assignment.replicas.iter().filter(may_return).map(|id| {
            let (_, version, survivor) = leader.stranded.get(&(asset.group, *id))?;
            (*version == assignment.version).then_some((*id, survivor))
        });
        let reports: Vec<_> = reports.collect::<Option<_>>()?;
        let is_only_copy = assignment.replicas.len() == 1 && asset.config.num_replicas <= 1;
        // These streams never promised to survive what has happened.
        let allowed = match assignment.rescue {
            Rescue::No if is_only_copy || asset.config.storage == Storage::Memory => Rescue::IfMajorityLost,
            rescue => rescue,
        };
        let (id, survivor) = choose_survivor(&reports, allowed)?;
        let mut next = assignment.refound(id.node());
        let outcome = if survivor.log.is_some() {
            format!("continues from the copy on server {:?}", view.server_name(id.node()))
        } else {
            next.emptied = self.now.wall.0;
            "restarts empty".to_owned()
        };
        let damage = Damage::somewhere(format!("it has permanently lost its quorum, and {outcome}"));
        let report = Report::new(&asset.account, &asset.config.name, Fault::Damaged(damage));
        tracing::warn!("{report}");
        advisory::fault(&self.shared, &mut *self.outgoing, report);
        Some(next)
    }

    /// Moves streams off removed servers, and restores replica counts when servers become available.
    pub(super) fn heal(&mut self) {
        let Some(leader) = &mut self.leader else { return };
        leader.stranded.retain(|_, (tick, ..)| *tick + REPORT_TICKS > self.ticks);
        let is_misplaced = |asset: &&std::sync::Arc<Asset>| {
            let Assignment { target, is_settled, .. } = &*asset.assignment;
            *is_settled && target.len() as i64 != asset.config.num_replicas.max(1)
                || target.iter().any(|id| !leader.overlay.servers.is_active(id.node()))
        };
        for asset in leader.overlay.all().filter(is_misplaced).cloned().collect::<Vec<_>>() {
            let Some(planner) = self.planner() else { return };
            let old = asset.assignment.target_nodes();
            let mut nodes = old.clone();
            nodes.retain(|node| planner.catalogue.servers.is_active(*node));
            nodes.truncate(usize::try_from(asset.config.num_replicas).unwrap_or(1).max(1));
            // Without enough servers the stream runs with as many replicas as there is room for.
            let mut config = (*asset.config).clone();
            while (nodes.len() as i64) < asset.config.num_replicas {
                config.num_replicas = nodes.len() as i64 + 1;
                match planner.select(&config, nodes.clone(), planner.home(&asset)) {
                    Ok(more)
                        if more.starts_with(&nodes)
                            && more.last().is_some_and(|node| planner.view.is_online(*node)) =>
                    {
                        nodes = more
                    }
                    _ => break,
                }
            }
            if nodes.is_empty() {
                nodes = planner.select_refuge(&asset).unwrap_or_default();
            }
            if !nodes.is_empty() && nodes != old {
                self.propose(assign(&asset, asset.assignment.retarget(&nodes)));
            }
        }
        for (asset, nodes) in self.planner().map(|planner| planner.regroup()).unwrap_or_default() {
            self.propose(assign(&asset, asset.assignment.retarget(&nodes)));
        }
    }
}

/// The replica that a new epoch starts from, or `None` if the group has to wait.
fn choose_survivor<'a>(
    reports: &[(ReplicaId, &'a Survivor)],
    allowed: Rescue,
) -> Option<(ReplicaId, &'a Survivor)> {
    let members = reports.iter().map(|(_, survivor)| survivor).filter(|survivor| !survivor.voters.is_empty());
    let voter_sets =
        members.max_by_key(|survivor| survivor.membership_index).map_or(&[][..], |own| &own.voters);
    let count = |voters: &[ReplicaId], only_intact: bool| {
        reports
            .iter()
            .filter(|(id, survivor)| voters.contains(id) && (survivor.is_intact || !only_intact))
            .count()
    };
    let has_members = !voter_sets.is_empty();
    let can_elect = has_members && voter_sets.iter().all(|voters| 2 * count(voters, false) > voters.len());
    // Half of the voters are no majority, but they share a member with every majority.
    let is_lossless = has_members && voter_sets.iter().all(|voters| 2 * count(voters, true) >= voters.len());
    let may_refound = match allowed {
        Rescue::No => !can_elect && is_lossless,
        Rescue::IfMajorityLost => !can_elect,
        Rescue::Forced => true,
    };
    let candidates =
        reports.iter().filter(|(_, survivor)| may_refound && (survivor.is_intact || !is_lossless));
    candidates.max_by_key(|(_, survivor)| (survivor.log, survivor.is_intact)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replicas 1 to `voters` were the voters. Those in `intact` remain, with these last indexes.
    fn choose(voters: u64, intact: &[u64], allowed: Rescue) -> Option<u64> {
        let voter = |index: &u64| Survivor {
            log: Some((0, 1, *index)),
            is_intact: true,
            voters: vec![(1..=voters).map(ReplicaId).collect()],
            membership_index: 0,
        };
        let (survivors, wiped): (Vec<_>, _) = (intact.iter().map(voter).collect(), Survivor::default());
        let reports: Vec<_> = (1..).map(ReplicaId).zip(&survivors).chain([(ReplicaId(99), &wiped)]).collect();
        choose_survivor(&reports, allowed).map(|(id, _)| id.0)
    }

    #[test]
    fn a_group_that_can_elect_is_left_alone() {
        assert_eq!(choose(3, &[5, 7], Rescue::IfMajorityLost), None);
        assert_eq!(choose(3, &[5, 7], Rescue::Forced), Some(2));
    }

    #[test]
    fn a_possible_loss_needs_permission() {
        assert_eq!(choose(5, &[7, 5], Rescue::No), None);
        assert_eq!(choose(5, &[7, 5], Rescue::IfMajorityLost), Some(1));
        assert_eq!(choose(3, &[], Rescue::No), None);
        assert_eq!(choose(3, &[], Rescue::IfMajorityLost), Some(99));
    }

    #[test]
    fn half_of_the_voters_continue_without_permission() {
        assert_eq!(choose(2, &[5], Rescue::No), Some(1));
        assert_eq!(choose(4, &[5, 7], Rescue::No), Some(2));
    }
}
