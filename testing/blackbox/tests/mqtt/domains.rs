//! Sessions of a server whose JetStream domain changes.

use testkit::Server;

use super::client::{Connect, QOS_1};
use super::{await_state, config, myelin};

async fn restart_in(server: &mut Server, domain: &str) {
    server.stop().await;
    server.write_config(&config("", "").replace("store_dir", &format!("domain: '{domain}', store_dir")));
    server.restart().await;
}

#[tokio::test]
async fn a_session_keeps_its_messages_through_every_change() {
    for domains in [["", "hub", "other", ""], ["hub", "other", "", "hub"]] {
        let mut server = myelin("", "").await;
        restart_in(&mut server, domains[0]).await;
        for id in ["regular", "rare"] {
            let mut client = Connect::persistent(id).to(&server).await;
            client.subscribe(id, 1).await;
            client.disconnect().await;
        }
        Connect::clean("").to(&server).await.publish(QOS_1, "rare", "old").await;
        for (step, domain) in domains.into_iter().enumerate().skip(1) {
            Connect::clean("").to(&server).await.publish(QOS_1, "regular", domain).await;
            restart_in(&mut server, domain).await;
            let due = [("regular", domain)].into_iter().chain((step == 2).then_some(("rare", "old")));
            for (id, payload) in due {
                let mut client = Connect::persistent(id).to(&server).await;
                assert!(client.session_present, "{id} in {domain:?} of {domains:?}");
                client.consume(QOS_1, id, payload).await;
                client.disconnect().await;
            }
            await_state(&server, "$MQTT_msgs", "messages", u64::from(step < 2)).await;
        }
    }
}

#[tokio::test]
async fn a_clean_start_ends_the_session_of_an_earlier_domain() {
    let mut server = myelin("", "").await;
    let mut client = Connect::persistent("c").to(&server).await;
    client.subscribe("a", 1).await;
    client.disconnect().await;
    restart_in(&mut server, "hub").await;
    Connect::clean("c").to(&server).await.disconnect().await;
    await_state(&server, "$MQTT_msgs", "consumer_count", 0).await;
    assert!(!Connect::persistent("c").to(&server).await.session_present);
}
