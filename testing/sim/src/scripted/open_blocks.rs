//! Many streams with a few messages each: the memory of their open blocks, and what a start reads.

use std::sync::mpsc::channel;

use serde_json::json;
use store::stream::OpenPart;

use super::testbed::{KIB, Testbed};
use crate::message::ACCOUNT;
use crate::time::SECOND;

const STREAMS: usize = 16;
const MESSAGES: usize = 2000;

/// A server whose streams all fit into their first block.
fn filled(working_memory: usize) -> Testbed {
    let mut bed = Testbed::with(1, 1, move |_, settings| settings.working_memory = working_memory as u64);
    (0..STREAMS).for_each(|stream| _ = bed.create_stream(&format!("S{stream}"), 1, json!({})));
    for _ in 0..MESSAGES / 50 {
        let round = (0..STREAMS * 50).map(|message| bed.publish(0, &format!("S{}", message % STREAMS), 60));
        let last = round.last().unwrap();
        assert!(bed.wait(last)["seq"].is_u64());
    }
    bed.run_for(SECOND);
    bed
}

fn open_bytes(bed: &mut Testbed) -> [usize; 2] {
    let (sender, receiver) = channel();
    bed.engine(0).inspect(move |shard| {
        let total =
            |part| shard.streams().iter().map(|(_, stream)| stream.store().open_bytes(part) as usize).sum();
        sender.send(OpenPart::ALL.map(total)).unwrap();
    });
    bed.run_for(SECOND);
    receiver.try_recv().unwrap()
}

fn count_files(bed: &Testbed, extension: &str) -> usize {
    let files = bed.cluster.servers[0].disk.files();
    files.iter().filter(|file| file.extension().is_some_and(|own| own == extension)).count()
}

fn assert_complete(bed: &mut Testbed) {
    for stream in 0..STREAMS {
        assert_eq!(bed.api(0, ACCOUNT, &format!("STREAM.INFO.S{stream}"), "")["state"]["messages"], MESSAGES);
    }
}

#[test]
fn open_blocks_stay_within_their_share_of_the_working_memory() {
    let mut bed = filled(256 * KIB);
    let [buffers, indexes] = open_bytes(&mut bed);
    assert!(buffers <= 64 * KIB && indexes <= 128 * KIB, "{buffers} and {indexes} bytes");
    assert!((1..=4 * STREAMS).contains(&count_files(&bed, "idx")));
    bed.kill(0);
    bed.start(0);
    assert_complete(&mut bed);
}

#[test]
fn no_block_is_closed_early_until_a_shutdown_saves_the_indexes() {
    let mut bed = filled(64 * KIB * KIB);
    assert!(open_bytes(&mut bed)[OpenPart::Index as usize] > 128 * KIB);
    bed.create_stream("tiny", 1, json!({}));
    let ticket = bed.publish(0, "tiny", 60);
    bed.wait(ticket);
    assert_eq!(count_files(&bed, "idx"), 0);
    bed.stop(0);
    assert_eq!(count_files(&bed, "idx"), STREAMS);
    bed.start(0);
    assert_complete(&mut bed);
    assert_eq!(open_bytes(&mut bed), [0, 0]);
}
