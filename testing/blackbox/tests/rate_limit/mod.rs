//! Publish rate limits, which only Myelin has. These tests always run against Myelin.
//!
//! They assert only that traffic is no faster than its limit, so a loaded machine cannot fail them.

use std::time::{Duration, Instant};

use testkit::{Builder, Client, Server, Target, eventually};

fn config(user_limit: &str, account_limit: &str) -> String {
    let limit =
        |limit: &str| if limit.is_empty() { String::new() } else { format!("rate_limit: {{ {limit} }}") };
    format!(
        "accounts {{
           A {{ limits: {{ {} }}
                users: [{{user: limited, password: limited\n{} }}, {{user: free, password: free}}] }}
           B {{ users: [{{user: other, password: other}}] }}
           $SYS {{ users: [{{user: sys, password: sys}}] }} }}",
        limit(account_limit),
        limit(user_limit)
    )
}

fn myelin() -> Target {
    Target::myelin()
}

async fn start(config: &str) -> Server {
    Builder::new(&myelin()).config(config).monitoring().start().await
}

async fn login(server: &Server, user: &str) -> Client {
    Client::user(server, user, user).await
}

async fn receiver(server: &Server) -> Client {
    let mut client = login(server, "free").await;
    client.subscribe("data.*", "1").await;
    client
}

/// Sends `count` numbered messages of `size` bytes in one write.
async fn burst(client: &mut Client, subject: &str, count: usize, size: usize) {
    let line = |number: usize| format!("PUB {subject} {size}\r\n{number:0size$}\r\n");
    client.send((0..count).map(line).collect::<String>()).await;
}

async fn expect_in_order(client: &mut Client, count: usize) {
    for number in 0..count {
        assert_eq!(client.message().await.payload.parse::<usize>().unwrap(), number);
    }
}

/// A metric of account A; `user` is empty for the account's own limit.
async fn metric(server: &Server, name: &str, user: &str) -> Option<f64> {
    let page = server.get("/metrics").await.body;
    let (prefix, labels) =
        (format!("myelin_rate_limit_{name}{{"), format!("account=\"A\",user=\"{user}\"}} "));
    page.lines()
        .filter(|line| line.starts_with(&prefix))
        .find_map(|line| line.split_once(&labels)?.1.parse().ok())
}

async fn await_paused(server: &Server, user: &str, connections: f64) {
    let has_count =
        async || (metric(server, "paused_connections", user).await == Some(connections)).then_some(());
    eventually("the number of paused connections", has_count).await;
}

#[tokio::test]
async fn a_burst_is_slowed_down_without_loss() {
    for (limit, count, size) in [("messages: 200", 300, 3), ("bytes: 20000, messages: 1000000", 30, 1000)] {
        let server = start(&config(limit, "")).await;
        let (mut receiver, mut sender) = (receiver(&server).await, login(&server, "limited").await);
        let started = Instant::now();
        burst(&mut sender, "data.a", count, size).await;
        expect_in_order(&mut receiver, count).await;
        assert!(started.elapsed() >= Duration::from_millis(500), "{limit}: {:?}", started.elapsed());
        sender.expect_silence().await;
    }
}

#[tokio::test]
async fn connections_share_the_limit_of_their_user_or_account() {
    for (config, second) in [(config("messages: 200", ""), "limited"), (config("", "messages: 200"), "free")]
    {
        let server = start(&config).await;
        let mut receiver = receiver(&server).await;
        let mut senders = [login(&server, "limited").await, login(&server, second).await];
        let started = Instant::now();
        for sender in &mut senders {
            burst(sender, "data.a", 150, 3).await;
        }
        receiver.take(300).await;
        assert!(started.elapsed() >= Duration::from_millis(500), "{second}: {:?}", started.elapsed());
    }
}

#[tokio::test]
async fn a_paused_user_affects_neither_other_users_nor_its_own_deliveries() {
    let server = start(&config("bytes: 1", "bytes: 2000")).await;
    let mut paused = login(&server, "limited").await;
    paused.subscribe("news", "1").await;
    burst(&mut paused, "data.a", 1, 50_000).await;
    await_paused(&server, "limited", 1.0).await;
    let mut free = login(&server, "free").await;
    burst(&mut free, "news", 100, 10).await;
    expect_in_order(&mut paused, 100).await;
    let mut other = login(&server, "other").await;
    burst(&mut other, "data.a", 100, 10_000).await;
    other.flush().await;
    assert_eq!(metric(&server, "delayed_messages_total", "").await, Some(0.0));
    assert_eq!(metric(&server, "delayed_messages_total", "limited").await, Some(1.0));
    assert_eq!(metric(&server, "bytes_per_second", "limited").await, Some(1.0));
    assert_eq!(metric(&server, "messages_per_second", "limited").await, None);
    let has_waited =
        async || metric(&server, "paused_seconds_total", "limited").await.filter(|time| *time > 0.0);
    eventually("the pause is counted", has_waited).await;
}

