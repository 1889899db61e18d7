//! One set of manifests is applied and pruned as a GitOps controller would, while the cluster's namespace is lost twice.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::workers::{autoscaler, await_workers, backlog, deployment};
use super::{READY_LIMIT, World, jetstream_object, users};
use crate::bucket::Bucket;
use crate::cluster::NatsCluster;
use crate::kubernetes::{CALL_LIMIT, Kubernetes};
use crate::node_pool::with_nodes;
use crate::session::Session;
use crate::stream_load::{STREAM, StreamLoad};
use crate::worker::{DONE, WORK, Worker};
use crate::{command, wait};

/// The namespace of the cluster, and of a stream and a bucket in its inline account.
const HOME: &str = "e2e-gitops";
/// The namespace of an application with its account, user, streams and consumer.
const TEAM: &str = "e2e-team";
const KINDS: &str = "streams,consumers,keyvalues";
/// The autoscaled workers that help the application.
const HELPERS: &str = "helpers";
/// The jobs of a round, which take the application half a minute alone.
const JOBS: usize = 150;

pub(super) fn renamed_and_lost_twice(world: &World) -> Result<()> {
    let kubernetes = &world.kubernetes;
    let _bucket = Bucket::start(kubernetes)?;
    with_nodes(kubernetes, true, || {
        Worker::Abrupt.load_image(kubernetes)?;
        let (user, password) = ("load".to_owned(), "load-password".to_owned());
        let cluster = NatsCluster { kubernetes, namespace: HOME, name: "nats", user, password };
        let platform = platform(&cluster)?;
        synchronize(&cluster, &platform, "first")?;
        let tenant = start_application(&cluster)?;
        let output = "--output=jsonpath={.items[*].status.containerStatuses[*].containerID}";
        let application =
            || kubernetes.kubectl(&["get", "pods", "--selector=app=work", "--namespace", TEAM, output]);
        let process = application()?;
        let mut load = StreamLoad::resume(&cluster)?;
        write_and_check(&cluster, &tenant, 1)?;
        synchronize(&cluster, &platform, "renamed")?;
        write_and_check(&cluster, &tenant, 2)?;
        for round in [3, 4] {
            let backed_up = Instant::now();
            await_backup(&cluster)?;
            kubernetes.kubectl(&["delete", "namespace", HOME, "--timeout=240s"])?;
            load.stop()?;
            synchronize(&cluster, &platform, "renamed")?;
            let (kept, lost) = load.verify_until(3, backed_up)?;
            eprintln!(
                "{kept} acknowledged messages are back, and {} from after the backup are not",
                lost.len()
            );
            load = StreamLoad::resume(&cluster)?;
            write_and_check(&cluster, &tenant, round)?;
        }
        load.verify(3)?;
        ensure!(application()? == process, "the application was restarted");
        kubernetes.kubectl(&["delete", "namespace", TEAM, HOME, "--timeout=240s"]).map(drop)
    })
}

/// The NatsCluster, followed by the Secrets that a secret store would deliver.
fn platform(cluster: &NatsCluster<'_>) -> Result<Vec<Value>> {
    let mut object = jetstream_object(3, "256Mi");
    let spec = &mut object["spec"];
    spec["suppliedSecrets"] = json!(true);
    spec["allowedNamespaces"] = json!({"names": [TEAM]});
    spec["bootstrap"] = json!({"restore": {}, "fromNewest": true});
    spec["backup"] = json!({
        "url": "s3://backups/gitops", "endpoint": Bucket::endpoint(), "credentials": {"secretName": "s3"}, "interval": "10s",
    });
    let secret = |name, data| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data});
    Ok(vec![
        object,
        users(&[(&cluster.user, &cluster.password)]),
        secret("s3", json!({"ACCESS_KEY_ID": "my-access-key", "SECRET_ACCESS_KEY": "my-secret-key"})),
        secret(
            "nats-operator",
            json!({"username": "myelin-operator", "password": "p".repeat(32), "salt": "s"}),
        ),
        secret("nats-ca", authority(cluster.kubernetes)?),
    ])
}

fn authority(kubernetes: &Kubernetes) -> Result<Value> {
    let (mut openssl, key) = (Command::new("openssl"), kubernetes.scratch_file("ca.key"));
    openssl
        .args("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=own -keyout".split(' '))
        .arg(&key);
    let certificate = command::run(&mut openssl, "", CALL_LIMIT)?.success()?;
    Ok(json!({"tls.crt": certificate, "tls.key": std::fs::read_to_string(key)?}))
}

