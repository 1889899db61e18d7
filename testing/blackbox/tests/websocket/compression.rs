//! permessage-deflate.

use testkit::Client;
use testkit::websocket::{
    BINARY, COMPRESSED, FINAL, Frame, OFFER_DEFLATE, WebSocket, deflate, frame, inflate,
};

use super::{BROWSER, client, connected, expect_refusal, noise, server, survives_a_backlog};
use crate::target;

const SAFARI: &str =
    "User-Agent: Mozilla/5.0 (Macintosh) AppleWebKit/605.1.15 Version/18.0 Safari/605.1.15\r\n";

/// The frames of the next compressed message.
async fn compressed_message(socket: &mut WebSocket) -> Vec<Frame> {
    let mut frames = Vec::new();
    loop {
        let frame = socket.next().await.unwrap();
        let is_last = frame.first & FINAL != 0;
        if frame.first & COMPRESSED != 0 || !frames.is_empty() {
            frames.push(frame);
            if is_last {
                return frames;
            }
        }
    }
}

#[tokio::test]
async fn compression_needs_both_the_option_and_an_offer() {
    let accepted = "permessage-deflate; server_no_context_takeover; client_no_context_takeover";
    for (options, expected) in [("", None), ("compression: true", Some(accepted))] {
        let server = server(options, "").await;
        for (offer, expected) in [("", None), (OFFER_DEFLATE, expected)] {
            let socket = WebSocket::open(server.websocket_addr(), offer).await;
            assert_eq!(socket.header("Sec-WebSocket-Extensions"), expected);
        }
    }
}

#[tokio::test]
async fn compressed_messages_cross_in_both_directions() {
    let server = server("compression: true", "").await;
    let headers = format!("{BROWSER}{OFFER_DEFLATE}");
    survives_a_backlog(&mut client(&server, OFFER_DEFLATE).await, &mut client(&server, &headers).await).await;
}

#[tokio::test]
async fn only_writes_above_64_bytes_are_compressed() {
    let server = server("compression: true", "").await;
    let mut socket = connected(&server, OFFER_DEFLATE, "SUB a 1\r\n").await;
    socket.send(&frame(BINARY, b"PUB a 2\r\nhi\r\n")).await;
    loop {
        let Frame { first, payload } = socket.next().await.unwrap();
        assert_eq!(first, BINARY);
        if payload != b"PING\r\n" {
            break;
        }
    }
    let text = "x".repeat(1000);
    let deflated = deflate(format!("PUB a 1000\r\n{text}\r\n").as_bytes());
    socket.send(&[frame(COMPRESSED | 2, &deflated[..5]), frame(FINAL, &deflated[5..])].concat()).await;
    let payload = compressed_message(&mut socket).await.remove(0).payload;
    assert!(payload.len() < 100, "{} bytes", payload.len());
    assert!(String::from_utf8(inflate(&payload)).unwrap().contains(&format!("MSG a 1 1000\r\n{text}\r\n")));
}

#[tokio::test]
async fn compressed_messages_are_fragmented_for_browsers_except_safari() {
    let server = server("compression: true", "").await;
    let mut publisher = Client::ready(&server).await;
    for (agent, is_fragmented) in [(BROWSER, true), (SAFARI, false), ("", false)] {
        let mut socket = connected(&server, &format!("{agent}{OFFER_DEFLATE}"), "SUB a 1\r\n").await;
        publisher.publish("a", &noise(20_000)).await;
        let frames = compressed_message(&mut socket).await;
        assert_eq!(frames.len() > 1, is_fragmented, "{agent}");
        assert_eq!(frames.iter().all(|frame| frame.payload.len() <= 4096), is_fragmented, "{agent}");
    }
}

#[tokio::test]
async fn a_gigabyte_of_deflated_input_is_refused_in_bounded_memory() {
    let server = server("compression: true", "authorization { token: secret, timeout: 60 }").await;
    let block = |bytes: &[u8]| [&deflate(bytes)[..], b"\0\0\xff\xff"].concat();
    let login = "CONNECT {\"verbose\":false,\"auth_token\":\"secret\"}\r\n";
    let valid = format!("PUB a 65520\r\n{}\r\n", "x".repeat(65_520)).repeat(16);
    let before = server.memory_peak();
    for (start, megabyte) in [("CONNECT ", &vec![0; 1 << 20][..]), (login, valid.as_bytes())] {
        let bomb = [block(start.as_bytes()), block(megabyte).repeat(1024), vec![0]].concat();
        let mut socket = WebSocket::open(server.websocket_addr(), OFFER_DEFLATE).await;
        // The server may close before it has read everything.
        let _ = socket.try_send(&frame(BINARY | COMPRESSED, &bomb)).await;
        while socket.next().await.is_some() {}
    }
    assert!(server.memory_peak() < before + (32 << 20), "{before} to {}", server.memory_peak());
    assert!(server.get_json("/varz").await["in_bytes"].as_u64().unwrap() <= 8 << 20);
}

#[tokio::test]
async fn a_compressed_message_may_hold_several_payloads_of_the_maximum_size() {
    let server = server("compression: true", "max_payload: 1000").await;
    let publish = format!("PUB a 1000\r\n{}\r\n", "x".repeat(1000));
    let mut socket = connected(&server, OFFER_DEFLATE, "").await;
    // nats-server refuses a message that inflates to more than `max_payload`.
    if target().is_myelin() {
        socket.send(&frame(BINARY | COMPRESSED, &deflate((publish.repeat(7) + "PING\r\n").as_bytes()))).await;
        socket.read_until("PONG\r\n").await;
    }
    socket.send(&frame(BINARY | COMPRESSED, &deflate(publish.repeat(8).as_bytes()))).await;
    expect_refusal(&mut socket, 1009, "compressed message inflates to more than 8000 bytes").await;
}

#[tokio::test]
async fn damaged_deflate_data_closes_the_connection() {
    let server = server("compression: true", "").await;
    let mut socket = connected(&server, OFFER_DEFLATE, "").await;
    socket.send(&frame(BINARY | COMPRESSED, b"\x07 a reserved block type")).await;
    expect_refusal(&mut socket, 1007, "invalid deflate data in compressed message").await;
}
