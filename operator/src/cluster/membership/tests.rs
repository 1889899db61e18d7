//! Tests of the decisions that depend on Raft health: pinning, scaling, rollouts and PVC replacement.

use api::jetstream::cluster::PeerInfo;
use api::monitor::{MetaClusterInfo, ServerFaults};
use crd::nats_cluster::pod::UpdateStrategy;
use crd::nats_cluster::status::{MetaGroup, Volume};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::capacity::misfits;
use super::changes::{self, Change};
use crate::cluster::observed::health::{self, Health, State};
use crate::cluster::rollout::plan::{self, Rollout, Step};
use crate::cluster::storage::node_loss;
use crate::cluster::storage::recovery::{self, Recovery};
use crate::live::pvc::{self, Pvc};
use crate::live::server::Server;
use crate::nats::system::{Group, JetStreamReport, Replica, Report};

const ID: &str = "00000000000000a1";

fn name(ordinal: i32) -> String {
    format!("c-{ordinal}")
}

struct Cluster {
    servers: Vec<Server>,
    size: i32,
    recorded: MetaGroup,
    may_reset: bool,
    ephemeral: bool,
    is_linked: bool,
    is_lag_brief: bool,
    foreign_leader: Option<MetaClusterInfo>,
    now: Timestamp,
}

impl Cluster {
    /// A healthy cluster whose status has been recorded.
    fn new(size: i32, leader: i32) -> Self {
        let server = |ordinal| {
            let followers = (0..size).filter(|other| ordinal == leader && *other != leader);
            let meta = MetaClusterInfo {
                cluster_id: ID.to_owned(),
                leader: name(leader),
                cluster_size: size.into(),
                replicas: followers
                    .map(|n| PeerInfo { name: name(n), current: true, ..PeerInfo::default() })
                    .collect(),
                ..MetaClusterInfo::default()
            };
            let jetstream = JetStreamReport {
                meta: Some(meta),
                groups: Some(Vec::new()),
                storage: (0, 100),
                ..JetStreamReport::default()
            };
            Server {
                ordinal,
                name: name(ordinal),
                pod: name(ordinal),
                ready_since: Some(Timestamp::UNIX_EPOCH),
                replicas: Some(Vec::new()),
                report: Some(Report { jetstream: Some(jetstream), ..Report::default() }),
                ..Server::default()
            }
        };
        let now = Timestamp::from_second(1000).unwrap();
        let mut cluster = Self {
            servers: (0..size).map(server).collect(),
            size,
            recorded: MetaGroup::default(),
            may_reset: false,
            ephemeral: false,
            is_linked: false,
            is_lag_brief: false,
            foreign_leader: None,
            now,
        };
        cluster.record();
        cluster
    }

    fn record(&mut self) {
        self.recorded = self.health().meta;
    }

    fn health(&self) -> Health {
        Health::assess(&health::Input {
            prefix: "c-",
            replicas: self.size,
            servers: &self.servers,
            recorded: &self.recorded,
            may_reset: self.may_reset,
            linked_as: self.is_linked.then_some("c"),
            foreign_leader: self.foreign_leader.as_ref(),
            is_lag_brief: self.is_lag_brief,
            now: self.now,
        })
    }

    fn report(&mut self, at: usize) -> &mut Report {
        self.servers[at].report.as_mut().unwrap()
    }

    fn jetstream(&mut self, at: usize) -> &mut JetStreamReport {
        self.report(at).jetstream.as_mut().unwrap()
    }

    fn meta(&mut self, at: usize) -> &mut MetaClusterInfo {
        self.jetstream(at).meta.as_mut().unwrap()
    }

    fn wipe(&mut self, at: usize) {
        *self.meta(at) = MetaClusterInfo::default();
    }

    /// Adds a stream that the first of `members` leads.
    fn stream(&mut self, stream: &str, members: &[usize], change: impl FnOnce(&mut Replica)) {
        let names = members.iter().map(|at| self.servers[*at].name.clone()).collect();
        let group = Group { name: stream.to_owned(), members: names, ..Group::default() };
        let mut replica = Replica { group, replicas: members.len(), ..Replica::default() };
        change(&mut replica);
        for at in members {
            self.servers[*at].replicas.as_mut().unwrap().push(replica.clone());
        }
        self.jetstream(members[0]).groups.as_mut().unwrap().push(replica.group);
    }

