//! Finds a node or zone whose failure would stop a Raft group that should survive a failure. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crd::conditions::{ConditionType, Finding, Reason, finding};

use crate::cluster::observed::health::NAMES_MAX;
use crate::live::server::Server;
use crate::nats::system::Group;

/// `FaultTolerant`, if there is one.
pub(super) fn warning(servers: &[Server], groups: &[Group]) -> Option<Finding> {
    let describe = |reason, kind: &str, place: fn(&Server) -> Option<&String>| {
        let mut places = BTreeMap::<&String, BTreeSet<&str>>::new();
        for (place, server) in servers.iter().filter_map(|server| Some((place(server)?, server))) {
            places.entry(place).or_default().insert(&server.name);
        }
        places.into_iter().find_map(|(place, hosted)| {
            let stopped: BTreeSet<_> = groups.iter().filter(|it| depends_on(it, &hosted)).map(|it| it.name.as_str()).collect();
            stopped.first()?;
            let message = format!(
                "{kind} {place} runs {}, so its failure would stop: {}. Spread the servers over at least three {kind}s",
                Vec::from_iter(hosted).join(", "),
                Vec::from_iter(stopped.into_iter().take(NAMES_MAX)).join(", ")
            );
            Some(finding(ConditionType::FaultTolerant, false, reason, message))
        })
    };
    describe(Reason::SharedNode, "node", |it| it.node.as_ref())
        .or_else(|| describe(Reason::SharedZone, "zone", |it| it.zone.as_ref()))
}

/// A group that is moving is judged afterwards.
fn depends_on(group: &Group, servers: &BTreeSet<&str>) -> bool {
    let voters = || group.members.difference(&group.non_voters);
    let (all, hosted) = (voters().count(), voters().filter(|name| servers.contains(name.as_str())).count());
    group.pending.is_empty() && all >= 3 && 2 * hosted >= all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_the_voters_in_one_place_get_a_warning() {
        let servers = ["a1x", "b1x", "c2x", "d3y", "e4z", "f5z"].map(|text| Server {
            name: text[..1].to_owned(),
            node: Some(text[1..2].to_owned()),
            zone: Some(text[2..].to_owned()),
            ..Server::default()
        });
        for (members, expected) in [
            ("abd", Some(Reason::SharedNode)),
            ("abde", Some(Reason::SharedNode)),
            ("acd", Some(Reason::SharedZone)),
            ("ade", None),
            ("abdef", None),
            ("ab", None),
        ] {
            let group = Group { members: members.chars().map(String::from).collect(), ..Group::default() };
            assert_eq!(warning(&servers, &[group]).map(|it| it.reason), expected, "{members}");
        }
    }
}