/// Applies everything with this prefix of names, prunes the resources with another, and waits until all are Ready.
fn synchronize(cluster: &NatsCluster<'_>, platform: &[Value], prefix: &str) -> Result<()> {
    let kubernetes = cluster.kubernetes;
    let (reference, account) =
        (json!({"name": cluster.name, "namespace": HOME}), json!({"kind": "NatsAccount", "name": "team"}));
    let tenant = |kind, spec| json!({"apiVersion": "myelin.dev/v1alpha1", "kind": kind, "metadata": {"name": "team"}, "spec": spec});
    let asset = |kind, name: &str, mut spec: Value| {
        spec["replicas"] = json!(3);
        let metadata = json!({"name": format!("{prefix}-{name}"), "labels": {"prefix": prefix}});
        json!({"apiVersion": "jetstream.nats.io/v1beta2", "kind": kind, "metadata": metadata, "spec": spec})
    };
    let mut home = platform.to_vec();
    home.extend([
        asset("Stream", "orders", json!({"clusterRef": reference, "name": "orders", "storage": "file"})),
        asset("Stream", STREAM, json!({"clusterRef": reference, "name": STREAM, "storage": "file"})),
        asset("KeyValue", "kv", json!({"clusterRef": reference, "bucket": "kv", "storage": "file"})),
    ]);
    let consumer =
        json!({"accountRef": account, "streamName": WORK, "durableName": WORK, "ackPolicy": "explicit"});
    let team = vec![
        tenant("NatsAccount", json!({"clusterRef": reference, "jetstream": {"maxFile": "1Gi"}})),
        tenant("NatsUser", json!({"accountRef": {"name": "team"}})),
        asset(
            "Stream",
            WORK,
            json!({"accountRef": account, "name": WORK, "subjects": ["work.>"], "storage": "file"}),
        ),
        asset("Stream", DONE, json!({"accountRef": account, "name": DONE, "storage": "file"})),
        asset("Consumer", WORK, consumer),
    ];
    for (namespace, items) in [(HOME, home), (TEAM, team)] {
        kubernetes.create_namespace(namespace)?;
        kubernetes.apply(namespace, &json!({"apiVersion": "v1", "kind": "List", "items": items}))?;
        kubernetes.kubectl(&[
            "delete",
            KINDS,
            "--namespace",
            namespace,
            &format!("--selector=prefix!={prefix}"),
        ])?;
    }
    cluster.await_ready(3, READY_LIMIT)?;
    [HOME, TEAM].into_iter().try_for_each(|namespace| {
        let kinds = format!("{KINDS},natsusers");
        kubernetes
            .kubectl(&[
                "wait",
                &kinds,
                "--all",
                "--namespace",
                namespace,
                "--for=condition=Ready",
                "--timeout=90s",
            ])
            .map(drop)
    })
}

/// Starts a worker with the credentials that the NatsUser has now. Returns the cluster as that user sees it.
fn start_application<'a>(cluster: &NatsCluster<'a>) -> Result<NatsCluster<'a>> {
    let value = |key: &str| {
        let output = format!("--output=go-template={{{{.data.{key} | base64decode}}}}");
        cluster.kubernetes.kubectl(&["get", "secret", "team-nats", "--namespace", TEAM, &output])
    };
    let team =
        NatsCluster { namespace: TEAM, user: value("username")?, password: value("password")?, ..*cluster };
    let address = format!("{}:4222", cluster.service());
    let [mut worker, helpers] = [WORK, HELPERS].map(|name| deployment(&team, name, Worker::Abrupt, &address));
    let mut scaler =
        autoscaler(HELPERS, &backlog(json!({"accountRef": {"kind": "NatsAccount", "name": "team"}})));
    scaler["spec"]["maxReplicas"] = json!(1);
    worker["spec"]["replicas"] = json!(1);
    for object in [worker, helpers, scaler] {
        cluster.kubernetes.apply(TEAM, &object)?;
    }
    await_workers(&team, WORK, 1)?;
    Ok(NatsCluster { namespace: HOME, ..team })
}

/// Adds a message, a key and jobs, and checks that those of all rounds are there.
fn write_and_check(cluster: &NatsCluster<'_>, tenant: &NatsCluster<'_>, round: usize) -> Result<()> {
    let (mut own, mut team) = (Session::new(cluster)?, Session::new(tenant)?);
    own.request("orders", &round.to_string())?;
    own.request(&format!("$KV.kv.{round}"), "x")?;
    let orders = BTreeSet::from_iter(own.read("orders")?);
    let keys = own.request("$JS.API.STREAM.INFO.KV_kv", "")?["state"]["messages"].take();
    ensure!(
        orders.len() == round && keys == round,
        "round {round} has the orders {orders:?} and {keys} keys"
    );
    wait::until("the application has logged in and asks for jobs", READY_LIMIT, || {
        let consumer = team.request(&format!("$JS.API.CONSUMER.INFO.{WORK}.{WORK}"), "")?;
        ensure!(consumer["num_waiting"] != 0, "{consumer}");
        Ok(())
    })?;
    for job in (round - 1) * JOBS..round * JOBS {
        team.request("work.job", &format!("{job:04}"))?;
    }
    let application =
        NatsCluster { namespace: TEAM, user: String::new(), password: String::new(), ..*tenant };
    await_workers(&application, HELPERS, 1)?;
    await_workers(&application, HELPERS, 0)?;
    let mut done = team.read(DONE)?;
    done.sort();
    ensure!(
        done == Vec::from_iter((0..round * JOBS).map(|job| format!("{job:04}"))),
        "the jobs done are {done:?}"
    );
    Ok(())
}

fn await_backup(cluster: &NatsCluster<'_>) -> Result<()> {
    let now = command::run(Command::new("date").args(["-u", "+%FT%TZ"]), "", CALL_LIMIT)?.success()?;
    wait::until("the backup has everything", READY_LIMIT, || {
        let backup = cluster.object()?["status"]["backup"].take();
        ensure!(backup["recoverableUntil"].as_str() > Some(now.trim()), "{backup}");
        Ok(())
    })
}
