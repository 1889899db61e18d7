//! More API requests than the server can answer in time.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream};
use testkit::{Server, Target};

#[tokio::test]
async fn stream_lists_are_complete_or_refused() {
    const LISTS: usize = 1000;
    let config = format!("{CONFIG}max_pending: 512MB");
    let server = Server::start(&Target::myelin(), &config).await;
    let mut client = JetStream::connect(&server).await;
    for number in 0..256 {
        client.stream(json!({"name": format!("S{number}"), "storage": "memory"})).await;
    }
    client.ok("STREAM.LIST", Value::Null).await;
    let mut wire = testkit::Wire::login(server.client_addr(), None).await.unwrap();
    for _ in 0..LISTS {
        wire.publish("$JS.API.STREAM.LIST", "list", "", "").await.unwrap();
    }
    let mut complete = 0;
    for _ in 0..LISTS {
        let answer =
            testkit::within(testkit::PATIENCE, "a list is answered", wire.message()).await.unwrap().payload;
        assert!(!answer.contains("\"missing\""), "a list ran out of time after {complete} complete ones");
        complete += usize::from(!answer.contains("\"error\""));
    }
    assert!(complete > 0);
}
