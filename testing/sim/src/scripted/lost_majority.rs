//! Two of a stream's three servers return with empty stores. It continues without a person only if they cannot return.

use serde_json::{Value, json};

use super::testbed::Testbed;
use crate::cluster::{Outage, server_name};
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::time::SECOND;

/// A cluster with the R3 stream `S`, which has one message.
struct Scene {
    bed: Testbed,
    survivor: usize,
    lost: [usize; 2],
}

#[derive(Clone, Copy, PartialEq)]
enum Medium {
    Volumes,
    Ephemeral,
    /// The stream is in memory, and the servers do not say what their stores are on.
    Memory,
}

/// With three servers the meta group loses its majority too, and with five it does not.
fn scenes(medium: Medium) -> impl Iterator<Item = Scene> {
    [3, 5].into_iter().map(move |servers| {
        let mut bed = Testbed::with(servers, 1, move |_, own| own.is_ephemeral = medium == Medium::Ephemeral);
        bed.create_stream(
            "S",
            3,
            json!({"storage": if medium == Medium::Memory { "memory" } else { "file" }}),
        );
        let [survivor, first, second] = Vec::from_iter(bed.replicas("S").into_keys())[..] else { panic!() };
        bed.move_leader("S", first);
        let mut scene = Scene { bed, survivor, lost: [first, second] };
        assert_eq!(scene.publish(first), 1);
        scene.bed.run_for(3 * SECOND);
        scene
    })
}

impl Scene {
    fn publish(&mut self, via: usize) -> Value {
        let ticket = self.bed.publish(via, "S", 1);
        self.bed.wait(ticket)["seq"].take()
    }

    fn cut_off_survivor(&mut self, outage: Outage) {
        for other in (0..self.bed.cluster.servers.len()).filter(|other| *other != self.survivor) {
            self.bed.world().break_link(self.survivor, other, outage);
            self.bed.world().break_link(other, self.survivor, outage);
        }
    }

    /// The two servers return with empty stores after so many seconds.
    fn replace_after(&mut self, seconds: u64) {
        self.lost.into_iter().for_each(|server| drop(self.bed.wipe(server)));
        self.bed.run_for(seconds * SECOND);
        self.bed.world().repair_links();
        self.lost.into_iter().for_each(|server| self.bed.start(server));
    }

    #[track_caller]
    fn assert_continues(&mut self) {
        self.bed.run_for(30 * SECOND);
        assert_eq!(self.publish(self.survivor), 2);
        self.bed.run_for(SECOND);
        let copies = self.bed.replicas("S").into_values().map(|image| image.messages);
        assert_eq!(Vec::from_iter(copies), [2; 3]);
        assert_eq!(self.bed.api(0, ACCOUNT, "STREAM.CREATE.T", json!({"name": "T"}))["error"], Value::Null);
    }

    #[track_caller]
    fn assert_waits(&mut self) {
        self.bed.run_for(60 * SECOND);
        assert_eq!(self.bed.leader("S"), None);
        let servers = 0..self.bed.cluster.servers.len();
        let mut problems = servers.flat_map(|server| self.bed.engine(server).cluster().problems.clone());
        assert!(problems.any(|problem| problem.contains("RESCUE")));
    }
}

#[test]
fn a_survivor_on_a_volume_waits_however_the_others_went() {
    for is_clean in [false, true] {
        for mut scene in scenes(Medium::Volumes) {
            scene.lost.into_iter().filter(|_| is_clean).for_each(|server| scene.bed.stop(server));
            scene.replace_after(0);
            scene.assert_waits();
        }
    }
}

/// To the survivor, this looks the same as two servers that take 10 seconds to be replaced.
#[test]
fn a_survivor_that_was_cut_off_while_the_others_restarted_waits() {
    let mut scene = scenes(Medium::Volumes).next().unwrap();
    scene.lost.into_iter().for_each(|server| scene.bed.stop(server));
    scene.bed.run_for(SECOND / 2);
    scene.cut_off_survivor(Outage::Closed);
    scene.lost.into_iter().for_each(|server| scene.bed.start(server));
    scene.bed.run_for(10 * SECOND);
    assert_eq!(scene.publish(scene.lost[0]), 2);
    scene.replace_after(0);
    scene.assert_waits();
}

