//! A reload of `pinned_certs` applies to connected clients.

use serde_json::json;
use testkit::certs::{self, Authority, Identity, Names};
use testkit::websocket::{WebSocket, request};
use testkit::{Builder, Client, Server};

use crate::target;

fn config(standard: &[&Identity], websocket: &[&Identity]) -> String {
    let tls = |pinned: &[&Identity]| {
        let pins: Vec<String> = pinned.iter().map(|identity| identity.pin()).collect();
        format!(
            "tls {{
                cert_file: \"%DIR%/server-cert.pem\", key_file: \"%DIR%/server-key.pem\"
                ca_file: \"%DIR%/ca.pem\", verify: true, timeout: 10, pinned_certs: {pins:?}
            }}"
        )
    };
    format!("{}\nwebsocket {{ listen: \"127.0.0.1:-1\", {} }}", tls(standard), tls(websocket))
}

/// A client on each listener.
async fn connect(server: &Server, authority: &Authority, identity: &Identity) -> (Client, Client) {
    let mut standard = certs::client(server.client_addr(), authority, Some(identity)).await.unwrap();
    standard.connect(json!({})).await;
    let stream = certs::connect(server.websocket_addr(), authority, Some(identity)).await.unwrap();
    let mut websocket = WebSocket::over(stream, &request("")).await.client().await;
    websocket.connect(json!({})).await;
    (standard, websocket)
}

#[tokio::test]
async fn removing_a_pin_closes_its_clients_on_that_listener() {
    let authority = Authority::new("ca");
    let [ann, bob] = ["ann", "bob"].map(|common| authority.issue(&Names { common, ..Names::default() }));
    let builder = Builder::new(&target()).config(config(&[&ann, &bob], &[&ann, &bob]));
    let builder = builder.file("ca.pem", authority.pem()).identity("server", &authority.server("server"));
    let mut server = builder.start().await;
    let (mut ann_standard, mut ann_websocket) = connect(&server, &authority, &ann).await;
    let (mut bob_standard, mut bob_websocket) = connect(&server, &authority, &bob).await;
    server.reload(&config(&[&ann], &[&ann, &bob])).await.unwrap();
    bob_standard.read_until_lost().await;
    // nats-server needs a restart for the pins of the WebSocket listener.
    if target().is_myelin() {
        server.reload(&config(&[&ann], &[&bob])).await.unwrap();
        ann_websocket.read_until_lost().await;
    }
    ann_standard.expect_silence().await;
    bob_websocket.expect_silence().await;
}
