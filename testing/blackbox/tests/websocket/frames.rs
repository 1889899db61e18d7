//! Framing, control frames and close codes.

use testkit::Client;
use testkit::websocket::{BINARY, CLOSE, FINAL, Frame, PING, PONG, WebSocket, frame};

use super::{BROWSER, CONNECT, client, connected, expect_refusal, noise, server, survives_a_backlog};
use crate::target;

#[tokio::test]
async fn messages_cross_between_websocket_and_standard_clients() {
    let server = server("", "").await;
    for headers in ["", BROWSER] {
        survives_a_backlog(&mut Client::ready(&server).await, &mut client(&server, headers).await).await;
    }
    survives_a_backlog(&mut client(&server, "").await, &mut Client::ready(&server).await).await;
}

#[tokio::test]
async fn operations_may_be_split_anywhere_between_frames_and_reads() {
    let server = server("", "").await;
    let mut socket = connected(&server, "", "SUB a 1\r\n").await;
    let frames = [
        frame(1, b"PU"),
        frame(PONG, b"unsolicited"),
        frame(0, b""),
        frame(FINAL, b"B a 5\r\nhel"),
        frame(BINARY, b""),
        frame(BINARY, b"lo\r\n"),
    ]
    .concat();
    for size in [1, 5, frames.len()] {
        for part in frames.chunks(size) {
            socket.send(part).await;
        }
        socket.read_until("MSG a 1 5\r\nhello\r\n").await;
    }
}

#[tokio::test]
async fn a_ping_is_answered_also_inside_a_fragmented_message() {
    let server = server("", "").await;
    let mut socket = connected(&server, "", "").await;
    socket.send(&[frame(2, b"PI"), frame(PING, &[7; 125])].concat()).await;
    while socket.next().await.unwrap() != (Frame { first: PONG, payload: vec![7; 125] }) {}
    socket.send(&frame(FINAL, b"NG\r\n")).await;
    socket.read_until("PONG\r\n").await;
}

#[tokio::test]
async fn pongs_do_not_interrupt_a_frame_that_is_partly_written() {
    let server = server("", "").await;
    let mut socket = connected(&server, "", "SUB a 1\r\n").await;
    let (mut publisher, text) = (Client::ready(&server).await, noise(500_000));
    for _ in 0..20 {
        publisher.publish("a", &text).await;
        socket.send(&frame(PING, b"during")).await;
    }
    publisher.publish("a", "the end").await;
    socket.send(&frame(PING, b"last")).await;
    let (mut content, mut has_pong) = (String::new(), false);
    while !has_pong || !content.trim_end_matches("PING\r\n").ends_with("the end\r\n") {
        match socket.next().await.unwrap() {
            Frame { first: BINARY, payload } => content.push_str(std::str::from_utf8(&payload).unwrap()),
            Frame { first: PONG, payload } => has_pong = payload == b"last",
            other => panic!("{other:?}"),
        }
    }
    let expected = format!("MSG a 1 500000\r\n{text}\r\n").repeat(20) + "MSG a 1 7\r\nthe end\r\n";
    assert!(content.replace("PING\r\n", "") == expected);
}

#[tokio::test]
async fn browsers_get_frames_of_at_most_4096_bytes() {
    let server = server("", "").await;
    let mut socket = connected(&server, BROWSER, "SUB a 1\r\n").await;
    socket.send(&frame(BINARY, format!("PUB a 20000\r\n{}\r\n", noise(20_000)).as_bytes())).await;
    let mut received = 0;
    while received < 20_000 {
        let Frame { first, payload } = socket.next().await.unwrap();
        assert!(first == BINARY && payload.len() <= 4096, "{first:#x}, {} bytes", payload.len());
        received += payload.len();
    }
}

#[tokio::test]
async fn masks_may_be_omitted_if_negotiated() {
    let server = server("", "").await;
    let mut socket = WebSocket::open(server.websocket_addr(), "Nats-No-Masking: true\r\n").await;
    assert_eq!(socket.header("Nats-No-Masking"), Some("true"));
    socket.send(b"\x82\x06PING\r\n").await;
    socket.read_until("PONG\r\n").await;
}

