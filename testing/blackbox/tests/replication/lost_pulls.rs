//! Pull requests that wait on a leader that fails.

use serde_json::{Value, json};
use testkit::jetstream_cluster::{JetStreamCluster, RECOVERY, recovers};
use testkit::{Client, Server, Signal};

use crate::{monitored, target};

const CONFIG: &str = r#"
jetstream { store_dir: "%DIR%/js" }
leafnodes { listen: "127.0.0.1:-1" }
no_auth_user: owner
accounts {
  OWNER { jetstream: enabled, users: [{user: owner, password: p}]
          exports: [{service: "$JS.API.CONSUMER.MSG.NEXT.S.*", response_type: stream}] }
  GUEST { users: [{user: guest, password: p}]
          imports: [{service: {account: OWNER, subject: "$JS.API.CONSUMER.MSG.NEXT.S.*"}, to: "next.*"}] }
}
"#;

/// A client with one consumer, which uses a new inbox for each request.
struct Worker {
    client: Client,
    name: &'static str,
    prefix: &'static str,
    requests: u32,
}

impl Worker {
    async fn connect(server: &Server, user: &str, name: &'static str) -> Self {
        let mut client = Client::user(server, user, "p").await;
        client.subscribe(&format!("{name}.*"), "1").await;
        let prefix = if user == "guest" { "next" } else { "$JS.API.CONSUMER.MSG.NEXT.S" };
        Self { client, name, prefix, requests: 0 }
    }

    async fn pull(&mut self) {
        self.requests += 1;
        let Self { client, name, prefix, requests } = self;
        client.request(&format!("{prefix}.{name}"), &format!("{name}.{requests}"), "10").await;
    }

    async fn await_waiting(&self, cluster: &JetStreamCluster, via: usize) {
        recovers(&format!("the pull of {} waits", self.name), async || {
            let info = cluster.try_api(via, &format!("CONSUMER.INFO.S.{}", self.name), &Value::Null).await?;
            if info["num_waiting"] == 1 { Ok(()) } else { Err(info.to_string()) }
        })
        .await;
    }
}

/// Has workers on both followers, on a server without a replica, behind an import and on a leafnode.
async fn workers_continue_after(fault: fn(&JetStreamCluster, usize)) {
    if !target().is_myelin() {
        return testkit::skip("consumers share their stream's leader only on Myelin");
    }
    let cluster = JetStreamCluster::start_with(&target(), 4, |_| CONFIG.to_owned()).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    let replicas = cluster.await_replicas(0, "S").await;
    let other = (0..4).find(|at| !replicas.contains(at)).unwrap();
    let url = format!("nats://guest:p@{}", cluster[other].leafnode_addr());
    let leaf = monitored(&format!("leafnodes {{ remotes: [{{url: \"{url}\"}}] }}")).await;
    leaf.await_json("/leafz?subs=1", "the import is known", |leafz| leafz.to_string().contains("next.*"))
        .await;
    let mut workers = [
        Worker::connect(&cluster[replicas[1]], "owner", "first").await,
        Worker::connect(&cluster[replicas[2]], "owner", "second").await,
        Worker::connect(&cluster[other], "owner", "outside").await,
        Worker::connect(&cluster[other], "guest", "importer").await,
        Worker::connect(&leaf, "guest", "leaf").await,
    ];
    for (worker, via) in workers.iter_mut().zip([replicas[1], replicas[2], other, other, other]) {
        let request =
            json!({"stream_name": "S", "config": {"durable_name": worker.name, "ack_policy": "explicit"}});
        cluster.api(via, &format!("CONSUMER.CREATE.S.{}", worker.name), &request).await;
        worker.pull().await;
        worker.await_waiting(&cluster, other).await;
    }
    // Followers do not confirm the pull requests that they are told of. A later log entry follows them on the link.
    let request =
        json!({"stream_name": "S", "config": {"durable_name": "barrier", "ack_policy": "explicit"}});
    cluster.api(other, "CONSUMER.CREATE.S.barrier", &request).await;
    for at in &replicas[1..] {
        let has_entry = |jsz: &Value| jsz["consumers"] == workers.len() + 1;
        cluster[*at].await_json("/jsz", "the follower knows every pull request", has_entry).await;
    }

    fault(&cluster, replicas[0]);
    for worker in &mut workers {
        let status = worker.client.next_within(RECOVERY).await.expect(worker.name).message();
        assert_eq!(status.headers, "NATS/1.0 409 Leadership Change\r\n\r\n", "{}", worker.name);
        worker.pull().await;
    }
    workers[0].client.publish("S", "job").await;
    for worker in &mut workers {
        assert_eq!(worker.client.message().await.payload, "job", "{}", worker.name);
    }
}

#[tokio::test]
async fn workers_continue_after_the_leader_is_killed() {
    workers_continue_after(|cluster, leader| cluster[leader].signal(Signal::KILL)).await;
}

#[tokio::test]
async fn workers_continue_after_the_leader_is_paused() {
    workers_continue_after(|cluster, leader| cluster[leader].signal(Signal::STOP)).await;
}

#[tokio::test]
async fn workers_continue_after_the_leader_is_cut_off() {
    workers_continue_after(JetStreamCluster::isolate).await;
}
