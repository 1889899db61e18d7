//! Replays the fuzz corpora of the parsers, and changed copies of their entries.

#![allow(clippy::unwrap_used, reason = "helpers of a test")]

#[path = "../../../../testing/fuzz/checks/client_parser.rs"]
mod client_parser;
#[path = "../../../../testing/fuzz/checks/mqtt_packets.rs"]
mod mqtt_packets;
#[path = "../../../../testing/fuzz/checks/mutate.rs"]
mod mutate;
#[path = "../../../../testing/fuzz/checks/peer_parser.rs"]
mod peer_parser;
#[path = "../../../../testing/fuzz/checks/proxy_header.rs"]
mod proxy_header;
#[path = "../../../../testing/fuzz/checks/websocket_frames.rs"]
mod websocket_frames;
#[path = "../../../../testing/fuzz/checks/websocket_upgrade.rs"]
mod websocket_upgrade;

#[test]
fn client_parser_survives_its_corpus_and_changes_of_it() {
    let words: &[&[u8]] = &[
        b"PUB ",
        b"HPUB ",
        b"SUB ",
        b"UNSUB ",
        b"PING",
        b"PONG",
        b"CONNECT ",
        b"INFO ",
        b"+OK",
        b"-ERR ",
        b"\r\n",
        b"\n",
        b"\r",
        b" ",
        b"\t",
        b"0",
        b"999999999",
        b"4096",
        b"4097",
    ];
    mutate::replay("client_parser", words, client_parser::check);
}

#[test]
fn peer_parser_survives_its_corpus_and_changes_of_it() {
    let words: &[&[u8]] = &[
        b"RMSG ",
        b"HMSG ",
        b"LMSG ",
        b"RS+ ",
        b"RS- ",
        b"LS+ ",
        b"LS- ",
        b"A+ ",
        b"A- ",
        b" + ",
        b" | ",
        b"\r\n",
        b"\n",
        b" ",
        b"0",
        b"999999999",
        b"4097",
        b"$G ",
    ];
    mutate::replay("peer_parser", words, peer_parser::check);
}

#[test]
fn websocket_decoder_survives_its_corpus_and_changes_of_it() {
    let words: &[&[u8]] =
        &[b"\x82\xfe", b"\x82\xff", b"\x89\x80", b"\x88\x02", b"\x80\x00", b"\xc2\x01", b"\0\0\0\0"];
    mutate::replay("websocket_frames", words, websocket_frames::check);
}

#[test]
fn websocket_upgrade_survives_its_corpus_and_changes_of_it() {
    let words: &[&[u8]] =
        &[b"\r\n", b"\n", b":", b";", b",", b"\"", b"://", b"]", b"Origin: ", b"/mqtt", b"\xc3"];
    mutate::replay("websocket_upgrade", words, websocket_upgrade::check);
}

#[test]
fn proxy_header_survives_its_corpus_and_changes_of_it() {
    let words: &[&[u8]] =
        &[b"\r\n", b" ", b"TCP6", b"UNKNOWN", b"::ffff:192.0.2.1", b"65536", b"\x21\x11", b"\xff\xff"];
    mutate::replay("proxy_header", words, proxy_header::check);
}

#[test]
fn mqtt_packets_survives_its_corpus_and_changes_of_it() {
    let words: &[&[u8]] = &[b"/", b".", b"+", b"#", b"*", b">", b" ", b"\0", b"\xff", b"\x80", b"\x08"];
    mutate::replay("mqtt_packets", words, mqtt_packets::check);
}
