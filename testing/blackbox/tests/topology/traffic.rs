//! An account's counters for each kind of link.

use serde_json::Value;

use super::{accounts, await_interest, chain, login};
use crate::target;

#[tokio::test]
async fn bytes_are_counted_by_the_kind_of_their_link() {
    let network = chain([&target(); 4], &accounts("", "")).await;
    let mut receiver = login(&network["to"][0], "a").await;
    receiver.subscribe("foo", "1").await;
    // The probes are empty.
    await_interest(&network["from"][0], "a", &mut receiver).await;
    login(&network["from"][0], "a").await.publish("foo", "hello").await;
    assert_eq!(receiver.message().await.payload, "hello");
    for (site, came_from, went_to) in [("east", "leafs", "gateways"), ("west", "gateways", "leafs")] {
        let is_counted = |document: &Value| {
            let mut all = document["account_statz"].as_array().unwrap().iter();
            all.find(|one| one["acc"] == "A").is_some_and(|one| {
                let bytes = |direction: &str, kind: &str| one[direction][kind]["bytes"].as_u64().unwrap_or(0);
                [
                    bytes("received", came_from),
                    bytes("sent", went_to),
                    bytes("received", went_to),
                    bytes("sent", came_from),
                ] == [5, 5, 0, 0]
            })
        };
        network[site][0].await_json("/accstatz?unused=1", "the message is counted", is_counted).await;
    }
}