#[tokio::test]
async fn invalid_frames_close_the_connection_before_authentication() {
    let server = server("", "authorization { token: secret, timeout: 60 }").await;
    let cases = [
        (b"\x82\x06PING\r\n".to_vec(), "mask bit missing"),
        (frame(BINARY | 0x20, b""), "RSV2 and RSV3 must be clear"),
        (frame(BINARY | 0x40, b""), "compressed frame received without negotiated permessage-deflate"),
        (frame(FINAL | 3, b""), "unknown opcode 3"),
        (frame(FINAL, b""), "invalid continuation frame"),
        (
            [frame(2, b""), frame(2, b"")].concat(),
            "new message started before final frame for previous message was received",
        ),
        (frame(9, b""), "control frame does not have final bit set"),
        (frame(PING, &[0; 126]), "control frame length bigger than maximum allowed of 125 bytes"),
        (b"\x82\xff\x80\0\0\0\0\0\0\0mask".to_vec(), "invalid 64-bit payload length"),
        (b"\x82\xff\xff\xff\xff\xff\xff\xff\xff\xffmask".to_vec(), "invalid 64-bit payload length"),
        (frame(CLOSE, b"x"), "close frame payload cannot be 1 byte"),
        (frame(CLOSE, &1005u16.to_be_bytes()), "invalid close status code 1005"),
    ];
    for (bytes, text) in cases {
        let mut socket = WebSocket::open(server.websocket_addr(), "").await;
        socket.send(&bytes).await;
        expect_refusal(&mut socket, 1002, text).await;
    }
}

#[tokio::test]
async fn a_huge_frame_is_judged_by_its_content_as_it_arrives() {
    let server = server("", "authorization { token: secret, timeout: 60 }").await;
    let mut socket = WebSocket::open(server.websocket_addr(), "").await;
    let header = b"\x82\xff\x7f\xff\xff\xff\xff\xff\xff\xff\0\0\0\0CONNECT ";
    socket.send(&[&header[..], &[b'x'; 4200]].concat()).await;
    assert_eq!(socket.read_close().await, (Some(1008), "Maximum Control Line Exceeded".to_owned()));
}

#[tokio::test]
async fn control_frames_do_not_postpone_the_authentication_timeout() {
    let server = server("", "authorization { token: secret, timeout: 0.2 }").await;
    let mut socket = WebSocket::open(server.websocket_addr(), "").await;
    let pongs = frame(PONG, b"").repeat(2000);
    testkit::within(testkit::PATIENCE, "the server closes", async {
        while socket.try_send(&pongs).await.is_ok() {}
    })
    .await;
    let timed_out = |connz: &serde_json::Value| connz["connections"][0]["reason"] == "Authentication Timeout";
    server.await_json("/connz?state=closed", "the reason", timed_out).await;
}

#[tokio::test]
async fn a_close_frame_is_echoed_after_the_operations_before_it() {
    let server = server("", "").await;
    let mut subscriber = Client::ready(&server).await;
    subscriber.subscribe("a", "1").await;
    for (payload, status, text) in [
        (&b""[..], None, ""),
        (b"\x0f\xa0bye", Some(4000), "bye"),
        (b"\x03\xe8\xff", Some(1007), "invalid utf8 body in close frame"),
    ] {
        let mut socket = connected(&server, "", "").await;
        socket.send(&[frame(BINARY, b"PUB a 4\r\nlast\r\n"), frame(CLOSE, payload)].concat()).await;
        assert_eq!(socket.read_close().await, (status, text.to_owned()));
        if target().is_myelin() {
            assert_eq!(subscriber.message().await.payload, "last");
        }
    }
}

#[tokio::test]
async fn the_close_status_follows_the_reason() {
    let mut server = server("", "max_payload: 100\nauthorization { token: secret, timeout: 60 }").await;
    let login = "CONNECT {\"verbose\":false,\"auth_token\":\"secret\"}\r\n";
    for (sent, error, status, text) in [
        (CONNECT.to_owned(), "Authorization Violation", 1008, "Authentication Failure"),
        (
            format!("{login}PUB a 101\r\n"),
            "Maximum Payload Violation",
            1009,
            "Maximum Message Payload Exceeded",
        ),
    ] {
        let mut socket = WebSocket::open(server.websocket_addr(), "").await;
        socket.send(&frame(BINARY, sent.as_bytes())).await;
        socket.read_until(&format!("-ERR '{error}'\r\n")).await;
        assert_eq!(socket.read_close().await, (Some(status), text.to_owned()));
    }
    let mut socket = WebSocket::open(server.websocket_addr(), "").await;
    socket.send(&frame(BINARY, format!("{login}NONSENSE\r\n").as_bytes())).await;
    expect_refusal(&mut socket, 1002, "Protocol Violation").await;
    let mut socket = WebSocket::open(server.websocket_addr(), "").await;
    socket.send(&frame(BINARY, format!("{login}PING\r\n").as_bytes())).await;
    socket.read_until("PONG\r\n").await;
    server.stop().await;
    assert_eq!(socket.read_close().await, (Some(1001), "Server Shutdown".to_owned()));
}

#[tokio::test]
async fn a_client_that_does_not_read_is_a_slow_consumer() {
    let server = server("", "max_pending: 2MB").await;
    let _stalled = connected(&server, "", "SUB a 1\r\n").await;
    let (mut publisher, text) = (Client::ready(&server).await, "x".repeat(1_000_000));
    testkit::eventually("a slow consumer", async || {
        publisher.publish("a", &text).await;
        (server.get_json("/varz").await["slow_consumers"] == 1).then_some(())
    })
    .await;
}