    fn scale_with(&self, wanted: i32, volumes: i32) -> (i32, Option<Change>) {
        changes::next(&changes::Input {
            wanted,
            volumes,
            current: self.size,
            servers: &self.servers,
            health: &self.health(),
            unique_tag: None,
        })
    }

    fn scale(&self, wanted: i32) -> (i32, Option<Change>) {
        self.scale_with(wanted, 0)
    }

    /// Runs a rollout until it ends or waits, and returns the ordinals in the order of their restarts.
    fn roll(&mut self) -> (Vec<i32>, Step) {
        let expected: Vec<String> = (0..self.size).map(name).collect();
        let mut order = Vec::new();
        loop {
            let step = plan::next(&Rollout {
                revision: "new",
                expected: &expected,
                servers: &self.servers,
                jetstream: true,
                raft: Some(&self.health()),
                ephemeral: self.ephemeral,
                strategy: UpdateStrategy::Gated,
                forced: None,
                settle: SignedDuration::ZERO,
                ready_timeout: SignedDuration::ZERO,
                now: self.now,
            });
            let Step::Restart { pod, .. } = &step else { return (order, step) };
            let server = self.servers.iter_mut().find(|server| server.pod == *pod).unwrap();
            server.revision = "new".to_owned();
            order.push(server.ordinal);
        }
    }

    fn recover(&self, claim: &Pvc, class: Option<&str>) -> Option<Result<(), String>> {
        let volume = crd::nats_cluster::jetstream::Volume {
            storage_class_name: class.map(str::to_owned),
            ..Default::default()
        };
        let step = recovery::next(&self.servers, std::slice::from_ref(claim), &volume, Some(&self.health()))?;
        Some(match step {
            Recovery::Replace(..) => Ok(()),
            Recovery::Wait(text) => Err(text),
        })
    }
}

#[test]
fn empty_pods_are_added_only_once_the_cluster_id_is_known() {
    assert_eq!(Cluster::new(0, 0).scale(3), (1, Some(Change::Bootstrap)));
    assert_eq!(Cluster::new(0, 0).scale_with(3, 3), (3, None), "retained volumes start together");
    let mut cluster = Cluster::new(1, 0);
    assert_eq!(cluster.recorded.cluster_id.as_deref(), Some(ID));
    assert_eq!(cluster.scale(3), (3, None));

    cluster.recorded = MetaGroup::default();
    cluster.jetstream(0).meta = None;
    assert_eq!(cluster.scale(3), (1, Some(Change::Bootstrap)));
    assert_eq!(cluster.roll().0, [0], "the image can be changed meanwhile");
}

#[test]
fn the_pin_is_dropped_only_on_request_and_if_every_server_is_empty() {
    let mut cluster = Cluster::new(3, 0);
    (0..3).for_each(|at| cluster.wipe(at));
    assert_eq!(cluster.health().state, State::DataLost);
    assert_eq!(cluster.health().meta.cluster_id.as_deref(), Some(ID));
    cluster.may_reset = true;
    assert_eq!(cluster.health().meta, MetaGroup::default());
    cluster.servers[2].report = None;
    assert_eq!(cluster.health().meta.cluster_id.as_deref(), Some(ID));
}

#[test]
fn a_rescue_token_is_valid_for_one_outage() {
    let mut cluster = Cluster::new(3, 0);
    (0..3).for_each(|at| cluster.meta(at).leader.clear());
    cluster.wipe(1);
    assert_eq!((cluster.health().state, cluster.health().rescue_token()), (State::MetaLeaderMissing, None));
    cluster.wipe(2);
    cluster.record();
    cluster.now += SignedDuration::from_secs(50);
    assert_eq!(cluster.health().rescue_token().as_deref(), Some("1@1000"));
    cluster.meta(0).leader = name(0);
    cluster.record();
    cluster.meta(0).leader.clear();
    assert_eq!(cluster.health().rescue_token().as_deref(), Some("1@1050"));
}

