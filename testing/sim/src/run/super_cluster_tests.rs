//! Fixed scenarios with several clusters. Servers 0 to 2 are `east`, 3 to 5 `west`, and 6 to 8 the leafnode `edge`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use engine::ClusterView;
use serde_json::{Value, json};

use super::state::Run;
use crate::cluster::{Cluster, Outage, server_name};
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::time::{MILLISECOND, SECOND};
use crate::workload::Outgoing;

const EAST: usize = 0;
const WEST: usize = 3;
const EDGE: usize = 6;

fn stopped(servers: usize) -> Run {
    let mut run = Run::new(1, None);
    (0..servers).for_each(|_| run.cluster.add_server(false));
    run
}

fn running(servers: usize) -> Run {
    let mut run = stopped(servers);
    run.await_convergence().unwrap();
    run
}

impl Cluster {
    fn view(&self, server: usize) -> Arc<ClusterView> {
        self.servers[server].engine().unwrap().cluster()
    }

    fn meta_leader(&self, server: usize) -> Option<String> {
        let view = self.view(server);
        view.meta_leader.map(|node| view.servers[&node].name.clone())
    }

    fn holders(&self, name: &str) -> Vec<usize> {
        let holds = |engine: &engine::Engine| {
            let stream = engine.directory().account(ACCOUNT).and_then(|own| own.stream(name.as_bytes()));
            stream.is_some_and(|stream| stream.is_local())
        };
        self.servers.iter().filter(|own| own.engine().is_some_and(holds)).map(|own| own.index).collect()
    }
}

impl Run {
    fn start_range(&mut self, servers: Range<usize>) {
        servers.for_each(|server| self.start(server).unwrap());
        self.advance(6 * SECOND).unwrap();
    }

    /// Sends a request from a client of `server`, and waits for the answer.
    fn ask(&mut self, server: usize, account: &'static str, path: &str, body: impl ToString) -> Value {
        let operation = self.clients.administer(account, path, body);
        let Outgoing { account, message } = self.clients.outbox.pop().unwrap();
        self.cluster.world.lock().publish(server, account, message);
        for _ in 0..100 {
            self.advance(50 * MILLISECOND).unwrap();
            if let Some(answer) = self.clients.answers.remove(&operation) {
                return answer;
            }
        }
        panic!("no answer to {path}");
    }

    fn create(&mut self, server: usize, name: &str, replicas: u8, cluster: Option<&str>) -> Value {
        let placement = cluster.map(|cluster| json!({"cluster": cluster}));
        let config = json!({"name": name, "num_replicas": replicas, "placement": placement});
        self.ask(server, ACCOUNT, &format!("STREAM.CREATE.{name}"), config)
    }

    fn remove(&mut self, server: usize) {
        let answer = self.ask(EAST, SYSTEM_ACCOUNT, "SERVER.REMOVE", json!({"peer": server_name(server)}));
        assert_eq!(answer["success"], true, "{answer}");
        self.advance(3 * SECOND).unwrap();
    }
}

#[test]
fn no_meta_group_is_founded_while_a_gateway_or_the_hub_is_missing() {
    let mut run = stopped(9);
    run.injector().cut_site(EAST, Outage::Closed);
    run.injector().cut_site(WEST, Outage::Closed);
    run.start_range(0..9);
    for (server, text) in [(EAST, "gateway \"west\""), (WEST, "gateway \"east\""), (EDGE, "no_extend")] {
        let view = run.cluster.view(server);
        assert!(view.id == 0 && view.problems[0].contains(text), "{view:?}");
    }
    run.recover_and_audit().unwrap();
    let voters =
        |site: usize| (site..site + 3).filter(|server| run.cluster.view(*server).is_meta_voter).count();
    assert_eq!((BTreeSet::from([voters(EAST), voters(WEST)]), voters(EDGE)), ([2, 3].into(), 0));
}

#[test]
fn a_cluster_that_lacks_its_own_servers_does_not_let_another_one_found() {
    let mut run = stopped(6);
    run.start_range(0..5);
    assert!((0..5).all(|server| run.cluster.view(server).id == 0));
    run.start_range(5..6);
    assert!((0..6).all(|server| run.cluster.meta_leader(server).is_some()));
}

#[test]
fn of_two_clusters_with_streams_the_same_one_serves_while_its_servers_restart() {
    let mut run = stopped(6);
    for site in [EAST, WEST] {
        let mut apart = Run::new(site as u64, None);
        (0..3).for_each(|_| apart.cluster.add_server(false));
        apart.await_convergence().unwrap();
        apart.create(0, "S", 3, None);
        for (from, to) in apart.cluster.servers.iter_mut().zip(&mut run.cluster.servers[site..]) {
            from.kill();
            (to.disk, to.keys) = (from.disk.clone(), from.keys.clone());
        }
    }
    run.start_range(0..6);
    let (serving, fenced) = if run.cluster.view(EAST).is_fenced { (WEST, EAST) } else { (EAST, WEST) };
    run.cluster.servers[serving + 1].kill();
    run.advance(6 * SECOND).unwrap();
    assert_eq!((run.cluster.view(serving).is_fenced, run.cluster.view(fenced).is_fenced), (false, true));
}

