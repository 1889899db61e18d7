//! Where the messages of a queue group go.

use testkit::{Client, Network, Site};

use super::{HUB, accounts, await_interest, login};
use crate::cluster::pairs;

/// Publishes messages to `work`, and returns how many each member got.
async fn shares(publisher: &mut Client, members: &mut [Client], count: usize) -> Vec<usize> {
    publisher.send("PUB work 0\r\n\r\n".repeat(count)).await;
    publisher.publish("end", "").await;
    let mut shares = Vec::new();
    for member in members {
        let mut share = 0;
        while member.message().await.subject == "work" {
            share += 1;
        }
        shares.push(share);
    }
    shares
}

#[tokio::test]
async fn a_group_is_served_in_the_cluster_then_on_leafnodes_by_weight_then_over_a_gateway() {
    for [near, far] in pairs() {
        let top = accounts("", "");
        let network = Network::start(vec![
            Site::new("hub", [&near, &far]).top(&top).hub(HUB).gateway(""),
            Site::new("west", [&far]).top(&top).gateway(""),
            Site::new("one", [&far]).top(&top).leaf_of("hub", "a:a@", "account: A"),
            Site::new("three", [&near]).top(&top).leaf_of("hub", "a:a@", "account: A"),
        ])
        .await;
        let (first, mut members) = (&network["hub"][0], Vec::new());
        for (site, index, weight) in [("hub", 1, 1), ("one", 0, 1), ("three", 0, 3), ("west", 0, 1)] {
            let mut member = login(&network[site][index], "a").await;
            for sid in 0..weight {
                member.queue_subscribe("work", "q", &sid.to_string()).await;
            }
            member.subscribe("end", "end").await;
            await_interest(first, "a", &mut member).await;
            members.push(member);
        }
        let mut publisher = login(first, "a").await;
        let leave = async |member: &mut Client| {
            member.send("UNSUB 0\r\nUNSUB 1\r\nUNSUB 2\r\n").await;
            await_interest(first, "a", member).await;
        };
        assert_eq!(shares(&mut publisher, &mut members, 100).await, [100, 0, 0, 0]);
        leave(&mut members[0]).await;
        let found = shares(&mut publisher, &mut members, 2000).await;
        assert_eq!((found[0], found[1] + found[2], found[3]), (0, 2000, 0));
        // nats-server ignores the weights of the leafnodes behind a route.
        let fair = if near.is_myelin() && far.is_myelin() { 380..620 } else { 200..1800 };
        assert!(fair.contains(&found[1]), "{found:?}");
        leave(&mut members[1]).await;
        leave(&mut members[2]).await;
        assert_eq!(shares(&mut publisher, &mut members, 100).await, [0, 0, 0, 100]);
    }
}