#[test]
fn servers_that_cannot_vote_do_not_count_towards_the_quorum() {
    let mut cluster = Cluster::new(3, 0);
    cluster.meta(2).non_voter = true;
    assert_eq!(cluster.health().state, State::AllCurrent, "a learner is healthy");
    (0..3).for_each(|at| cluster.meta(at).leader.clear());
    assert_eq!(cluster.health().state, State::MetaLeaderMissing);
    for at in [1, 0] {
        cluster.meta(at).non_voter = true;
        assert_eq!(cluster.health().state, State::QuorumLost);
        assert_eq!(cluster.health().rescue_token().as_deref(), Some("1@1000"));
    }
}

#[test]
fn the_meta_leader_restarts_last() {
    assert_eq!(Cluster::new(3, 2).roll(), (vec![1, 0, 2], Step::Done));
    assert_eq!(Cluster::new(5, 1).roll(), (vec![4, 3, 2, 0, 1], Step::Done));
}

#[test]
fn no_healthy_server_restarts_while_another_has_any_fault() {
    let faults: [fn(&mut Cluster); 9] = [
        |cluster| cluster.servers[1].report = None,
        |cluster| cluster.wipe(1),
        |cluster| cluster.meta(1).cluster_id = "00000000000000b2".to_owned(),
        |cluster| cluster.meta(0).replicas[0].current = false,
        |cluster| cluster.meta(0).replicas[0].pending = true,
        |cluster| cluster.meta(0).replicas.retain(|peer| peer.name != "c-1"),
        |cluster| cluster.jetstream(1).health_error = Some("catching up".to_owned()),
        |cluster| cluster.jetstream(1).groups = None,
        |cluster| cluster.stream("A/s", &[0, 1], |stream| stream.group.behind = [name(1)].into()),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let mut cluster = Cluster::new(3, 0);
        fault(&mut cluster);
        assert_ne!(cluster.health().state, State::AllCurrent, "{number}");
        let (order, step) = cluster.roll();
        assert_eq!(order, [1], "{number}");
        assert!(matches!(&step, Step::Wait { waiting_for } if waiting_for.starts_with("c-1 to")), "{step:?}");
        assert!(matches!(cluster.scale(2), (3, Some(Change::Wait(_)))), "{number}");
    }
}

#[test]
fn an_unready_member_that_still_answers_waits_for_the_others_to_catch_up() {
    let mut cluster = Cluster::new(3, 0);
    cluster.servers[2].revision = "new".to_owned();
    cluster.stream("A/s", &[0, 1, 2], |stream| stream.group.behind = [name(2)].into());
    cluster.servers[1].ready_since = None;
    assert_eq!(cluster.roll(), (vec![], Step::Wait { waiting_for: "c-2 to catch up on A/s".to_owned() }));
    cluster.servers[1].report = None;
    assert_eq!(cluster.roll().0, [1], "a server that is down has no vote to lose");
}

#[test]
fn two_ephemeral_servers_are_not_restarted() {
    let ephemeral = |size| Cluster { ephemeral: true, ..Cluster::new(size, 0) }.roll();
    let (order, step) = ephemeral(2);
    assert!(order.is_empty());
    assert!(matches!(step, Step::Wait { waiting_for } if waiting_for.starts_with("spec.replicas")));
    assert_eq!(ephemeral(3).0, [2, 1, 0]);
    assert_eq!(Cluster::new(2, 0).roll().0, [1, 0]);
}

#[test]
fn only_groups_without_a_spare_replica_are_at_risk() {
    let mut cluster = Cluster::new(5, 0);
    cluster.stream("A/five", &[0, 1, 2, 3, 4], |stream| stream.group.behind = [name(1)].into());
    assert_eq!(cluster.health().state, State::GroupsLagging);
    cluster.stream("A/three", &[0, 1, 2], |stream| stream.group.behind = [name(1)].into());
    assert_eq!(cluster.health().state, State::QuorumAtRisk);
    assert_eq!(cluster.health().meta.groups_at_risk, ["A/three"]);
}

#[test]
fn brief_lag_holds_up_restarts_and_is_normal_unless_a_server_is_missing() {
    let mut cluster = Cluster { is_lag_brief: true, ..Cluster::new(3, 0) };
    cluster.stream("A/s", &[0, 1, 2], |stream| stream.group.behind = [name(1)].into());
    assert_eq!((cluster.health().state, cluster.roll().0), (State::CatchingUp, vec![1]));
    cluster.servers[1].report = None;
    assert_eq!(cluster.health().state, State::QuorumAtRisk);
}

