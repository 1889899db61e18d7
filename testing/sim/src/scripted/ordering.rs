//! Ordering keys across a power loss.

use serde_json::json;
use store::disk::fault::Loss;

use super::testbed::{Testbed, Ticket};
use crate::cluster::DiskSpeed;
use crate::message::{ACCOUNT, Message};
use crate::time::{MILLISECOND, SECOND};

fn pull(bed: &mut Testbed) -> Ticket {
    bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.S.c", json!({"batch": 1, "expires": 5 * SECOND}))
}

/// Runs until the pull is answered.
fn receive(bed: &mut Testbed, ticket: Ticket) -> Message {
    bed.wait(ticket);
    bed.answers(ticket)[0].message.clone()
}

#[test]
fn an_unreplicated_stream_does_not_go_back_to_a_message_whose_successor_it_has_delivered() {
    let mut bed = Testbed::new(1);
    bed.create_stream("S", 1, json!({}));
    let config =
        json!({"durable_name": "c", "ack_policy": "explicit", "ack_wait": SECOND, "ordering_key": "subject"});
    bed.api(0, ACCOUNT, "CONSUMER.DURABLE.CREATE.S.c", json!({"stream_name": "S", "config": config}));
    for bytes in [1, 2] {
        let ticket = bed.publish(0, "S", bytes);
        bed.wait(ticket);
    }
    let ticket = pull(&mut bed);
    let first = receive(&mut bed, ticket);
    bed.world().hardware[0].disk = DiskSpeed::syncing_in(200 * MILLISECOND);
    let ticket = pull(&mut bed);
    bed.world().publish(0, ACCOUNT, Message::new(first.reply.unwrap(), "+ACK"));
    assert_eq!(receive(&mut bed, ticket).body.len(), 2);
    bed.kill(0);
    bed.cluster.servers[0].disk.crash(Loss::Everything);
    bed.world().hardware[0].disk = DiskSpeed::UNLIMITED;
    bed.start(0);
    bed.run_for(SECOND);
    let ticket = pull(&mut bed);
    assert_eq!(receive(&mut bed, ticket).body.len(), 2);
}
