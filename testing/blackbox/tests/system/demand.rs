//! Counts of what is published, whether anybody listens or not. The reference has no such request.

use serde_json::{Value, json};
use testkit::{Client, Cluster, Member, Server};

use super::{await_system_routes, server_id, system_client};
use crate::{server, target};

const CONFIG: &str = "accounts {
    A { users: [{user: a, password: a}], exports: [{service: \"work.shared\"}] }
    B { users: [{user: b, password: b}], imports: [{service: {account: A, subject: \"work.shared\"}, to: \"from.a\"}] }
    $SYS { users: [{user: s, password: s}] }
}";

/// What is published at the server that this client is connected to.
async fn published(system: &mut Client, subjects: &[&str]) -> Vec<u64> {
    let subject = format!("$SYS.REQ.SERVER.{}.DEMANDZ", server_id(system));
    let answer = system.ask(&subject, &json!({"acc": "A", "subjects": subjects}).to_string()).await;
    let counts = answer["data"]["subjects"].as_array().unwrap_or_else(|| panic!("{answer}"));
    let of = |(subject, count): (&&str, &Value)| {
        assert_eq!(count["subject"], **subject);
        count["published"].as_u64().unwrap()
    };
    subjects.iter().zip(counts).map(of).collect()
}

async fn requester(server: &Server, name: &str) -> Client {
    let login = json!({"user": name, "pass": name, "headers": true, "no_responders": true});
    let mut client = Client::ready_with(server, login).await;
    client.subscribe("_INBOX.r", "r").await;
    client
}

/// Sends a request and wants to hear that nobody is there for it.
async fn lost(client: &mut Client, subject: &str) {
    client.request(subject, "_INBOX.r", "x").await;
    let headers = client.message().await.headers;
    assert!(headers.starts_with("NATS/1.0 503"), "{headers}");
}

#[tokio::test]
async fn what_nobody_hears_is_counted_and_is_told_to_have_no_responder() {
    if !target().is_myelin() {
        return;
    }
    let server = server(CONFIG).await;
    let mut system = system_client(&server).await;
    let mut client = requester(&server, "a").await;
    lost(&mut client, "work.a").await;
    assert_eq!(published(&mut system, &["work.*", "work.b"]).await, [0, 0], "counted from now on");
    lost(&mut client, "work.a").await;
    lost(&mut client, "work.b").await;
    client.publish("work.b", "no answer wanted").await;
    client.publish("other", "x").await;
    client.flush().await;
    assert_eq!(published(&mut system, &["work.*", "work.b"]).await, [3, 2]);

    let mut worker = Client::user(&server, "a", "a").await;
    worker.queue_subscribe("work.*", "workers", "1").await;
    worker.flush().await;
    client.publish("work.a", "heard").await;
    assert_eq!(worker.message().await.payload, "heard");
    assert_eq!(published(&mut system, &["work.b", "work.*"]).await, [2, 4]);
}

#[tokio::test]
async fn requests_of_another_account_are_counted_where_the_service_is() {
    if !target().is_myelin() {
        return;
    }
    let server = server(CONFIG).await;
    let mut system = system_client(&server).await;
    published(&mut system, &["work.>"]).await;
    let mut client = requester(&server, "b").await;
    lost(&mut client, "from.a").await;
    assert_eq!(published(&mut system, &["work.>"]).await, [1]);
}

#[tokio::test]
async fn each_server_counts_what_is_published_to_it() {
    if !target().is_myelin() {
        return;
    }
    let member = || Member::new(&target()).top(CONFIG);
    let cluster = Cluster::start(vec![member(), member()]).await;
    await_system_routes(cluster.servers(), "s").await;
    let [one, other] = cluster.servers() else { panic!("two servers") };
    let (mut at_one, mut at_other) = (system_client(one).await, system_client(other).await);
    published(&mut at_one, &["work.a"]).await;
    published(&mut at_other, &["work.a"]).await;
    let mut worker = Client::user(other, "a", "a").await;
    worker.subscribe("work.a", "1").await;
    worker.flush().await;
    let mut client = Client::user(one, "a", "a").await;
    // The interest of the other server takes a moment to come.
    let mut sent = 0;
    loop {
        client.publish("work.a", "x").await;
        sent += 1;
        if worker.next_within(std::time::Duration::from_millis(100)).await.is_some() {
            break;
        }
    }
    // The one that arrived need not be the last one that was sent.
    client.flush().await;
    assert_eq!(published(&mut at_one, &["work.a"]).await, [sent]);
    assert_eq!(published(&mut at_other, &["work.a"]).await, [0]);
    let mut answers = Vec::new();
    at_one.subscribe("_INBOX.all", "all").await;
    at_one.request("$SYS.REQ.ACCOUNT.A.DEMANDZ", "_INBOX.all", r#"{"subjects":["work.a"]}"#).await;
    for _ in 0..2 {
        let answer: Value = serde_json::from_str(&at_one.message().await.payload).unwrap();
        answers.push(answer["data"]["subjects"][0]["published"].as_u64().unwrap());
    }
    answers.sort_unstable();
    assert_eq!(answers, [0, sent]);
}

#[tokio::test]
async fn what_cannot_be_counted_is_refused() {
    if !target().is_myelin() {
        return;
    }
    let server = server(CONFIG).await;
    let mut system = system_client(&server).await;
    let answer = system.ask("$SYS.REQ.ACCOUNT.nope.DEMANDZ", r#"{"subjects":["a"]}"#).await;
    assert_eq!(answer["error"]["description"], "Account nope does not exist", "{answer}");
    assert!(answer["data"].is_null(), "{answer}");
    let body = json!({"subjects": ["a..b", "", vec!["t"; 2100].join("."), "a.b"]}).to_string();
    let answer = system.ask("$SYS.REQ.ACCOUNT.A.DEMANDZ", &body).await;
    let counts = answer["data"]["subjects"].as_array().unwrap();
    for count in &counts[..3] {
        assert_eq!(count["error"], "invalid subject", "{answer}");
    }
    assert!(counts[3].get("error").is_none(), "the others are counted: {answer}");
    let mut client = requester(&server, "a").await;
    lost(&mut client, "$SYS.REQ.ACCOUNT.A.DEMANDZ").await;
}