#[test]
fn the_replica_that_rebalancing_adds_is_no_fault() {
    let mut cluster = Cluster::new(3, 0);
    cluster.stream("A/s", &[0, 1], |it| {
        (it.group.behind, it.group.pending) = ([name(1)].into(), [name(1)].into())
    });
    cluster.jetstream(1).health_error = Some("catching up".to_owned());
    cluster.jetstream(1).unhealthy_streams = Some(["A/s".to_owned()].into());
    assert_eq!(cluster.health().state, State::QuorumAtRisk);
    (0..2).for_each(|at| cluster.jetstream(at).moving_streams = ["A/s".to_owned()].into());
    assert_eq!(cluster.health().state, State::AllCurrent);
    cluster.jetstream(1).unhealthy_streams = Some(["A/s".to_owned(), "A/other".to_owned()].into());
    assert_eq!(cluster.health().state, State::GroupsLagging);
}

#[test]
fn a_pod_stops_only_after_evacuation_and_removal() {
    let mut cluster = Cluster::new(5, 4);
    assert_eq!(cluster.scale(3), (5, Some(Change::StepDown(name(0)))));
    cluster.stream("A/s", &[0, 1, 4], |_| ());
    assert_eq!(cluster.scale(3), (5, Some(Change::Evacuate { server: name(4), remaining: 1 })));
    assert_eq!(cluster.scale(5), (5, None));
    cluster.servers[4].replicas = None;
    assert!(matches!(cluster.scale(3), (5, Some(Change::Wait(_)))));

    let mut cluster = Cluster::new(5, 0);
    assert_eq!(cluster.scale(3), (5, Some(Change::Remove(name(4)))));
    cluster.meta(0).replicas.pop();
    assert_eq!(cluster.scale(3), (4, None));
}

#[test]
fn a_removed_server_keeps_its_pod_while_it_may_hold_streams() {
    let mut cluster = Cluster::new(3, 0);
    cluster.stream("A/s", &[2], |_| ());
    cluster.meta(0).replicas.pop();
    assert!(matches!(cluster.scale(2), (3, Some(Change::Wait(_)))));
    cluster.servers[2].replicas = None;
    cluster.servers[2].report = None;
    assert!(matches!(cluster.scale(2), (3, Some(Change::Wait(_)))));
    cluster.servers[2].ready_since = None;
    assert_eq!(cluster.scale(2), (2, None), "the pod cannot start");
}

#[test]
fn without_a_cluster_id_only_empty_servers_are_scaled_away() {
    let mut cluster = Cluster::new(3, 0);
    cluster.recorded = MetaGroup::default();
    cluster.meta(0).cluster_id = "00000000000000b2".to_owned();
    assert!(matches!(cluster.scale(1), (3, Some(Change::Wait(_)))));
    (0..3).for_each(|at| cluster.wipe(at));
    assert_eq!(cluster.scale_with(1, 3), (1, None));
    cluster.servers[1].report = None;
    assert!(matches!(cluster.scale_with(1, 3), (3, Some(Change::Wait(_)))));
    assert_eq!(cluster.scale_with(1, 1), (1, None), "the silent server has no volume");
}

#[test]
fn a_cluster_wakes_with_all_members_even_if_replicas_was_lowered() {
    let mut cluster = Cluster::new(5, 0);
    assert_eq!(cluster.scale(0), (0, None));
    (cluster.size, cluster.servers) = (0, Vec::new());
    assert_eq!(cluster.scale(1).0, 5);
}

#[test]
fn retained_volumes_are_started_if_the_quorum_needs_them() {
    let mut cluster = Cluster::new(3, 2);
    (cluster.size, cluster.recorded) = (1, MetaGroup::default());
    cluster.servers.truncate(1);
    cluster.meta(0).leader.clear();
    assert_eq!(cluster.scale_with(1, 5), (3, Some(Change::Wait("a meta leader".to_owned()))));
    assert_eq!(cluster.scale_with(1, 1), (1, None), "without the volumes, only a rescue helps");
}

