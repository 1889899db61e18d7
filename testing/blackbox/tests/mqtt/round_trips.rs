//! The work for many items shares its round trips to JetStream.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use testkit::{Builder, Client, Server, Target};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::client::{Connect, DUP, Mqtt, PUBACK, PUBCOMP, PUBREC, PUBREL, QOS_1, QOS_2, RETAIN};
use super::client::{field, packet, publish};
use super::{block, myelin};

const ROUND_TRIP: Duration = Duration::from_millis(200);
const COUNT: u16 = 300;

/// A relay that delays the bytes from `upstream` by [`ROUND_TRIP`].
async fn distant(upstream: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        // A leafnode whose handshake has timed out connects again.
        while let Ok((near, _)) = listener.accept().await {
            tokio::spawn(relay(near, upstream));
        }
    });
    address
}

async fn relay(mut near: TcpStream, upstream: SocketAddr) -> std::io::Result<()> {
    let mut far = TcpStream::connect(upstream).await?;
    let ((mut from_near, mut to_near), (mut from_far, mut to_far)) = (near.split(), far.split());
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    let read = async {
        let mut bytes = vec![0; 65536];
        while let Ok(count @ 1..) = from_far.read(&mut bytes).await {
            sender.send((Instant::now() + ROUND_TRIP, bytes[..count].to_vec())).unwrap();
        }
        drop(sender);
        Ok(())
    };
    let write = async {
        while let Some((due, bytes)) = receiver.recv().await {
            tokio::time::sleep_until(due.into()).await;
            to_near.write_all(&bytes).await?;
        }
        to_near.shutdown().await
    };
    let forward = async {
        tokio::io::copy(&mut from_near, &mut to_far).await?;
        to_far.shutdown().await
    };
    tokio::try_join!(forward, read, write).map(drop)
}

/// A hub with JetStream, and a distant leafnode that uses it.
pub(super) async fn hub_and_edge() -> (Server, Server) {
    let target = Target::myelin();
    let hub = format!(
        "server_name: hub\njetstream {{ store_dir: \"%DIR%/js\", domain: hub }}\n{}\
         leafnodes {{ listen: \"127.0.0.1:%LEAFNODE_PORT%\" }}",
        block("")
    );
    let hub = Builder::new(&target).config(hub).start().await;
    let edge = format!(
        "server_name: edge\n{}leafnodes {{ remotes: [{{url: \"nats://{}\"}}] }}",
        block("js_domain: hub, max_ack_pending: 200, ack_wait: 1h"),
        distant(hub.leafnode_addr()).await
    );
    (hub, Builder::new(&target).config(edge).start().await)
}

/// Requires that the work on [`COUNT`] items takes less than half a round trip for each.
async fn shares_round_trips<T>(name: &str, work: impl Future<Output = T>) -> T {
    testkit::within(ROUND_TRIP * u32::from(COUNT) / 2, name, Box::pin(work)).await
}

async fn store(client: &mut Mqtt, count: u16, make: impl Fn(u16) -> Vec<u8>) {
    client.send((1..=count).flat_map(make).collect::<Vec<_>>()).await;
    for id in 1..=count {
        client.expect_ack(PUBACK, id).await;
    }
}

#[tokio::test]
async fn retained_messages_between_others_arrive_in_order() {
    let (hub, edge) = hub_and_edge().await;
    let is_wanted = |id: &u16| id.is_multiple_of(7) || id.is_multiple_of(11);
    let topic = |id| format!("{}/{id}", if is_wanted(&id) { "wanted" } else { "other" });
    let mut publisher = Connect::clean("p").to(&hub).await;
    store(&mut publisher, 5 * COUNT, |id| publish(RETAIN | QOS_1, id, &topic(id), "x")).await;
    let mut client = Connect::clean("s").eventually_to(&edge).await;
    shares_round_trips("the retained messages arrive", async {
        client.subscribe("wanted/#", 1).await;
        for id in (1..=5 * COUNT).filter(is_wanted) {
            client.consume(RETAIN | QOS_1, &topic(id), "x").await;
        }
    })
    .await;
    client.expect_silence().await;
}

#[tokio::test]
async fn filters_in_separate_packets_are_added_resumed_and_removed() {
    let (hub, edge) = hub_and_edge().await;
    let topic = |id| format!("t/{id:03}");
    let mut publisher = Connect::clean("p").to(&hub).await;
    store(&mut publisher, COUNT, |id| publish(RETAIN | QOS_1, id, &topic(id), "x")).await;
    let with_id = |id: u16, rest: &[u8]| [&id.to_be_bytes(), &*field(topic(id)), rest].concat();
    let mut client = Connect::persistent("s").eventually_to(&edge).await;
    shares_round_trips("the filters are granted", async {
        client.send((1..=COUNT).flat_map(|id| packet(0x82, &with_id(id, &[1]))).collect::<Vec<_>>()).await;
        let (mut granted, mut retained) = (0_u16, 0);
        while granted < COUNT || retained < COUNT {
            let (first, body) = client.next().await.unwrap();
            if first == 0x90 {
                granted += 1;
                assert_eq!(body, [&granted.to_be_bytes()[..], &[1]].concat());
            } else {
                retained += 1;
                assert!(retained <= granted && body.starts_with(&field(topic(retained))));
                client.send(packet(PUBACK, &body[7..9])).await;
            }
        }
    })
    .await;
    client.disconnect().await;
    let mut client = shares_round_trips("the session resumes", Connect::persistent("s").to(&edge)).await;
    shares_round_trips("the filters are removed", async {
        client.send((1..=COUNT).flat_map(|id| packet(0xa2, &with_id(id, &[]))).collect::<Vec<_>>()).await;
        for id in 1..=COUNT {
            client.expect_ack(0xb0, id).await;
        }
    })
    .await;
    super::await_state(&hub, "$MQTT_msgs", "consumer_count", 0).await;
}

