//! Peer frames and flow control between two buses over loopback routes.

use bytes::Bytes;
use testkit::eventually;

use super::*;
use crate::bus::{Delivery, Envelope, FRAME_BYTES_MAX, FrameHandler, Handler, Lane, Publisher};
use crate::server::Loaded;

#[derive(Debug, Default)]
struct Recorder {
    frames: Mutex<Vec<(String, Bytes)>>,
    connected: AtomicBool,
}

impl FrameHandler for Recorder {
    fn frame(&self, server_id: &str, frame: Bytes) {
        self.frames.lock().push((server_id.to_owned(), frame));
    }

    fn peer_changed(&self, _: &str, connected: bool) {
        self.connected.store(connected, Ordering::SeqCst);
    }
}

async fn start(top: &str, route: Option<SocketAddr>) -> (Arc<RouteService>, Arc<Recorder>) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let route = route.map(|address| format!("'nats://{address}'")).unwrap_or_default();
    let cluster = format!("cluster {{ name: c, listen: '127.0.0.1:-1', routes: [{route}] }}");
    std::fs::write(&file, format!("max_payload: 1KB, max_pending: 64KB\n{top}\n{cluster}")).unwrap();
    let (loaded, _) = Loaded::read(Some(file.path().display().to_string()), Default::default()).unwrap();
    let service = Arc::new(RouteService::new(Arc::new(Bus::new(loaded.options))).unwrap());
    let recorder = Arc::new(Recorder::default());
    service.bus.links.set_frame_handler(Arc::clone(&recorder) as _);
    service.start().await.unwrap();
    (service, recorder)
}

#[tokio::test]
async fn frames_ignore_message_limits_and_are_dropped_under_backlog() {
    let (a, received) = start("server_name: a, jetstream { domain: hub }", None).await;
    let (b, events) = start("server_name: b", a.address()).await;
    assert_eq!(b.bus.links.configured_routes(), (0, 0, 1));
    eventually("the pool is complete", async || (b.bus.links.all().len() == 4).then_some(())).await;
    assert_eq!(b.bus.links.configured_routes(), (1, 0, 1));
    assert!(events.connected.load(Ordering::SeqCst));
    let peer = b.bus.links.peers().remove(0);
    assert_eq!(
        (peer.jetstream, peer.domain.as_deref(), peer.speaks_frames, peer.tls),
        (true, Some("hub"), true, false)
    );

    let mut publisher = Publisher::new(Arc::clone(&b.bus));
    let large = vec![7; 1 << 20];
    assert!(!publisher.send_frame("unknown", Lane::Control, &[]));
    assert!(!publisher.send_frame(
        &peer.server_id,
        Lane::Bulk,
        &vec![&large[..]; FRAME_BYTES_MAX / large.len() + 1]
    ));
    assert!(publisher.send_frame(&peer.server_id, Lane::Bulk, &[b"head", &large]));
    assert!(!publisher.send_frame(&peer.server_id, Lane::Bulk, &[b"dropped"]));
    assert!(publisher.send_frame(&peer.server_id, Lane::Append, &[b"append"]));
    assert!(publisher.send_frame(&peer.server_id, Lane::Control, &[]));
    assert!(publisher.send_frame(&peer.server_id, Lane::Account("$SYS"), &[b"\r\n"]));
    for link in b.bus.links.all() {
        link.out.append(b"PING\r\n");
        assert!(!link.out.is_closing());
    }
    publisher.flush();
    let mut frames = eventually("the frames arrive", async || {
        Some(received.frames.lock().clone()).filter(|frames| frames.len() == 4)
    })
    .await;
    frames.sort();
    let expected = [vec![], b"\r\n".to_vec(), b"append".to_vec(), [b"head", &large[..]].concat()];
    assert!(frames == expected.map(|frame| (b.bus.identity.id.clone(), Bytes::from(frame))));

    a.shut_down();
    eventually("the peer is down", async || (!events.connected.load(Ordering::SeqCst)).then_some(())).await;
    assert!(!publisher.send_frame(&peer.server_id, Lane::Control, &[]));
    assert_eq!(b.bus.links.configured_routes(), (0, 0, 1));
}