#[test]
fn streams_that_would_not_fit_are_named() {
    let mut cluster = Cluster::new(3, 0);
    cluster.stream("A/big1", &[2, 0], |stream| stream.bytes = 70);
    cluster.stream("A/big2", &[2, 0], |stream| stream.bytes = 60);
    cluster.stream("A/fits", &[2], |stream| stream.bytes = 60);
    cluster.stream("A/tagged", &[2], |stream| stream.tags = vec!["ssd".to_owned()]);
    cluster.stream("A/wide", &[0, 1, 2], |_| ());
    let names =
        ["A/big2 (needs 60 bytes of free storage)", "A/tagged (placement tags ssd)", "A/wide (3 replicas)"];
    assert_eq!(cluster.scale(2), (3, Some(Change::Blocked(names.map(str::to_owned).into()))));
}

#[test]
fn excluded_and_full_servers_keep_their_replicas_but_take_no_more() {
    let blocked = |text: &str| (3, Some(Change::Blocked(vec![text.to_owned()])));
    let mut cluster = Cluster::new(3, 0);
    cluster.report(0).tags = vec!["!jetstream".to_owned()];
    cluster.jetstream(0).free_ha_assets = Some(0);
    cluster.jetstream(1).free_ha_assets = Some(1);
    cluster.stream("A/first", &[0, 2], |_| ());
    cluster.report(1).tags = vec!["!jetstream".to_owned()];
    assert_eq!(cluster.scale(2), blocked("A/first (servers are tagged !jetstream)"));
    cluster.report(1).tags.clear();
    cluster.stream("A/second", &[0, 2], |_| ());
    cluster.stream("A/single", &[2], |_| ());
    assert_eq!(cluster.scale(2), blocked("A/second (servers have reached max_ha_assets)"));
}

#[test]
fn replicas_need_distinct_zones() {
    let mut cluster = Cluster::new(3, 0);
    cluster.stream("A/s", &[0, 2], |_| ());
    (0..2).for_each(|at| cluster.report(at).tags = vec!["az:a".to_owned()]);
    assert_eq!(misfits(&cluster.servers, 2, Some("az:")), ["A/s (needs 2 distinct az: tags)"]);
    cluster.report(1).tags = vec!["AZ:b".to_owned()];
    assert!(misfits(&cluster.servers, 2, Some("az:")).is_empty());
}

#[test]
fn a_lost_pvc_needs_only_a_meta_leader() {
    let lost = Pvc { name: "js-c-0".to_owned(), phase: pvc::State::Lost, ..Pvc::default() };
    let mut cluster = Cluster::new(5, 2);
    for server in &mut cluster.servers[..2] {
        (server.report, server.ready_since) = (None, None);
    }
    cluster.jetstream(3).health_error = Some("an R2 stream has no leader".to_owned());
    assert_eq!(cluster.recover(&lost, None), Some(Ok(())));
    cluster.meta(2).leader.clear();
    assert!(cluster.recover(&lost, None).unwrap().unwrap_err().starts_with("a meta leader"));
}

#[test]
fn removed_servers_do_not_wait_for_each_other_to_get_new_pvcs() {
    let deleted =
        Pvc { name: "js-c-0".to_owned(), phase: pvc::State::Bound, deleting: true, ..Pvc::default() };
    let mut cluster = Cluster::new(5, 2);
    cluster.meta(2).replicas.retain(|peer| peer.name != name(1));
    assert!(cluster.recover(&deleted, None).unwrap().unwrap_err().starts_with("c-1 to join"));
    cluster.meta(2).replicas.retain(|peer| peer.name != name(0));
    assert_eq!(cluster.recover(&deleted, None), Some(Ok(())));
}

#[test]
fn a_pvc_is_replaced_only_if_no_readable_data_is_lost() {
    let bound = Pvc { name: "js-c-0".to_owned(), phase: pvc::State::Bound, ..Pvc::default() };
    let deleted = Pvc { deleting: true, ..bound.clone() };
    let lost = Pvc { phase: pvc::State::Lost, ..bound.clone() };
    let mut single = Cluster::new(1, 0);
    single.servers[0].volume_deleted = true;
    assert!(single.recover(&deleted, None).unwrap().unwrap_err().contains("back up the streams"));
    let mut cluster = Cluster::new(3, 1);
    assert_eq!(cluster.recover(&bound, Some("other")), None);
    assert_eq!(cluster.recover(&lost, None), None, "the server still reads it");
    assert_eq!(cluster.recover(&deleted, None), Some(Ok(())));
    cluster.stream("A/single", &[0], |_| ());
    assert!(cluster.recover(&deleted, None).unwrap().unwrap_err().contains("A/single"));
    cluster.servers[0].ready_since = None;
    assert_eq!(cluster.recover(&lost, None), Some(Ok(())));
    cluster.wipe(2);
    assert!(cluster.recover(&deleted, None).unwrap().unwrap_err().starts_with("c-2 to"));

    let mut pending = Pvc { phase: pvc::State::Pending, class: Some("a".to_owned()), ..bound };
    assert_eq!(cluster.recover(&pending, Some("a")), None);
    assert_eq!(cluster.recover(&pending, None), None, "the class is the default one");
    assert_eq!(cluster.recover(&pending, Some("b")), Some(Ok(())));
    pending.requested_class = Some("a".to_owned());
    assert_eq!(cluster.recover(&pending, None), Some(Ok(())));
}

