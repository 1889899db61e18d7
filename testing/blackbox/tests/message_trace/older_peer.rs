//! Traces in a cluster with a server that does not support them, as during an upgrade.

use serde_json::json;
use testkit::jetstream::headers;
use testkit::{Client, Frame, Server};

use super::{TRACE_ONLY, TRACED, expect_no_trace, trace};
use crate::{server, target};

/// A server, a client that is subscribed to `traces`, and a scripted peer that is subscribed to `foo`.
async fn setup() -> (Server, Client, Client) {
    let server = server("cluster { name: c1, listen: \"127.0.0.1:-1\" }").await;
    let id = "NAPEERPEERPEERPEERPEERPEERPEERPEERPEERPEERPEERPEERPEER77";
    let connect = json!({"verbose": false, "headers": true, "name": id, "cluster": "c1"});
    let info = json!({
        "server_id": id, "server_name": "old", "proto": 1, "host": "127.0.0.1", "port": 1, "headers": true,
        "max_payload": 1_048_576, "cluster": "c1",
    });
    let mut peer = Client::open(server.cluster_addr()).await;
    peer.send(format!("CONNECT {connect}\r\nINFO {info}\r\nRS+ $G foo\r\n")).await;
    peer.flush().await;
    let mut client = Client::ready(&server).await;
    client.subscribe("traces", "1").await;
    (server, client, peer)
}

#[tokio::test]
async fn a_trace_only_message_is_kept_from_a_peer_that_would_deliver_it() {
    let (_server, mut sender, mut peer) = setup().await;
    let unsupported = "remote does not support message tracing";
    for (fields, error, forwarded) in
        [(TRACE_ONLY, "Not delivered because", 0), (TRACED, "Message delivered but", 1)]
    {
        let events = trace(&mut sender, "foo", fields).await;
        assert!(events[1].starts_with(&format!("eg error={error} {unsupported}")), "{events:?}");
        let lines: Vec<_> = peer.drain().await.iter().map(Frame::line).collect();
        assert_eq!(lines.iter().filter(|line| line.starts_with("HMSG $G foo ")).count(), forwarded);
    }
}

#[tokio::test]
async fn a_destination_from_a_peer_that_checks_no_permission_is_ignored() {
    let (_server, mut client, mut peer) = setup().await;
    let block = headers(&[TRACED[0], ("Nats-Trace-Hop", "1")]);
    peer.send(format!("HMSG $G bar {0} {0}\r\n{block}\r\n", block.len())).await;
    peer.flush().await;
    if !target().is_myelin() {
        // nats-server trusts every peer.
        assert!(client.message().await.payload.contains("\"subj\":\"bar\""));
    }
    expect_no_trace(&mut client).await;
}
