//! WebSocket URLs in a cluster.

use serde_json::{Value, json};
use testkit::{Client, Cluster, Member, Signal, Target};

use super::{block, client};
use crate::{reference, target};

fn member(target: &Target, advertise: &str) -> Member {
    let slow = "lame_duck_grace_period: \"29s\"\nlame_duck_duration: \"30s\"";
    // A reserved port, so that no other test can listen on it once a lame duck has closed it.
    let listener = block(&format!("advertise: \"{advertise}\"")).replace(":-1", ":%MQTT_PORT%");
    Member::new(target).top(&(listener + slow))
}

fn sorted(urls: &Value) -> Vec<&str> {
    let mut urls: Vec<_> = urls.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    urls.sort_unstable();
    urls
}

async fn await_urls(client: &mut Client, expected: &[&str]) {
    while sorted(&client.info()["connect_urls"]) != expected {
        client.next_info().await;
    }
    assert_eq!(client.info().get("ws_connect_urls"), None);
}

#[tokio::test]
async fn websocket_clients_learn_websocket_urls_until_a_server_is_a_lame_duck() {
    for other in [target()].into_iter().chain(reference()) {
        let members = vec![
            member(&target(), "a.example.com:443"),
            member(&other, "b.example.com"),
            Member::new(&target()),
        ];
        let cluster = Cluster::start(members).await;
        let second = format!("b.example.com:{}", cluster[1].websocket_addr().port());
        let both = ["a.example.com:443", &second];
        let mut clients = [client(&cluster[0], "").await, client(&cluster[1], "").await];
        for client in &mut clients {
            await_urls(client, &both).await;
        }
        cluster[2].await_json("/varz", "both URLs", |varz| sorted(&varz["ws_connect_urls"]) == both).await;
        let standard = Client::ready(&cluster[0]).await;
        assert!(!standard.info().to_string().contains("example.com"), "{}", standard.info());

        cluster[0].signal(Signal::USR2);
        for client in &mut clients {
            await_urls(client, &[&second]).await;
        }
        assert_eq!(clients.each_ref().map(|client| client.info().get("ldm")), [Some(&json!(true)), None]);
        assert!(tokio::net::TcpStream::connect(cluster[0].websocket_addr()).await.is_err());
    }
}

#[tokio::test]
async fn no_advertise_hides_websocket_urls() {
    let hidden = |name| member(&target(), name).cluster("no_advertise: true");
    let cluster = Cluster::start(vec![hidden("a.example.com"), hidden("b.example.com")]).await;
    assert_eq!(client(&cluster[0], "").await.info().get("connect_urls"), None);
}