/// Three servers that share a meta group with `w-0` and `w-1`. `w-0` leads it.
fn super_cluster() -> Cluster {
    let mut cluster = Cluster::new(3, 0);
    cluster.is_linked = true;
    for at in 0..3 {
        let view = cluster.meta(at);
        (view.leader, view.cluster_size, view.replicas) = ("w-0".to_owned(), 5, Vec::new());
    }
    let peer = |name: &str| PeerInfo {
        name: name.to_owned(),
        cluster: name[..1].to_owned(),
        current: true,
        ..PeerInfo::default()
    };
    let replicas = ["c-0", "c-1", "c-2", "w-1"].map(peer).to_vec();
    cluster.foreign_leader =
        Some(MetaClusterInfo { replicas, name: "w".to_owned(), ..cluster.meta(0).clone() });
    cluster.record();
    cluster
}

fn take_offline(cluster: &mut Cluster, server: &str) {
    let peers = &mut cluster.foreign_leader.as_mut().unwrap().replicas;
    peers.iter_mut().find(|peer| peer.name == server).unwrap().offline = true;
}

#[test]
fn servers_of_other_clusters_are_neither_awaited_nor_removed() {
    let mut cluster = super_cluster();
    take_offline(&mut cluster, "w-1");
    let health = cluster.health();
    assert_eq!((health.state, health.span, health.strangers.len()), (State::AllCurrent, 3, 0));
    assert_eq!(cluster.scale(3), (3, None));
    assert_eq!(cluster.scale(2), (3, Some(Change::Remove(name(2)))));
    assert_eq!(cluster.roll(), (vec![2, 1, 0], Step::Done));
}

#[test]
fn only_voters_put_the_meta_group_at_risk() {
    for (non_voters, offline, is_at_risk) in
        [(["w-1", "c-2"], &["w-1", "c-2"][..], false), (["c-1", "c-2"], &["w-1"], true)]
    {
        let mut cluster = super_cluster();
        for peer in &mut cluster.foreign_leader.as_mut().unwrap().replicas {
            peer.non_voter = non_voters.contains(&peer.name.as_str());
            peer.offline = offline.contains(&peer.name.as_str());
        }
        assert_eq!(cluster.health().wipe_obstacle().is_some(), is_at_risk, "{offline:?}");
    }
}

#[test]
fn an_offline_member_of_our_own_cluster_that_is_not_a_pod_is_still_drift() {
    let mut cluster = super_cluster();
    let stranger =
        PeerInfo { name: "vm".to_owned(), cluster: "c".to_owned(), offline: true, ..PeerInfo::default() };
    cluster.foreign_leader.as_mut().unwrap().replicas.push(stranger);
    let health = cluster.health();
    assert_eq!((health.state, health.strangers), (State::MetaGroupDrift, vec!["vm".to_owned()]));
    assert_eq!(health.meta.linked_members, ["w-0", "w-1"]);
    assert_eq!(cluster.roll().0, [0; 0]);
}

#[test]
fn a_leader_in_another_cluster_holds_the_rollout_for_our_own_servers() {
    let mut cluster = super_cluster();
    take_offline(&mut cluster, "c-1");
    let waiting_for = "c-1 to catch up on the meta group".to_owned();
    assert_eq!(cluster.roll(), (vec![1], Step::Wait { waiting_for }));

    let mut cluster = super_cluster();
    cluster.foreign_leader.as_mut().unwrap().cluster_id = "00000000000000b2".to_owned();
    assert_eq!(cluster.roll().0, [0; 0], "the view of another JetStream cluster proves nothing");
}