#[tokio::test]
async fn a_persistent_session_releases_qos_2_messages_between_new_ones() {
    let (hub, edge) = hub_and_edge().await;
    let mut subscriber = Connect::clean("s").to(&hub).await;
    subscriber.subscribe("a", 1).await;
    let mut client = Connect::persistent("p").eventually_to(&edge).await;
    client.send((1..=COUNT).flat_map(|id| publish(QOS_2, id, "a", id.to_string())).collect::<Vec<_>>()).await;
    for id in 1..=COUNT {
        client.expect_ack(PUBREC, id).await;
    }
    let release = |id: u16| packet(PUBREL, &id.to_be_bytes());
    shares_round_trips("the messages are released", async {
        let mixed = (1..=COUNT).flat_map(|id| [release(id), publish(QOS_2, COUNT + id, "b", "")].concat());
        // The last identifier is used again before its exchange has ended.
        let reused = [publish(QOS_2, COUNT, "a", "reused"), release(COUNT)].concat();
        client.send(mixed.chain(reused).collect::<Vec<_>>()).await;
        for id in 1..=COUNT {
            client.expect_ack(PUBCOMP, id).await;
            client.expect_ack(PUBREC, COUNT + id).await;
        }
    })
    .await;
    for payload in (1..=COUNT).map(|id| id.to_string()).chain(["reused".to_owned()]) {
        subscriber.consume(QOS_1, "a", &payload).await;
    }
    subscriber.expect_silence().await;
}

#[tokio::test]
async fn a_shared_message_on_its_way_to_a_member_that_leaves_goes_to_another() {
    let (hub, edge) = hub_and_edge().await;
    let mut publisher = Connect::clean("p").to(&hub).await;
    for (filter, stays_connected) in [("$share/g/a", false), ("$share/h/b", true)] {
        let (topic, mut leaving) = (&filter[9..], Connect::clean(filter).eventually_to(&edge).await);
        leaving.subscribe(filter, 1).await;
        publisher.publish(QOS_1, topic, "first").await;
        leaving.consume(QOS_1, topic, "first").await;
        // The packet reaches the edge long before the message does.
        let last =
            if stays_connected { packet(0xa2, &[vec![0, 8], field(filter)].concat()) } else { vec![0xe0, 0] };
        publisher.send(publish(QOS_1, 1, topic, "x")).await;
        leaving.send(last).await;
        publisher.expect_ack(PUBACK, 1).await;
        // An edge that is held up may still send the message first. It then returns only when the connection ends.
        if leaving.next().await.is_some_and(|(first, _)| first != 0xb0) {
            leaving.disconnect().await;
        }
        let mut staying = Connect::clean("").to(&hub).await;
        staying.subscribe(filter, 1).await;
        staying.consume(QOS_1, topic, "x").await;
    }
}

#[tokio::test]
async fn resuming_requests_only_the_messages_of_the_session() {
    for is_crash in [false, true] {
        let mut server = myelin("ack_wait: 1h", "").await;
        let (mut client, mut publisher) =
            (Connect::persistent("c").to(&server).await, Connect::clean("p").to(&server).await);
        client.subscribe("a", 1).await;
        store(&mut publisher, 1000, |id| publish(QOS_1, id, if id % 500 == 1 { "a" } else { "b" }, "x"))
            .await;
        client.expect(QOS_1, "a", "x").await;
        client.expect(QOS_1, "a", "x").await;
        if is_crash {
            // A synced write follows the deliveries into the WAL.
            publisher.publish(QOS_1 | RETAIN, "b", "x").await;
            server.kill().await;
            server.restart().await;
        } else {
            client.disconnect().await;
        }
        let mut watcher = Client::ready(&server).await;
        watcher.subscribe("$JS.ACK.>", "1").await;
        let mut client = Connect::persistent("c").to(&server).await;
        client.expect(QOS_1 | DUP, "a", "x").await;
        client.expect(QOS_1 | DUP, "a", "x").await;
        assert_eq!(watcher.drain().await.len(), 2, "crash: {is_crash}");
    }
}

#[tokio::test]
async fn only_stored_filters_are_limited_by_max_payload() {
    let server = myelin("", "").await;
    let topics: Vec<_> = (0..600).map(|number| format!("{number:01019}")).collect();
    let filters: Vec<_> = topics.iter().map(|topic| (topic.as_str(), 0)).collect();
    assert_eq!(Connect::clean("clean").to(&server).await.subscribe_all(&filters).await, [0; 600]);
    let mut client = Connect::persistent("c").to(&server).await;
    assert_eq!(client.subscribe_all(&filters).await, [&[0; 512][..], &[0x80; 88]].concat());
    server.await_log("stored filters would exceed 524288 bytes; raise max_payload").await;
    client.disconnect().await;
    let mut client = Connect::persistent("c").to(&server).await;
    client.send(publish(0, 0, &topics[511], "x")).await;
    client.expect(0, &topics[511], "x").await;
}
