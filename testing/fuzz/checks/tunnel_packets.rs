//! Invariants of the tunnel that carries replication between clusters.

use std::time::Duration;

use engine::tunnel::{Announcement, Received, Tunnel};

/// Takes packets separated by line feeds. No frame is longer than the input, and a peer cannot make the tunnel
/// publish outside its own subjects.
pub(crate) fn check(data: &[u8]) {
    let mut tunnel = Tunnel::new("OWN", None);
    tunnel.configure(Announcement { cluster: "own".to_owned(), ..Announcement::default() }, 1 << 20);
    let mut publish = |subject: &str, _: &[u8]| {
        assert!(subject.starts_with("$NRG.MY.") && subject::is_literal(subject.as_bytes()), "{subject:?}");
    };
    for (second, packet) in (0..).zip(data.split(|byte| *byte == b'\n')) {
        let now = Duration::from_secs(second);
        if let Received::Frame(from, frame) = tunnel.receive(now, packet, |_| false) {
            assert!(frame.len() < data.len());
            tunnel.send(&from, engine::Lane::Append, &[&frame], &mut publish);
        }
        tunnel.poll(now, &mut publish);
    }
}