#[test]
fn a_cluster_that_is_cut_off_rolls_by_its_streams_and_offers_no_rescue() {
    let cut_off = || {
        let mut cluster = super_cluster();
        cluster.foreign_leader = None;
        for at in 0..3 {
            cluster.meta(at).leader.clear();
            cluster.meta(at).non_voter = at > 0;
            cluster.jetstream(at).health_error = Some("no meta leader".to_owned());
        }
        cluster
    };
    let mut cluster = cut_off();
    assert_eq!((cluster.health().state, cluster.health().rescue_token()), (State::MetaLeaderMissing, None));
    assert!(matches!(cluster.scale(2), (3, Some(Change::Wait(_)))));
    assert_eq!(cluster.roll().0, [2, 1, 0]);

    let mut cluster = cut_off();
    cluster.stream("A/s", &[0, 1, 2], |stream| stream.group.behind = [name(2)].into());
    assert_eq!(cluster.roll().0, [2]);

    let mut cluster = cut_off();
    cluster.ephemeral = true;
    assert_eq!(cluster.roll().0, [0; 0], "an emptied server could not rejoin");
}

#[test]
fn a_rollout_that_repairs_a_link_continues_after_the_first_server_has_reconnected() {
    let repaired = || {
        let mut cluster = super_cluster();
        cluster.servers[2].revision = "new".to_owned();
        for at in 0..2 {
            take_offline(&mut cluster, &name(at));
            cluster.jetstream(usize::try_from(at).unwrap()).health_error = Some("no meta leader".to_owned());
        }
        cluster.meta(0).leader.clear();
        cluster
    };
    assert_eq!(repaired().roll().0, [1, 0]);

    let mut cluster = repaired();
    cluster.stream("A/s", &[2, 1, 0], |stream| stream.group.behind = [name(0)].into());
    assert_eq!(cluster.roll(), (vec![], Step::Wait { waiting_for: "c-0 to catch up on A/s".to_owned() }));
}

#[test]
fn a_cluster_without_streams_takes_the_id_of_the_super_cluster_that_it_joined() {
    let joined = |is_linked: bool, size: i64| {
        let mut cluster = Cluster::new(1, 0);
        cluster.is_linked = is_linked;
        (cluster.meta(0).cluster_id, cluster.meta(0).cluster_size) = ("00000000000000b2".to_owned(), size);
        cluster.health().meta.cluster_id.unwrap() != ID
    };
    assert!(joined(true, 2));
    assert!(!joined(true, 1) && !joined(false, 2));
}

#[test]
fn the_volume_of_a_lost_node_is_dispensable_only_with_proof() {
    fn listing(streams: &[&str]) -> ServerFaults {
        ServerFaults {
            leaderless: Some(streams.iter().map(ToString::to_string).collect()),
            ..Default::default()
        }
    }
    let risk = |has_set_aside_copies, change: fn(&mut Cluster)| {
        let mut cluster = Cluster::new(5, 0);
        cluster.servers[4].report = None;
        cluster.meta(0).replicas[3].offline = true;
        cluster.jetstream(0).faults = Some(listing(&[]));
        change(&mut cluster);
        let volume = Volume { has_set_aside_copies, ..Volume::default() };
        node_loss::risk("c-4", Some(&volume), &cluster.servers, Some(&cluster.health())).unwrap_or_default()
    };
    assert_eq!(risk(false, |_| ()), "");
    for (found, expected) in [
        (risk(true, |_| ()), "set aside"),
        (risk(false, |it| it.jetstream(0).faults = Some(listing(&["A/r1"]))), "A/r1"),
        (risk(false, |it| it.jetstream(0).faults = Some(ServerFaults::default())), "still be running"),
        (risk(false, |it| it.meta(0).replicas[3].offline = false), "still be running"),
        (risk(false, |it| it.servers[3].report = None), "c-3 to be reachable"),
        (
            risk(false, |it| it.stream("s", &[0, 1, 4], |it| it.group.behind = [name(1)].into())),
            "c-1 to catch up",
        ),
        (node_loss::risk("c-0", None, &[], None).unwrap(), "only copy"),
    ] {
        assert!(found.contains(expected), "{found}");
    }
}
