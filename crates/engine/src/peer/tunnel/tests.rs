//! Tests of the tunnel.

use super::*;

const PENDING_MAX: usize = 64 << 20;
const NOW: Duration = Duration::from_secs(1);

fn tunnel(id: &str, cluster: &str, payload_max: usize) -> Tunnel {
    let mut tunnel = Tunnel::new(id, None);
    tunnel.configure(
        Announcement { name: id.to_owned(), cluster: cluster.to_owned(), payload_max },
        PENDING_MAX,
    );
    tunnel
}

fn poll(tunnel: &mut Tunnel, now: Duration) -> Vec<Vec<u8>> {
    let mut packets = Vec::new();
    tunnel.poll(now, &mut |_, packet| packets.push(packet.to_vec()));
    packets
}

fn deliver(to: &mut Tunnel, now: Duration, packets: &[Vec<u8>]) -> Vec<Received> {
    let results = packets.iter().map(|packet| to.receive(now, packet, |_| false));
    results.filter(|result| *result != Received::Nothing).collect()
}

fn pair(payload_max: usize) -> (Tunnel, Tunnel) {
    let (mut a, mut b) = (tunnel("A", "east", 1 << 20), tunnel("B", "west", payload_max));
    assert_eq!(deliver(&mut b, NOW, &poll(&mut a, NOW)), [Received::PeersChanged]);
    assert_eq!(deliver(&mut a, NOW, &poll(&mut b, NOW)), [Received::PeersChanged]);
    (a, b)
}

/// The packets of a frame for `to`, or `None` if it is refused.
fn send(from: &mut Tunnel, to: &str, lane: Lane<'_>, parts: &[&[u8]]) -> Option<Vec<Vec<u8>>> {
    let mut packets = Vec::new();
    from.send(to, lane, parts, &mut |_, packet| packets.push(packet.to_vec())).then_some(packets)
}

#[test]
fn a_frame_is_split_below_the_smaller_max_payload() {
    let (mut a, mut b) = pair(1024);
    let body: Vec<u8> = (0..10_000).map(|at| at as u8).collect();
    let parts: [&[u8]; 4] = [b"", b"head", b"", &body];
    let packets = send(&mut a, "B", Lane::Append, &parts).unwrap();
    assert!(packets.len() > 10 && packets.iter().all(|packet| packet.len() <= 1024));
    assert_eq!(deliver(&mut b, NOW, &packets), [Received::Frame("A".into(), parts.concat().into())]);
}

#[test]
fn a_lost_fragment_loses_only_its_frame() {
    for lost in 0..3 {
        let (mut a, mut b) = pair(1024);
        let mut packets = send(&mut a, "B", Lane::Bulk, &[&[1; 2500]]).unwrap();
        packets.remove(lost);
        packets.extend(send(&mut a, "B", Lane::Bulk, &[&[2; 2500]]).unwrap());
        assert_eq!(deliver(&mut b, NOW, &packets), [Received::Frame("A".into(), vec![2; 2500].into())]);
    }
}

#[test]
fn the_window_closes_without_acknowledgements_and_reopens_after_a_loss() {
    let (mut a, mut b) = pair(1 << 20);
    let frame = vec![0; 1 << 20];
    assert_eq!(std::iter::from_fn(|| send(&mut a, "B", Lane::Append, &[&frame])).count(), 4);
    assert_eq!(std::iter::from_fn(|| send(&mut a, "B", Lane::Control, &[&frame])).count(), 4);
    deliver(&mut b, NOW, &poll(&mut a, NOW));
    deliver(&mut a, NOW, &poll(&mut b, NOW));
    let packets = send(&mut a, "B", Lane::Append, &[&frame]).unwrap();
    assert_eq!(deliver(&mut b, NOW, &packets).len(), 1);
    assert!(b.needs_poll());
    deliver(&mut a, NOW, &poll(&mut b, NOW));
    assert_eq!(a.peers["B"].in_flight_bytes, 0);
}

#[test]
fn all_peers_together_stay_below_max_pending() {
    let mut a = tunnel("A", "east", 1 << 20);
    let (frame, mut sent) = (vec![0; 1 << 20], 0);
    for id in (0..80).map(|number| format!("B{number}")) {
        deliver(&mut a, NOW, &poll(&mut tunnel(&id, "west", 1 << 20), NOW));
        sent += std::iter::from_fn(|| send(&mut a, &id, Lane::Control, &[&frame])).count() * frame.len();
    }
    assert!((PENDING_MAX / 2..PENDING_MAX).contains(&sent), "{sent}");
}

#[test]
fn peers_are_other_clusters_until_they_leave_or_fall_silent() {
    let (mut a, mut b) = pair(1 << 20);
    assert_eq!(deliver(&mut a, NOW, &poll(&mut tunnel("C", "east", 1 << 20), NOW)), []);
    assert_eq!(a.receive(NOW, &poll(&mut tunnel("D", "old", 1 << 20), NOW)[0], |_| true), Received::Nothing);
    assert!(!a.poll(NOW + EXPIRY / 2, &mut |_, _| ()));
    assert_eq!(Vec::from_iter(a.peers().map(|peer| peer.remote_cluster)), [Some("west".to_owned())]);
    a.close(&mut |_, packet| assert_eq!(b.receive(NOW, packet, |_| false), Received::PeersChanged));
    assert_eq!(send(&mut b, "A", Lane::Control, &[b"x"]), None);
    let (mut a, _) = pair(1 << 20);
    assert!(a.poll(NOW + EXPIRY, &mut |_, _| ()) && a.peers().len() == 0);
    assert_ne!(Tunnel::new("A", Some("hub")).subjects(), a.subjects());
}

#[test]
fn a_damaged_packet_gives_no_longer_frame_and_no_invalid_subject() {
    let (mut a, _) = pair(1 << 20);
    let mut packets = send(&mut a, "B", Lane::Control, &[b"frame"]).unwrap();
    packets.extend(poll(&mut a, 2 * NOW));
    for packet in &packets {
        for (at, byte) in (0..packet.len()).flat_map(|at| [0, b'.', b'>', 0xff].map(|byte| (at, byte))) {
            let (mut b, mut altered) = (pair(1 << 20).1, packet.clone());
            assert_eq!(b.receive(NOW, &packet[..at], |_| false), Received::Nothing);
            altered[at] = byte;
            if let Received::Frame(_, frame) = b.receive(NOW, &altered, |_| false) {
                assert_eq!(frame.len(), 5);
            }
            assert!(b.peers().all(|peer| &*peer.server_id == "A"));
        }
    }
}
