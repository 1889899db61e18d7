//! Service latency tracking: `latency` on a service export.

use serde_json::{Value, json};
use testkit::jetstream::headers;
use testkit::{Client, Cluster, Member, Server};

use crate::cluster::pairs;
use crate::cluster::settle;
use crate::system::await_system_routes;
use crate::{server, target};

const CONFIG: &str = "accounts {
    SVC { users: [{user: s, password: s}], exports: [
      {service: all, latency: results}
      {service: shared, latency: {sampling: '100%', subject: results}}
      {service: some, latency: {sampling: 25, subject: results}}
      {service: marked, latency: {sampling: headers, subject: results}}
      {service: slow, latency: results, response_threshold: '50ms'}
      {service: plain}
    ] }
    APP { users: [{user: a, password: a}], imports: [
      {service: {account: SVC, subject: all}}
      {service: {account: SVC, subject: shared}, share: true}
      {service: {account: SVC, subject: some}}
      {service: {account: SVC, subject: marked}}
      {service: {account: SVC, subject: slow}}
      {service: {account: SVC, subject: plain}}
    ] }
    $SYS { users: [{user: sys, password: sys}] } }";

async fn subscriber(server: &Server, user: &str, name: &str, subjects: &[&str]) -> Client {
    let mut client = Client::ready_with(server, json!({"user": user, "pass": user, "name": name})).await;
    for subject in subjects {
        client.subscribe(subject, subject).await;
    }
    client
}

/// A requester, a responder and a subscriber to the metrics.
struct Setup {
    app: Client,
    service: Client,
    results: Client,
}

impl Setup {
    async fn new(near: &Server, far: &Server) -> Self {
        Self {
            app: subscriber(near, "a", "app", &["inbox"]).await,
            service: subscriber(far, "s", "service", &["all", "shared", "some", "marked", "slow", "plain"])
                .await,
            results: subscriber(near, "s", "results", &["results"]).await,
        }
    }

    /// Makes and answers a request. Returns the reply subject that the service saw.
    async fn call(&mut self, subject: &str, fields: &[(&str, &str)]) -> String {
        let block = if fields.is_empty() { "NATS/1.0\r\n\r\n".to_owned() } else { headers(fields) };
        self.app.send(format!("HPUB {subject} inbox {0} {0}\r\n{block}\r\n", block.len())).await;
        let reply = self.service.message().await.reply.unwrap();
        self.service.publish(&reply, "answer").await;
        assert_eq!(self.app.message().await.payload, "answer");
        reply
    }

    async fn metric(&mut self) -> Value {
        let metric: Value = serde_json::from_str(&self.results.message().await.payload).unwrap();
        assert_eq!(metric["type"], "io.nats.server.metric.v1.service_latency");
        assert_eq!(metric["id"].as_str().unwrap().len(), 22);
        assert_eq!(metric["requestor"]["acc"], "APP");
        assert!(metric["start"].as_str().unwrap().starts_with("20"), "{metric}");
        metric
    }

    async fn expect_failure(&mut self, status: u16, description: &str) {
        let metric = self.metric().await;
        assert_eq!((&metric["status"], &metric["description"]), (&json!(status), &json!(description)));
        assert_eq!((metric.get("responder"), &metric["total"]), (None, &json!(0)));
    }

    /// Requires that no metric is outstanding, with a request that has no reply subject as the barrier.
    async fn expect_no_metric(&mut self) {
        self.app.publish("all", "").await;
        self.service.message().await;
        self.expect_failure(400, "Bad Request").await;
    }
}

fn nanos(value: &Value) -> u64 {
    value.as_u64().unwrap()
}

#[tokio::test]
async fn an_answered_request_is_reported_once() {
    let server = server(CONFIG).await;
    let mut setup = Setup::new(&server, &server).await;
    let reply = setup.call("all", &[]).await;
    assert_eq!(reply.split('.').map(str::len).collect::<Vec<_>>(), [3, 6, 6, 8, 1], "{reply}");
    let metric = setup.metric().await;
    assert_eq!(
        (&metric["status"], metric.get("description"), metric.get("header")),
        (&json!(200), None, None)
    );
    assert_eq!(
        (&metric["responder"]["name"], &metric["responder"]["acc"]),
        (&json!("service"), &json!("SVC"))
    );
    assert_eq!(metric["requestor"].as_object().unwrap().keys().collect::<Vec<_>>(), ["acc", "rtt"]);
    let known = nanos(&metric["service"]) + nanos(&metric["system"]) + nanos(&metric["requestor"]["rtt"]);
    assert!(nanos(&metric["total"]) >= known, "{metric}");
    setup.service.publish(&reply, "again").await;
    setup.service.flush().await;
    assert!(!setup.call("plain", &[]).await.ends_with(".T"));
    setup.expect_no_metric().await;
}

