//! Damage to the meta group's entries in the WAL of a clustered server.

use std::path::{Path, PathBuf};

use engine::Engine;
use serde_json::json;

use super::testbed::{KIB, Testbed};
use crate::time::SECOND;

/// The only segment of a server's WAL, and the offset at which it first has this text.
fn locate(bed: &Testbed, server: usize, text: &str) -> (PathBuf, usize) {
    let disk = &bed.cluster.servers[server].disk;
    let mut segments = disk.files();
    segments.retain(|file| file.extension().is_some_and(|own| own == "wal"));
    let [segment] = &segments[..] else { panic!("{segments:?}") };
    let offset = disk.read(segment).unwrap().windows(text.len()).position(|bytes| bytes == text.as_bytes());
    (segment.clone(), offset.unwrap_or_else(|| panic!("the WAL of n{server} lacks {text}")))
}

/// The engine of a server that may not serve clients yet.
fn running(bed: &Testbed, server: usize) -> &Engine {
    &bed.cluster.servers[server].process.as_ref().expect("a running server").engine
}

fn has_wal_fault(bed: &Testbed, server: usize) -> bool {
    running(bed, server).health().faults().iter().any(|report| report.stream.is_empty())
}

/// A start that found the same damage again would give up the server's new replica ids too.
#[test]
fn damage_costs_a_server_its_votes_only_once() {
    // A larger WAL would replace its segments anyway, to shrink while it is idle.
    let mut bed = Testbed::with(3, 1, |config, _| config.wal.segment_bytes = 256 * KIB as u64);
    bed.create_stream("S", 3, json!({"description": "<damaged>"}));
    bed.create_stream("LATER", 3, json!({}));
    bed.run_for(SECOND);
    bed.kill(2);
    let (segment, offset) = locate(&bed, 2, "<damaged>");
    assert!(bed.cluster.servers[2].disk.flip_bit(&segment, 8 * offset as u64));
    bed.cluster.servers[2].start().unwrap();
    assert!(has_wal_fault(&bed, 2));
    assert!(bed.run_until(20 * SECOND, |bed| !has_wal_fault(bed, 2)));
    bed.run_for(5 * SECOND);

    bed.kill(2);
    bed.kill(0);
    bed.cluster.servers[2].start().unwrap();
    assert!(!has_wal_fault(&bed, 2));
    bed.run_for(10 * SECOND);
    bed.create_stream("NEW", 1, json!({}));
    let ticket = bed.publish(1, "S", 1);
    assert_eq!(bed.wait(ticket)["seq"], 1);
}

/// The first server loses its catalogue files, and the WAL entries from the one that added its first peer.
#[test]
fn a_founder_that_forgets_its_peers_does_not_lead_alone() {
    let mut bed = Testbed::new(3);
    assert_eq!(bed.meta_leader(0), Some(0));
    let id = bed.engine(0).cluster().id;
    (0..3).for_each(|server| bed.kill(server));
    let (segment, offset) = locate(&bed, 0, r#""name":"n1""#);
    let disk = &bed.cluster.servers[0].disk;
    // The summary in the next page shows that these records had been synced.
    assert!(disk.alter(&segment, |bytes| bytes[offset..offset.next_multiple_of(4 * KIB)].fill(0)));
    assert!(["/store/catalogue", "/store/catalogue-copy"].iter().all(|file| disk.vanish(Path::new(file))));
    bed.cluster.servers[0].start().unwrap();
    bed.run_for(10 * SECOND);
    assert!(has_wal_fault(&bed, 0));
    let view = running(&bed, 0).cluster();
    assert!(view.servers.len() <= 1, "the catalogue knows no peer");
    assert_eq!(view.meta_leader, None);

    bed.cluster.servers[1..].iter_mut().for_each(|server| server.start().unwrap());
    bed.run_for(20 * SECOND);
    for view in (0..3).map(|server| bed.engine(server).cluster()) {
        assert_eq!((view.id, view.size, view.meta_leader.is_some()), (id, 3, true));
    }
}
