//! Replays the fuzz corpus of the tunnel, and mutations of its entries.

#![allow(clippy::unwrap_used, reason = "helpers of a test")]

#[path = "../../../testing/fuzz/checks/mutate.rs"]
mod mutate;
#[path = "../../../testing/fuzz/checks/tunnel_packets.rs"]
mod tunnel_packets;

#[test]
fn tunnel_packets_hold_their_invariants() {
    mutate::replay(
        "tunnel_packets",
        &[b"\n", b".", b">", b"\x02\x01A", b"\xff\xff\xff\xff"],
        tunnel_packets::check,
    );
}