#[test]
fn a_survivor_continues_if_the_stores_are_ephemeral_or_hold_no_stream() {
    for medium in [Medium::Ephemeral, Medium::Memory] {
        for mut scene in scenes(medium) {
            scene.replace_after(20);
            scene.assert_continues();
        }
    }
}

#[test]
fn a_survivor_that_has_restarted_continues_only_if_the_stores_are_ephemeral() {
    for medium in [Medium::Ephemeral, Medium::Memory] {
        let mut scene = scenes(medium).next().unwrap();
        scene.bed.kill(scene.survivor);
        scene.replace_after(0);
        scene.bed.start(scene.survivor);
        if medium == Medium::Ephemeral { scene.assert_continues() } else { scene.assert_waits() }
    }
}

#[test]
fn one_file_stream_makes_the_catalogue_wait() {
    let mut scene = scenes(Medium::Memory).next().unwrap();
    scene.bed.create_stream("F", 1, json!({}));
    scene.bed.run_for(SECOND);
    scene.replace_after(0);
    scene.assert_waits();
}

#[test]
fn a_pinned_cluster_of_memory_streams_waits() {
    let mut scene = scenes(Medium::Memory).next().unwrap();
    let id = scene.bed.engine(0).cluster().id;
    let pin = move |_: &mut engine::Config, settings: &mut engine::Settings| settings.cluster_id = Some(id);
    for server in scene.lost {
        scene.bed.cluster.servers[server].configure = Some(std::sync::Arc::new(pin));
    }
    scene.replace_after(0);
    scene.assert_waits();
}

#[test]
fn every_server_of_a_waiting_stream_names_the_remedy() {
    let mut scene = scenes(Medium::Volumes).last().unwrap();
    scene.replace_after(0);
    scene.assert_waits();
    let names_remedy = |scene: &Scene, server| {
        let view = scene.bed.engine(server).cluster();
        view.problems.iter().chain(&view.warnings).any(|text| text.contains("STREAM.RESCUE.S"))
    };
    assert!(scene.lost.into_iter().chain([scene.survivor]).all(|server| names_remedy(&scene, server)));
    scene.bed.api(scene.survivor, ACCOUNT, "STREAM.RESCUE.S", "");
    scene.assert_continues();
    assert!((0..5).all(|server| !names_remedy(&scene, server)));
}

#[test]
fn the_stores_can_still_return_after_a_survivor_has_continued() {
    for mut scene in scenes(Medium::Ephemeral) {
        let volumes = scene.lost.map(|server| (server, scene.bed.wipe(server)));
        scene.lost.into_iter().for_each(|server| scene.bed.start(server));
        scene.bed.run_for(30 * SECOND);
        for (server, volume) in volumes {
            scene.bed.kill(server);
            scene.bed.cluster.servers[server].disk = volume;
            scene.bed.start(server);
            scene.bed.run_for(15 * SECOND);
        }
        scene.assert_continues();
    }
}

/// The survivor continues with two empty stores and stores a second message. Then both volumes return together.
fn return_volumes_together(scene: &mut Scene, needs_rescue: bool) {
    let volumes = scene.lost.map(|server| (server, scene.bed.wipe(server)));
    scene.lost.into_iter().for_each(|server| scene.bed.start(server));
    if needs_rescue {
        scene.bed.run_for(10 * SECOND);
        scene.bed.api(scene.survivor, SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}));
    }
    scene.assert_continues();
    scene.bed.run_for(3 * SECOND);
    for (server, volume) in volumes {
        scene.bed.kill(server);
        scene.bed.cluster.servers[server].disk = volume;
    }
    scene.lost.into_iter().for_each(|server| scene.bed.start(server));
}