#[tokio::test]
async fn replication_passes_while_the_connections_of_accounts_are_full() {
    let (a, received) = start("server_name: a, jetstream {}", None).await;
    let (b, _) = start("server_name: b, jetstream {}", a.address()).await;
    let peer = &a.bus.identity.id;
    eventually("the pool is complete", async || (b.bus.links.all().len() == 5).then_some(())).await;
    assert_eq!(b.bus.links.routes().len(), 4);
    for route in b.bus.links.routes() {
        route.out.append(&b"PONG\r\n".repeat(8 << 10));
    }
    let mut publisher = Publisher::new(Arc::clone(&b.bus));
    assert!(!publisher.send_frame(peer, Lane::Account("$G"), &[b"dropped"]));
    assert!(publisher.send_frame(peer, Lane::Append, &[b"append"]));
    assert!(publisher.send_frame(peer, Lane::Bulk, &[b"snapshot"]));
    publisher.flush();
    let frames = eventually("the frames arrive", async || {
        Some(received.frames.lock().clone()).filter(|frames| frames.len() == 2)
    })
    .await;
    assert_eq!([&frames[0].1, &frames[1].1], ["append", "snapshot"]);
}

#[derive(Debug)]
struct Congested(AtomicBool);

impl Handler for Congested {
    fn id(&self) -> u64 {
        u64::MAX
    }

    fn deliver(&self, _: &Delivery<'_>) -> bool {
        true
    }

    fn is_congested(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

#[tokio::test]
async fn a_congested_receiver_pauses_only_its_subjects_on_the_peer() {
    let (a, received) = start("server_name: a", None).await;
    let (b, _) = start("server_name: b", a.address()).await;
    let [on_a, on_b] = [&a, &b].map(|service| service.bus.accounts.for_peer("$G").unwrap());
    let stream = Arc::new(Congested(true.into()));
    a.bus.subscribe(&on_a, b"other", None, Arc::new(Congested(false.into()))).unwrap();
    a.bus.subscribe(&on_a, b"orders.>", None, Arc::clone(&stream) as _).unwrap();
    let publisher = || Publisher::new(Arc::clone(&b.bus));
    eventually("the subjects are paused", async || {
        let to = b"orders.1";
        publisher().send(&on_b, &Envelope { to, subject: to, reply: None, headers: b"", payload: b"" });
        publisher().is_congested(&on_b, b"orders.2").then_some(())
    })
    .await;
    assert!(!publisher().is_congested(&on_b, b"other"));
    assert!(publisher().send_frame(&a.bus.identity.id, Lane::Account("$G"), &[b"frame"]));
    eventually("a frame passes", async || received.frames.lock().pop()).await;
    stream.0.store(false, Ordering::SeqCst);
    eventually("the subjects resume", async || (!publisher().is_congested(&on_b, b"orders.2")).then_some(()))
        .await;
}

#[tokio::test]
async fn a_window_of_messages_in_transit_uses_up_the_credit_but_pauses_no_consumer() {
    let (a, _) = start("server_name: a", None).await;
    a.bus.buffers.route_window.set(1000).unwrap();
    let (b, _) = start("server_name: b", a.address()).await;
    let [on_a, on_b] = [&a, &b].map(|service| service.bus.accounts.for_peer("$G").unwrap());
    let (mut publisher, to) = (Publisher::new(Arc::clone(&b.bus)), b"orders");
    // This interest follows the first grant on the connection.
    eventually("the pool is complete", async || (a.bus.links.all().len() == 4).then_some(())).await;
    tokio::task::yield_now().await;
    a.bus.subscribe(&on_a, to, None, Arc::new(Congested(false.into()))).unwrap();
    eventually("the interest arrives", async || publisher.has_interest(&on_b, to).then_some(())).await;
    let lacks_credit = || b.bus.links.all().iter().any(|link| link.out.lacks_credit());
    for _ in 0..3 {
        // Both servers run on this thread, so the peer reads nothing until the next await.
        let stalls = [600, 400, 1].map(|size| {
            publisher.send(
                &on_b,
                &Envelope { to, subject: to, reply: None, headers: b"", payload: &vec![0; size] },
            );
            lacks_credit()
        });
        assert_eq!(stalls, [false, false, true]);
        assert!(!publisher.is_congested(&on_b, to));
        publisher.flush();
        eventually("the credit returns", async || (!lacks_credit()).then_some(())).await;
    }
}

#[test]
fn route_backlogs_follow_the_memory_limit() {
    let limits = |memory| crate::peer::backlog_limits(&Default::default(), memory);
    assert_eq!(limits(Some(128 << 20)), [2 << 20, 32 << 20]);
    assert_eq!(limits(None)[1], 64 << 20);
}
