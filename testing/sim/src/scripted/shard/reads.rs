//! Pipelined reads with large answers delay no other stream.

use serde_json::json;

use crate::message::ACCOUNT;
use crate::scripted::testbed::{KIB, Testbed};
use crate::time::{MILLISECOND, SECOND};

const READS: usize = 200;

#[test]
fn a_burst_of_gets_is_answered_in_steps() {
    for (servers, path) in [(1, "STREAM.MSG.GET.LARGE"), (3, "STREAM.MSG.GET.LARGE"), (3, "DIRECT.GET.LARGE")]
    {
        let mut bed = Testbed::new(servers);
        bed.create_stream("LARGE", servers, json!({"allow_direct": true}));
        bed.create_stream("OTHER", servers, json!({"storage": "memory"}));
        for stream in ["LARGE", "OTHER"].into_iter().filter(|_| servers > 1) {
            bed.move_leader(stream, 0);
        }
        let stored = bed.publish(0, "LARGE", 256 * KIB);
        assert_eq!(bed.wait(stored)["seq"], 1);
        bed.run_for(SECOND);
        // Sending all answers takes over a second.
        bed.world().hardware[0].cpu.kibibyte = 25 * MILLISECOND / 1000;
        let reads = Vec::from_iter((0..READS).map(|_| bed.send_api(0, ACCOUNT, path, json!({"seq": 1}))));
        let mut longest = 0;
        while bed.answers(reads[READS - 1]).is_empty() {
            let ticket = bed.publish(0, "OTHER", 10);
            bed.wait(ticket);
            longest = longest.max(bed.acked(ticket).unwrap());
        }
        assert!(bed.answers(reads[READS - 1])[0].latency > SECOND, "{path}");
        assert!(longest < 300 * MILLISECOND, "{path} on {servers} servers: {longest} ns");
        assert!(reads.iter().all(|read| bed.answers(*read)[0].message.body.len() >= 256 * KIB), "{path}");
    }
}
