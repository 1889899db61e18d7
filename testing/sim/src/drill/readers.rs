//! A mirror or source reads a work queue or an interest stream, and one side loses its state. Each later message is copied,
//! or stays in the origin while the reader shows an error.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};
use store::disk::fault::FaultDisk;

use super::probes::placed_on;
use crate::message::{ACCOUNT, Message, text};
use crate::plant::Plant;
use crate::random::Random;
use crate::rule::{Checked, ensure};
use crate::testbed::Testbed;
use crate::time::SECOND;

/// Longer than the longest pause between two requests of a reader.
const RETRY_TIME: u64 = 70 * SECOND;
/// The streams by their server.
const STREAMS: [&str; 2] = ["ORIGIN", "READER"];
/// The server of the client, which loses no data.
const VIA: usize = 2;

/// Publishes up to twenty messages, and returns the acknowledged ones.
fn publish(bed: &mut Testbed, random: &mut Random, label: &str) -> BTreeSet<String> {
    let bodies = (0..=random.below(20)).map(|number| format!("{label}{number}"));
    let acked = BTreeSet::from_iter(bodies.filter(|body| {
        let ticket = bed.send(VIA, ACCOUNT, Message::new("ORIGIN.data", body));
        bed.wait(ticket);
        bed.acked(ticket).is_some()
    }));
    bed.run_for(2 * SECOND);
    acked
}

fn bodies(bed: &mut Testbed, stream: &str) -> BTreeSet<String> {
    let contents = bed.replicas(stream).into_values().filter_map(|image| image.contents);
    contents.flat_map(|own| own.messages.into_values()).map(|message| text(&message.payload)).collect()
}

fn configs(random: &mut Random) -> [Value; 2] {
    let [mut origin, mut reader] = [0, 1].map(placed_on);
    origin["retention"] = random.choose(["workqueue", "interest"]).into();
    origin["storage"] = random.choose(["file", "file", "memory"]).into();
    if random.one_in(2) {
        (reader["mirror"], reader["subjects"]) = (json!({"name": "ORIGIN"}), json!([]));
    } else {
        reader["sources"] = json!([{"name": "ORIGIN"}]);
    }
    [origin, reader]
}

/// The stream keeps its history, like that of a standalone server on a leafnode whose disk returns to an earlier image.
fn roll_back_without_witnesses(bed: &mut Testbed, server: usize, image: FaultDisk) {
    (0..3).for_each(|server| bed.kill(server));
    bed.cluster.servers[server].disk = image;
    for server in 0..3 {
        bed.cluster.servers[server].disk.vanish(Path::new("/store/witnesses"));
        bed.start(server);
    }
    bed.run_for(5 * SECOND);
}

pub(super) fn unread_messages(random: &mut Random, plant: Option<Plant>) -> Checked {
    let (mut bed, configs) = (Testbed::seeded(3, random).planted(plant), configs(random));
    (0..2).for_each(|side| drop(bed.create_stream(STREAMS[side], 1, configs[side].clone())));
    bed.run_for(2 * SECOND);
    publish(&mut bed, random, "first");
    let side = random.choose([0, 0, 1]);
    let (stream, image) = (STREAMS[side], bed.cluster.servers[side].disk.fork(random.next_u64()));
    publish(&mut bed, random, "second");
    let fault = random.choose(["recreated", "emptied", "rolled back", "rolled back unnoticed"]);
    if fault == "recreated" {
        bed.api(VIA, ACCOUNT, &format!("STREAM.DELETE.{stream}"), "");
        bed.create_stream(stream, 1, configs[side].clone());
    } else if fault == "rolled back unnoticed" {
        roll_back_without_witnesses(&mut bed, side, image);
    } else {
        bed.wipe(side);
        if fault == "rolled back" {
            bed.cluster.servers[side].disk = image;
        }
        bed.run_for(random.below(5 * SECOND));
        bed.start(side);
        if configs[side]["storage"] != "memory" {
            bed.rescue_stream(stream);
        }
    }
    // Until the reader has found a new interest stream, no consumer wants its messages.
    let must_wait = fault == "recreated" && configs[0]["retention"] == "interest";
    bed.run_for(if must_wait { RETRY_TIME } else { random.choose([1, 5, 30]) * SECOND });
    let acked = publish(&mut bed, random, "third");
    bed.run_for(RETRY_TIME);

    let scene = format!("{stream} is {fault} ({}, {})", configs[0], configs[1]);
    let [kept, copied] = STREAMS.map(|stream| bodies(&mut bed, stream));
    let dropped = &(&acked - &copied) - &kept;
    ensure!(dropped.is_empty(), DroppedUnread, "{scene}, and no stream has {dropped:?}");
    let info = bed.api(VIA, ACCOUNT, "STREAM.INFO.READER", "");
    let has_error = info["mirror"]["error"].is_object();
    ensure!(acked.is_subset(&copied) || has_error, Copy, "{scene}, and the reader is behind: {info}");
    Ok(())
}