#[tokio::test]
async fn a_sharing_importer_is_described_in_full() {
    let server = server(CONFIG).await;
    let mut setup = Setup::new(&server, &server).await;
    setup.call("shared", &[]).await;
    let requester = setup.metric().await["requestor"].take();
    assert_eq!((&requester["name"], &requester["user"]), (&json!("app"), &json!("a")));
    assert_eq!(requester["id"], setup.app.info()["client_id"]);
}

#[tokio::test]
async fn a_request_without_a_responder_is_reported() {
    let server = server(CONFIG).await;
    let mut setup = Setup::new(&server, &server).await;
    setup.service.op("UNSUB shared").await;
    setup.service.flush().await;
    setup.app.request("shared", "inbox", "").await;
    assert!(setup.app.message().await.headers.starts_with("NATS/1.0 503"));
    setup.expect_failure(503, "Service Unavailable").await;
    setup.expect_no_metric().await;
}

#[tokio::test]
async fn a_requester_that_gives_up_is_reported() {
    let server = server(CONFIG).await;
    let mut setup = Setup::new(&server, &server).await;
    for is_answered_late in [false, true] {
        setup.app.subscribe("once", "once").await;
        setup.app.request("all", "once", "").await;
        let reply = setup.service.message().await.reply.unwrap();
        setup.app.op("UNSUB once").await;
        setup.app.flush().await;
        if is_answered_late {
            setup.service.publish(&reply, "late").await;
        }
        setup.expect_failure(408, "Request Timeout").await;
    }
    setup.expect_no_metric().await;
}

#[tokio::test]
async fn a_subscription_that_ends_with_the_response_is_no_timeout() {
    let server = server(CONFIG).await;
    let mut setup = Setup::new(&server, &server).await;
    setup.app.op("UNSUB inbox 1").await;
    setup.call("all", &[]).await;
    assert_eq!(setup.metric().await["status"], 200);
    setup.expect_no_metric().await;
}

#[tokio::test]
async fn a_service_that_exceeds_its_threshold_is_reported() {
    let server = server(CONFIG).await;
    let mut setup = Setup::new(&server, &server).await;
    setup.app.request("slow", "inbox", "").await;
    let reply = setup.service.message().await.reply.unwrap();
    setup.expect_failure(504, "Service Timeout").await;
    setup.service.publish(&reply, "late").await;
    setup.service.flush().await;
    setup.app.expect_silence().await;
    setup.expect_no_metric().await;
}

#[tokio::test]
async fn a_percentage_reports_a_share() {
    let server = server(CONFIG).await;
    let mut setup = Setup::new(&server, &server).await;
    for _ in 0..400 {
        setup.app.request("some", "inbox", "").await;
    }
    let mut sampled = 0;
    for request in setup.service.take(400).await {
        let reply = request.message().reply.unwrap();
        sampled += usize::from(reply.ends_with(".T"));
        setup.service.publish(&reply, "").await;
    }
    // Seven standard deviations around 100.
    assert!((40..=165).contains(&sampled), "{sampled}");
    for _ in 0..sampled {
        assert_eq!(setup.metric().await["status"], 200);
    }
    setup.expect_no_metric().await;
}