/// The sequences that publishes through a returned server get in the next 30 seconds.
fn acknowledged_after_return(scene: &mut Scene) -> Vec<u64> {
    let tickets = [(); 150].map(|()| {
        scene.bed.run_for(SECOND / 5);
        scene.bed.publish(scene.lost[0], "S", 1)
    });
    scene.bed.run_for(SECOND);
    let answers = tickets.iter().filter(|ticket| scene.bed.acked(**ticket).is_some());
    answers.filter_map(|ticket| scene.bed.answers(*ticket)[0].json()["seq"].as_u64()).collect()
}

#[test]
fn stores_that_return_together_acknowledge_nothing_in_their_old_epoch_and_rejoin() {
    for mut scene in scenes(Medium::Ephemeral) {
        return_volumes_together(&mut scene, false);
        let sequences = acknowledged_after_return(&mut scene);
        assert_eq!(sequences.first(), Some(&3));
        let copies = scene.bed.replicas("S").into_values().map(|image| image.messages);
        assert_eq!(Vec::from_iter(copies), [2 + sequences.len() as u64; 3]);
    }
}

/// Only the stream has a new epoch, and the meta group has no leader that could take the stores back.
#[test]
fn replaced_stores_acknowledge_nothing_beside_a_server_that_knows_of_it() {
    let mut scene = scenes(Medium::Ephemeral).last().unwrap();
    let volumes = scene.lost.map(|server| (server, scene.bed.wipe(server)));
    scene.lost.into_iter().for_each(|server| scene.bed.start(server));
    scene.assert_continues();
    (0..5).filter(|server| *server != scene.survivor).for_each(|server| scene.bed.kill(server));
    scene.bed.run_for(5 * SECOND);
    for (server, volume) in volumes {
        scene.bed.cluster.servers[server].disk = volume;
        scene.bed.start(server);
    }
    assert_eq!(acknowledged_after_return(&mut scene), [0_u64; 0]);
    let problems = scene.bed.engine(scene.lost[0]).cluster().problems.join("\n");
    assert!(problems.contains("has replaced the store of this server"), "{problems}");
}

#[test]
fn messages_wait_after_a_pause_only_where_the_server_may_have_been_replaced_and_none_is_lost() {
    for medium in [Medium::Volumes, Medium::Ephemeral, Medium::Memory] {
        let mut scene = scenes(medium).next().unwrap();
        let (leader, until) = (scene.lost[0], scene.bed.now() + 5 * SECOND);
        let processes = scene.bed.cluster.servers.iter_mut().filter_map(|server| server.process.as_mut());
        processes.for_each(|own| own.paused_until = until);
        scene.bed.run_for(5 * SECOND + SECOND / 100);
        let ticket = scene.bed.publish(leader, "S", 1);
        scene.bed.run_for(SECOND / 20);
        assert_eq!(scene.bed.acked(ticket).is_some(), medium == Medium::Volumes);
        scene.bed.run_for(SECOND);
        assert_eq!(scene.bed.wait(ticket)["seq"], 2);
    }
}

#[test]
fn volumes_that_return_together_after_a_rescue_wait_for_another() {
    let mut scene = scenes(Medium::Volumes).next().unwrap();
    return_volumes_together(&mut scene, true);
    assert_eq!(acknowledged_after_return(&mut scene), [0_u64; 0]);
    let problems = |server| scene.bed.engine(server).cluster().problems.join("\n");
    assert!(problems(scene.lost[0]).contains(&format!("of server {:?}", server_name(scene.survivor))));
    assert!(problems(scene.survivor).contains("META.RESCUE"));
    let rescued = scene.bed.api(scene.survivor, SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}));
    assert_eq!(rescued["error"], Value::Null);
    assert_eq!(acknowledged_after_return(&mut scene).first(), Some(&3));
}

#[test]
fn a_restart_frees_the_stores_from_a_later_epoch_that_is_gone() {
    let mut scene = scenes(Medium::Volumes).next().unwrap();
    return_volumes_together(&mut scene, true);
    scene.bed.run_for(5 * SECOND);
    scene.bed.kill(scene.survivor);
    assert_eq!(acknowledged_after_return(&mut scene), [0_u64; 0]);
    for server in scene.lost {
        scene.bed.stop(server);
        scene.bed.start(server);
    }
    assert_eq!(acknowledged_after_return(&mut scene).first(), Some(&2));
}
