//! Two of a stream's three servers return with empty stores. It continues without a person only if waiting is of no use.

use serde_json::{Value, json};

use super::testbed::Testbed;
use crate::cluster::Outage;
use crate::message::ACCOUNT;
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
