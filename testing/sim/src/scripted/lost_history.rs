//! A stream that exists only in the lost part of a forked history.

use std::path::Path;
use std::sync::Arc;

use serde_json::json;
use store::disk::Disk;

use super::testbed::Testbed;
use crate::message::ACCOUNT;
use crate::time::{MILLISECOND, SECOND};

fn fill(bed: &mut Testbed, stream: &str, count: usize) {
    bed.create_stream(stream, 3, json!({}));
    for _ in 0..count {
        let ticket = bed.publish(0, stream, 10);
        assert!(bed.wait(ticket)["seq"].is_u64());
    }
    bed.run_for(2 * SECOND);
}

/// Only server 1, which is down, has the stream `LOST`. The others have given its group number to `LATER`.
fn forked() -> Testbed {
    let mut bed = Testbed::new(3);
    fill(&mut bed, "S", 1);
    [2, 0].into_iter().for_each(|server| bed.kill(server));
    let copy = bed.cluster.servers[0].disk.fork(1);
    bed.start(0);
    bed.run_for(3 * SECOND);
    fill(&mut bed, "LOST", 30);
    [1, 0].into_iter().for_each(|server| bed.kill(server));
    bed.cluster.servers[0].disk = copy;
    [0, 2].into_iter().for_each(|server| bed.start(server));
    bed.run_for(3 * SECOND);
    fill(&mut bed, "LATER", 3);
    bed
}

fn messages(bed: &mut Testbed, stream: &str) -> Vec<usize> {
    bed.replicas(stream).into_values().map(|image| image.contents.unwrap().messages.len()).collect()
}

/// The stores that server 1 has set aside.
fn stores(bed: &Testbed) -> Vec<std::path::PathBuf> {
    let dir = Path::new("/store/set-aside");
    let names = bed.cluster.servers[1].disk.list(dir).unwrap_or_default();
    names.iter().map(|name| dir.join(name).join("jetstream")).collect()
}

/// A standalone server must find all messages in the first store that was set aside.
fn assert_readable(bed: &Testbed) {
    let dir = stores(bed).first().cloned().expect("a store that was set aside");
    let mut standalone = Testbed::new(1);
    standalone.kill(0);
    let server = &mut standalone.cluster.servers[0];
    server.disk = bed.cluster.servers[1].disk.fork(2);
    server.configure = Some(Arc::new(move |config, _| config.dir.clone_from(&dir)));
    standalone.start(0);
    let info = standalone.api(0, ACCOUNT, "STREAM.INFO.LOST", "");
    assert_eq!(
        (&info["state"]["messages"], &info["config"]["num_replicas"]),
        (&json!(30), &json!(1)),
        "{info}"
    );
    assert_eq!(messages(&mut standalone, "LOST"), [30]);
}

#[test]
fn it_is_set_aside_if_its_group_number_was_reused() {
    for is_deleted in [false, true] {
        let mut bed = forked();
        if is_deleted {
            assert_eq!(bed.api(0, ACCOUNT, "STREAM.DELETE.LATER", "")["success"], true);
        }
        bed.start(1);
        bed.run_for(15 * SECOND);
        assert_eq!(bed.engine(1).cluster().meta.problem, None);
        assert_eq!(messages(&mut bed, "LATER"), if is_deleted { &[][..] } else { &[3; 3] });
        assert_eq!((messages(&mut bed, "LOST").len(), stores(&bed).len()), (0, 1));
        assert_readable(&bed);
    }
}

#[test]
fn a_crash_while_it_is_set_aside_neither_loses_it_nor_mixes_it_with_its_successor() {
    for delay in [0, 5 * MILLISECOND, 500 * MILLISECOND, 1100 * MILLISECOND] {
        let mut bed = forked();
        bed.start(1);
        assert!(bed.run_until(15 * SECOND, |bed| !stores(bed).is_empty()));
        bed.run_for(delay);
        bed.kill(1);
        bed.start(1);
        bed.run_for(15 * SECOND);
        assert_eq!(messages(&mut bed, "LATER"), [3; 3]);
        assert_readable(&bed);
    }
}

#[test]
fn a_restart_sets_nothing_aside_for_a_stream_that_has_moved_away_in_a_later_epoch() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 1, json!({"placement": {"tags": ["n1"]}}));
    bed.wipe(1);
    bed.start(1);
    bed.rescue_stream("S");
    bed.run_for(10 * SECOND);
    let mut config = bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["config"].take();
    config["placement"] = json!({"tags": ["n2"]});
    assert!(bed.api(0, ACCOUNT, "STREAM.UPDATE.S", config)["error"].is_null());
    bed.run_for(5 * SECOND);
    assert!(bed.replicas("S").into_keys().eq([2]));
    bed.kill(1);
    bed.start(1);
    bed.run_for(5 * SECOND);
    assert_eq!(stores(&bed).len(), 0);
}