#[tokio::test]
async fn tracing_headers_select_requests_and_are_copied() {
    let server = server(CONFIG).await;
    let mut setup = Setup::new(&server, &server).await;
    let table: [(&[(&str, &str)], Value); 9] = [
        (
            &[("uber-trace-id", "a:b:c:1"), ("uberctx-k", "v")],
            json!({"Uber-Trace-Id": ["a:b:c:1"], "Uberctx-K": ["v"]}),
        ),
        (&[("X-B3-Sampled", "1"), ("Other", "x")], json!({"X-B3-Sampled": ["1"]})),
        (
            &[("X-B3-TraceId", "t"), ("X-B3-SpanId", "s")],
            json!({"X-B3-Traceid": ["t"], "X-B3-Spanid": ["s"]}),
        ),
        (&[("b3", "t-s-1-p")], json!({"B3": ["t-s-1-p"]})),
        (
            &[("traceparent", "00-t-s-01"), ("tracestate", "x")],
            json!({"Traceparent": ["00-t-s-01"], "Tracestate": ["x"]}),
        ),
        (&[("traceparent", "00-t-s-00")], Value::Null),
        (&[("X-B3-Sampled", "0"), ("X-B3-TraceId", "t")], Value::Null),
        (&[("b3", "0")], Value::Null),
        (&[], Value::Null),
    ];
    for (fields, expected) in table {
        assert_eq!(setup.call("marked", fields).await.ends_with(".T"), !expected.is_null(), "{fields:?}");
        if !expected.is_null() {
            assert_eq!(setup.metric().await["header"], expected);
        }
    }
    setup.expect_no_metric().await;
}

#[tokio::test]
async fn a_reload_turns_tracking_on_and_off() {
    let without = CONFIG
        .replace("{service: shared, latency: {sampling: '100%', subject: results}}", "{service: shared}");
    let mut server = server(&without).await;
    let mut setup = Setup::new(&server, &server).await;
    server.reload(CONFIG).await.unwrap();
    setup.call("shared", &[]).await;
    assert_eq!(setup.metric().await["status"], 200);
    server.reload(&without).await.unwrap();
    assert!(!setup.call("shared", &[]).await.ends_with(".T"));
}

#[tokio::test]
async fn the_server_of_the_responder_adds_its_half() {
    for pair in pairs() {
        let cluster =
            Cluster::start(pair.iter().map(|target| Member::new(target).top(CONFIG)).collect()).await;
        let mut setup = Setup::new(&cluster[0], &cluster[1]).await;
        settle(&mut setup.results, &mut setup.service).await;
        await_system_routes(cluster.servers(), "sys").await;
        for _ in 0..20 {
            setup.call("all", &[]).await;
            let metric = setup.metric().await;
            let responder = &metric["responder"];
            assert_eq!(metric["status"], 200);
            assert_eq!(
                (&responder["name"], &responder["server"]),
                (&json!("service"), &json!("n1")),
                "{metric}"
            );
            assert!(nanos(&metric["total"]) > nanos(&metric["service"]), "{metric}");
        }
        setup.expect_no_metric().await;
    }
}

#[tokio::test]
async fn a_metric_is_sent_even_if_the_half_of_the_peer_never_arrives() {
    if !target().is_myelin() {
        return eprintln!("skipped: nats-server sends no metric in this case");
    }
    let member =
        || Member::new(&target()).top(CONFIG).cluster("permissions: { export: { deny: '$SYS.LATENCY.>' } }");
    let cluster = Cluster::start(vec![member(), member()]).await;
    let mut setup = Setup::new(&cluster[0], &cluster[1]).await;
    settle(&mut setup.results, &mut setup.service).await;
    setup.call("all", &[]).await;
    let metric = setup.metric().await;
    assert_eq!(
        (&metric["status"], metric.get("responder"), &metric["system"]),
        (&json!(200), None, &json!(0))
    );
    setup.expect_no_metric().await;
}

#[tokio::test]
async fn a_metric_that_reaches_a_measured_service_causes_no_further_metric() {
    if !target().is_myelin() {
        return eprintln!("skipped: nats-server publishes metrics about these metrics without end");
    }
    let config = "accounts {
        A { users: [{user: a, password: a}], exports: [{service: to_a, latency: to_b}]
            imports: [{service: {account: B, subject: to_b}}] }
        B { users: [{user: b, password: b}], exports: [{service: to_b, latency: to_a}]
            imports: [{service: {account: A, subject: to_a}}] } }";
    let server = server(config).await;
    let mut client = subscriber(&server, "a", "a", &["to_a"]).await;
    client.publish("to_b", "").await;
    assert!(client.message().await.payload.contains("\"status\":400"));
    client.expect_silence().await;
}