#[test]
fn a_stream_is_placed_in_the_named_cluster_or_else_in_the_requesters() {
    let mut run = running(9);
    for (via, cluster, expected, first) in [
        (EAST, None, "east", EAST),
        (WEST, None, "west", WEST),
        (EDGE, None, "edge", EDGE),
        (EAST, Some("edge"), "edge", EDGE),
        (EDGE, Some("west"), "west", WEST),
    ] {
        let name = format!("S{via}{expected}");
        assert_eq!(run.create(via, &name, 3, cluster)["cluster"]["name"], expected);
        assert_eq!(run.cluster.holders(&name), [first, first + 1, first + 2]);
    }
    for (replicas, cluster) in [(5, None), (1, Some("north"))] {
        assert_eq!(run.create(EAST, "BAD", replicas, cluster)["error"]["err_code"], 10005);
    }
}

#[test]
fn replicas_are_replaced_within_their_cluster_until_it_has_no_server() {
    let mut run = running(6);
    run.create(WEST, "S", 3, None);
    run.remove(5);
    assert_eq!(run.cluster.holders("S"), [3, 4]);
    run.remove(4);
    assert_eq!(run.cluster.holders("S"), [3]);
    run.remove(3);
    assert_eq!(run.cluster.holders("S"), [0, 1, 2]);
}

#[test]
fn a_move_that_is_rescued_halfway_ends_in_one_cluster() {
    let mut run = running(6);
    run.create(EAST, "S", 3, None);
    run.cluster.servers[5].kill();
    run.advance(3 * SECOND).unwrap();
    let config = json!({"name": "S", "num_replicas": 3, "placement": {"cluster": "west"}});
    assert_eq!(run.ask(EAST, ACCOUNT, "STREAM.UPDATE.S", config)["cluster"]["desired"]["name"], "west");
    assert_eq!(run.ask(EAST, ACCOUNT, "STREAM.RESCUE.S", "")["success"], true);
    run.advance(5 * SECOND).unwrap();
    run.start_range(5..6);
    assert_eq!(run.cluster.holders("S"), [3, 4, 5]);
}

#[test]
fn a_server_that_is_just_joining_gets_no_replica_of_another_cluster() {
    let mut run = stopped(9);
    [0, 1, 3, 4].into_iter().for_each(|server| run.start(server).unwrap());
    run.advance(6 * SECOND).unwrap();
    // Slow disks keep the admissions uncommitted while the requests below are decided.
    run.cluster.world.lock().conditions.wal_delay = 300 * MILLISECOND;
    for (via, name) in [(EAST, "E"), (WEST, "W")] {
        let config = json!({"name": name, "num_replicas": 3});
        run.clients.administer(ACCOUNT, &format!("STREAM.CREATE.{name}"), config);
        let Outgoing { account, message } = run.clients.outbox.pop().unwrap();
        run.cluster.world.lock().publish(via, account, message);
    }
    run.start(EDGE).unwrap();
    run.advance(6 * SECOND).unwrap();
    assert_eq!((run.cluster.holders("E"), run.cluster.holders("W")), (vec![], vec![]));
}

#[test]
fn every_server_but_a_leafnode_can_be_made_the_meta_leader() {
    let mut run = running(9);
    let step_down = |run: &mut Run, placement: Value| {
        let answer = run.ask(EDGE, SYSTEM_ACCOUNT, "META.LEADER.STEPDOWN", json!({"placement": placement}));
        run.advance(SECOND).unwrap();
        answer
    };
    for name in (0..6).map(server_name) {
        step_down(&mut run, json!({"preferred": name}));
        assert_eq!(run.cluster.meta_leader(EDGE), Some(name));
    }
    step_down(&mut run, json!({"cluster": "east"}));
    assert!((0..3).any(|server| run.cluster.meta_leader(EDGE) == Some(server_name(server))));
    for placement in [json!({"cluster": "edge"}), json!({"preferred": server_name(EDGE)})] {
        assert_eq!(step_down(&mut run, placement)["error"]["err_code"], 10005);
    }
    run.await_convergence().unwrap();
}

#[test]
fn a_leafnode_that_is_cut_off_serves_its_streams_and_elects_no_meta_leader() {
    let mut run = running(9);
    run.create(EDGE, "S", 3, None);
    run.injector().cut_site(EDGE, Outage::Closed);
    run.advance(5 * SECOND).unwrap();
    assert_eq!(run.cluster.meta_leader(EDGE), None);
    assert_eq!(run.ask(EDGE, ACCOUNT, "STREAM.INFO.S", "")["cluster"]["name"], "edge");
    assert_eq!(run.create(EDGE, "T", 1, None)["error"]["err_code"], 10008);
    assert_eq!(run.create(EAST, "T", 3, None)["cluster"]["name"], "east");
}

#[test]
fn leaders_leave_a_server_whose_leafnode_remote_is_down() {
    let mut run = running(9);
    let first = run.create(EDGE, "S", 3, None)["cluster"]["leader"].clone();
    let leader = (EDGE..9).find(|server| first == server_name(*server)).unwrap();
    let linked = EDGE + (leader + 1) % 3;
    for (own, hub) in
        (EDGE..9).filter(|own| *own != linked).flat_map(|own| (0..EDGE).map(move |hub| (own, hub)))
    {
        run.cluster.world.lock().break_link(own, hub, Outage::Closed);
    }
    run.advance(3 * SECOND).unwrap();
    assert_eq!(run.ask(linked, ACCOUNT, "STREAM.INFO.S", "")["cluster"]["leader"], server_name(linked));
}
