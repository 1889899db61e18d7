//! The example of the documentation, and messages through it.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::{World, example};
use crate::cluster::NatsCluster;
use crate::command::Background;
use crate::wait;

pub(super) fn becomes_ready(world: &World) -> Result<()> {
    let cluster = example(world)?;
    cluster.check_mesh(3)?;
    wait::until("the columns match the servers", super::READY_LIMIT, || check_columns(&cluster))?;
    for name in ["nc", "nats"] {
        let list = cluster.kubectl(&["get", name, "--output=name"])?;
        ensure!(list.trim() == "natscluster.myelin.dev/demo", "kubectl get {name} lists {list:?}");
    }
    // The namespace really admits restricted pods only: servers and operator are such.
    let privileged = ["run", "intruder", "--image=myelin/broker:dev", "--privileged", "--restart=Never"];
    let refused = cluster.try_kubectl(&privileged)?.failure()?;
    ensure!(refused.contains("violates PodSecurity \"restricted"), "{refused}");
    Ok(())
}

/// The columns that kubectl prints say what the servers say themselves.
fn check_columns(cluster: &NatsCluster<'_>) -> Result<()> {
    let table = cluster.kubectl(&["get", "natscluster", "demo", "--output=wide"])?;
    let mut lines = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let header = lines.next().context("an empty table")?;
    let row = lines.next().context("a table without a row")?;
    let expected =
        ["NAME", "READY", "RUNNING", "DESIRED", "VERSION", "STATUS", "AGE", "CONFIG", "IMAGE", "JETSTREAM"];
    ensure!(
        header == [&expected[..7], &["MESSAGE"], &expected[7..], &["BACKUP", "META", "LEADER"]].concat(),
        "{table}"
    );
    let varz = cluster.monitoring(0, "varz")?;
    let version = env!("CARGO_PKG_VERSION");
    let config = varz["metadata"]["k8s-config-hash"].as_str().context("varz without the hash")?;
    ensure!(row.len() == expected.len() + 1 && row[10].starts_with("demo-"), "{table}");
    ensure!(row[..6] == ["demo", "True", "3", "3", version, "Idle"], "{table}");
    ensure!(row[7..9] == [config, super::BROKER_IMAGE], "{table} does not have {config}");
    Ok(())
}

pub(super) fn serves_the_console(world: &World) -> Result<()> {
    let cluster = example(world)?;
    let mut kubectl = cluster.kubernetes.kubectl_command();
    let mut forward = Background::start(kubectl.args([
        "port-forward",
        "--namespace",
        cluster.namespace,
        "pod/demo-0",
        ":8080",
    ]))?;
    let page = wait::until("the console answers", super::READY_LIMIT, || {
        forward.check_running()?;
        let lines = forward.lines();
        let address = lines.iter().find_map(|line| line.strip_prefix("Forwarding from ")?.split(' ').next());
        let mut stream = TcpStream::connect(address.context("no port is forwarded")?)?;
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        stream.write_all(b"GET /console/ HTTP/1.1\r\nHost: localhost:8080\r\n\r\n")?;
        Ok(std::io::read_to_string(stream)?)
    })?;
    ensure!(page.starts_with("HTTP/1.1 200") && page.contains("<html"), "{page}");
    // The API server's proxy dials the pod's address, as another pod would.
    let url = format!("/api/v1/namespaces/{}/pods/demo-0:8080/proxy/console/", cluster.namespace);
    let refusal = cluster.kubernetes.try_kubectl(&["get", "--raw", &url], "")?.failure()?;
    ensure!(refusal.contains("connection refused"), "{refusal}");
    Ok(())
}

pub(super) fn message_crosses(world: &World) -> Result<()> {
    let cluster = example(world)?;
    cluster.send_across(0, 1)?;
    cluster.send_across(2, 0)
}

pub(super) fn request_is_answered(world: &World) -> Result<()> {
    let cluster = example(world)?;
    let mut responder = cluster.start_nats(2, &["reply", "ask.for.help", "help is on its way"])?;
    let answer = wait::until("a request is answered", Duration::from_secs(30), || {
        responder.check_running()?;
        let answer = cluster.nats(1, &["request", "ask.for.help", "please", "--raw", "--timeout=2s"])?;
        ensure!(!answer.is_empty(), "there is no responder yet");
        Ok(answer)
    })?;
    ensure!(answer.trim() == "help is on its way", "the answer was {answer:?}");
    drop(responder);
    // Nobody is there to answer any more, and the client learns so at once.
    wait::until("a request finds nobody", Duration::from_secs(20), || {
        let request = ["request", "ask.for.help", "please", "--raw", "--timeout=10s"];
        let output = cluster.try_nats(1, &request)?.whole_success()?;
        ensure!(output.contains("No responders are available"), "{output}");
        Ok(())
    })
}
