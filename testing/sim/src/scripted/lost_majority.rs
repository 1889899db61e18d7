//! Two of a stream's three servers return with empty stores. It continues without a person only if waiting is of no use.

use serde_json::{Value, json};

use super::testbed::Testbed;
use crate::cluster::{Outage, server_name};
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::time::SECOND;

/// A cluster with the R3 file stream `S`, which has one message.
struct Scene {
    bed: Testbed,
    survivor: usize,
    lost: [usize; 2],
}

/// With three servers the meta group loses its majority too, and with five it does not.
fn scenes(configure: impl Fn(&mut engine::Settings) + Copy + 'static) -> impl Iterator<Item = Scene> {
    [3, 5].into_iter().map(move |servers| {
        let mut bed = Testbed::with(servers, 1, move |_, settings| configure(settings));
        bed.create_stream("S", 3, json!({}));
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
fn a_survivor_continues_if_the_others_are_replaced_soon_after_a_kill() {
    for mut scene in scenes(|_| {}) {
        scene.replace_after(5);
        scene.assert_continues();
    }
}

#[test]
fn a_survivor_continues_minutes_after_the_others_have_announced_their_shutdown() {
    for mut scene in scenes(|_| {}) {
        scene.lost.into_iter().for_each(|server| scene.bed.stop(server));
        scene.replace_after(120);
        scene.assert_continues();
    }
}

#[test]
fn a_survivor_that_was_cut_off_waits() {
    for (outage, seconds) in [(Outage::Silent, 3), (Outage::Closed, 12)] {
        for mut scene in scenes(|_| {}) {
            scene.cut_off_survivor(outage);
            scene.bed.run_for(seconds * SECOND);
            assert!(scene.bed.run_until(5 * SECOND, |bed| bed.leader("S").is_some()));
            assert_eq!(scene.publish(scene.lost[0]), 2);
            scene.replace_after(0);
            scene.assert_waits();
        }
    }
}

#[test]
fn a_survivor_that_was_paused_waits() {
    for mut scene in scenes(|_| {}) {
        let until = scene.bed.now() + 8 * SECOND;
        scene.bed.cluster.servers[scene.survivor].process.iter_mut().for_each(|own| own.paused_until = until);
        scene.bed.run_for(4 * SECOND);
        scene.replace_after(0);
        scene.assert_waits();
    }
}

#[test]
fn a_survivor_that_was_paused_after_the_others_announced_their_shutdown_waits() {
    let mut scene = scenes(|_| {}).next().unwrap();
    scene.lost.into_iter().for_each(|server| scene.bed.stop(server));
    scene.bed.run_for(SECOND / 2);
    // A paused server accepts no route.
    scene.cut_off_survivor(Outage::Closed);
    let until = scene.bed.now() + 20 * SECOND;
    scene.bed.cluster.servers[scene.survivor].process.iter_mut().for_each(|own| own.paused_until = until);
    scene.lost.into_iter().for_each(|server| scene.bed.start(server));
    scene.bed.run_for(10 * SECOND);
    assert_eq!(scene.publish(scene.lost[0]), 2);
    scene.replace_after(10);
    scene.assert_waits();
}

#[test]
fn a_survivor_that_has_restarted_waits_unless_the_stores_are_ephemeral() {
    for is_ephemeral in [false, true] {
        for mut scene in scenes(move |settings| settings.is_ephemeral = is_ephemeral) {
            scene.bed.kill(scene.survivor);
            scene.replace_after(0);
            scene.bed.start(scene.survivor);
            if is_ephemeral { scene.assert_continues() } else { scene.assert_waits() }
        }
    }
}

#[test]
fn a_pinned_cluster_waits_although_the_loss_was_witnessed() {
    for mut scene in scenes(|_| {}) {
        let id = scene.bed.engine(0).cluster().id;
        for server in 0..scene.bed.cluster.servers.len() {
            scene.bed.stop(server);
            let pin =
                move |_: &mut engine::Config, settings: &mut engine::Settings| settings.cluster_id = Some(id);
            scene.bed.cluster.servers[server].configure = Some(std::sync::Arc::new(pin));
            scene.bed.start(server);
            scene.bed.run_for(5 * SECOND);
        }
        scene.replace_after(0);
        scene.assert_waits();
    }
}

#[test]
fn the_stores_can_still_return_after_a_survivor_has_continued() {
    for mut scene in scenes(|_| {}) {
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
fn return_volumes_together(scene: &mut Scene, survivor_restarts: bool) {
    let volumes = scene.lost.map(|server| (server, scene.bed.wipe(server)));
    scene.lost.into_iter().for_each(|server| scene.bed.start(server));
    scene.assert_continues();
    scene.bed.run_for(3 * SECOND);
    for (server, volume) in volumes {
        scene.bed.kill(server);
        scene.bed.cluster.servers[server].disk = volume;
    }
    if survivor_restarts {
        scene.bed.kill(scene.survivor);
        scene.bed.start(scene.survivor);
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
    let mut scene = scenes(|_| {}).next().unwrap();
    return_volumes_together(&mut scene, false);
    let sequences = acknowledged_after_return(&mut scene);
    assert_eq!(sequences.first(), Some(&3));
    let copies = scene.bed.replicas("S").into_values().map(|image| image.messages);
    assert_eq!(Vec::from_iter(copies), [2 + sequences.len() as u64; 3]);
}

#[test]
fn stores_that_return_together_wait_for_a_rescue_if_the_survivor_is_no_witness() {
    let mut scene = scenes(|_| {}).next().unwrap();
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
    let mut scene = scenes(|_| {}).next().unwrap();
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