#[tokio::test]
async fn paused_connections_leave_the_memory_for_large_messages_to_others() {
    // The server keeps an eighth of this for large messages: sixteen of 1 MiB.
    let builder = Builder::new(&myelin()).env("GOMEMLIMIT", "128MiB").monitoring();
    let mut server = builder.config(config("bytes: 1", "")).start().await;
    let mut receiver = receiver(&server).await;
    let message = format!("PUB data.a 1000000\r\n{}\r\n", "0".repeat(1_000_000));
    let mut senders = Vec::new();
    for _ in 0..20 {
        let (mut sender, message) = (login(&server, "limited").await, message.clone());
        senders.push(tokio::spawn(async move {
            sender.send(message).await;
            sender
        }));
    }
    await_paused(&server, "limited", 20.0).await;
    let mut other = login(&server, "other").await;
    other.send(&message).await;
    other.flush().await;
    server.reload(&config("bytes: 1000000000", "")).await.unwrap();
    assert!(receiver.take(20).await.iter().all(|frame| frame.payload().len() == 1_000_000));
}

#[tokio::test]
async fn a_large_message_is_counted_once() {
    let server = start(&config("messages: 1", "")).await;
    let (mut receiver, mut sender) = (receiver(&server).await, login(&server, "limited").await);
    sender.publish("data.a", &"0".repeat(500_000)).await;
    expect_in_order(&mut receiver, 1).await;
    assert_eq!(metric(&server, "delayed_messages_total", "limited").await, Some(0.0));
}

#[tokio::test]
async fn a_busy_connection_does_not_starve_another() {
    let server = start(&config("messages: 20, bytes: 100", "")).await;
    let mut receiver = login(&server, "free").await;
    receiver.subscribe("data.quiet", "1").await;
    let (mut busy, mut quiet) = (login(&server, "limited").await, login(&server, "limited").await);
    // At this limit the backlog lasts more than four minutes.
    burst(&mut busy, "d", 5000, 4).await;
    await_paused(&server, "limited", 1.0).await;
    // Larger than the bucket, and so never covered by the tokens that the busy connection leaves.
    burst(&mut quiet, "data.quiet", 1, 110).await;
    expect_in_order(&mut receiver, 1).await;
}

#[tokio::test]
async fn a_paused_connection_is_not_stale() {
    let server = start(&format!("ping_interval: '250ms'\nping_max: 7\n{}", config("bytes: 1000", ""))).await;
    let mut sender = login(&server, "limited").await;
    sender.subscribe("data.a", "1").await;
    // The pause is twice as long as the two seconds after which a silent connection is stale.
    burst(&mut sender, "data.a", 1, 5000).await;
    expect_in_order(&mut sender, 1).await;
    sender.expect_silence().await;
}

#[tokio::test]
async fn messages_of_a_client_that_has_disconnected_are_still_delivered() {
    let server = start(&config("messages: 200", "")).await;
    let (mut receiver, mut sender) = (receiver(&server).await, login(&server, "limited").await);
    burst(&mut sender, "data.a", 300, 100).await;
    drop(sender);
    expect_in_order(&mut receiver, 300).await;
}

#[tokio::test]
async fn a_reload_adds_changes_and_removes_the_limits_of_open_connections() {
    let mut server = start(&config("", "")).await;
    let (mut receiver, mut sender) = (receiver(&server).await, login(&server, "limited").await);
    let steps = [
        (config("bytes: 1", ""), "limited", config("bytes: 1000000", "")),
        (config("", "bytes: 1"), "", config("", "")),
    ];
    for (strict, user, relaxed) in steps {
        server.reload(&strict).await.unwrap();
        burst(&mut sender, "data.a", 10, 1000).await;
        await_paused(&server, user, 1.0).await;
        receiver.expect_silence().await;
        server.reload(&relaxed).await.unwrap();
        expect_in_order(&mut receiver, 10).await;
    }
    assert_eq!(metric(&server, "paused_connections", "").await, None);
}

#[tokio::test]
async fn a_paused_connection_can_be_closed() {
    let server = start(&config("bytes: 1", "")).await;
    let (mut receiver, mut sender) = (receiver(&server).await, login(&server, "limited").await);
    burst(&mut sender, "data.a", 1, 1000).await;
    await_paused(&server, "limited", 1.0).await;
    let subject = format!("$SYS.REQ.SERVER.{}.KICK", sender.info()["server_id"].as_str().unwrap());
    let request = format!("{{\"cid\":{}}}", sender.info()["client_id"]);
    let mut admin = login(&server, "sys").await;
    admin.request(&subject, "inbox", &request).await;
    sender.read_until_lost().await;
    await_paused(&server, "limited", 0.0).await;
    receiver.expect_silence().await;
}
