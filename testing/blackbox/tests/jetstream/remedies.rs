//! A damaged catalogue, and the errors with which a store is refused. Each remedy is followed as it is printed.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{ACCOUNTS, CONFIG, JetStreamCluster, recovers};
use testkit::{Builder, Server, Target, tools};

use super::snapshot_cli::run;
use super::storage::{store, stream_dirs};

const CATALOGUES: [&str; 2] = ["catalogue", "catalogue-copy"];

fn myelin() -> Target {
    Target::myelin()
}

/// Flips one bit, or flips it back.
fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
}

async fn add_stream(server: &Server, name: &str) {
    let mut js = JetStream::connect(server).await;
    js.stream(json!({"name": name})).await;
    js.publish(name, "kept").await;
}

/// A stopped server with the stream `A`.
async fn stopped(config: &str) -> Server {
    let mut server = Builder::new(&myelin()).config(config).monitoring().start().await;
    add_stream(&server, "A").await;
    server.stop().await;
    server
}

async fn assert_starts_with(server: &mut Server, streams: &[&str]) {
    server.restart().await;
    let mut js = JetStream::connect(server).await;
    assert_eq!(js.ok("STREAM.NAMES", Value::Null).await["total"], streams.len());
    for name in streams {
        assert_eq!(
            js.ok(&format!("STREAM.MSG.GET.{name}"), json!({"seq": 1})).await["message"]["data"],
            "a2VwdA=="
        );
    }
}

async fn refusal(server: &mut Server, remedy: &str) -> String {
    let finished = server.restart_in_vain().await;
    assert!(finished.code == Some(1) && finished.stderr.contains(remedy), "{}", finished.stderr);
    finished.stderr
}

/// Follows "move PATH away".
fn move_away(server: &Server, error: &str) {
    let path = error.rsplit_once(" move ").unwrap().1.split_once(" away").unwrap().0;
    assert!(Path::new(path).starts_with(server.dir()), "{error}");
    fs::rename(path, server.dir().join("moved")).unwrap();
}

#[tokio::test]
async fn either_catalogue_file_is_restored_from_the_other() {
    let damages: [fn(&Path); 3] =
        [flip, |path| fs::write(path, "").unwrap(), |path| fs::remove_file(path).unwrap()];
    for config in [CONFIG, "jetstream { store_dir: \"%DIR%/js\", key: secret }"] {
        let mut server = stopped(config).await;
        server.restart().await;
        add_stream(&server, "IN_WAL").await;
        for (damage, file) in damages.iter().flat_map(|damage| CATALOGUES.map(|file| (damage, file))) {
            // A clean stop would write both files.
            server.kill().await;
            damage(&store(&server).join(file));
            assert_starts_with(&mut server, &["A", "IN_WAL"]).await;
        }
    }
}

#[tokio::test]
async fn without_an_intact_catalogue_the_file_is_restored_or_the_store_moved_away() {
    let mut server = stopped(CONFIG).await;
    let files = CATALOGUES.map(|file| store(&server).join(file));
    files.iter().for_each(|file| flip(file));
    refusal(&mut server, "restore the file from a snapshot").await;
    flip(&files[0]);
    assert_starts_with(&mut server, &["A"]).await;

    server.stop().await;
    files.iter().for_each(|file| fs::remove_file(file).unwrap());
    let error = refusal(&mut server, "away to start without streams").await;
    move_away(&server, &error);
    assert_starts_with(&mut server, &[]).await;
}

/// The previous release leaves the copy as it is.
#[tokio::test]
async fn an_outdated_copy_is_used_only_on_request() {
    let mut server = stopped(CONFIG).await;
    let [file, copy] = CATALOGUES.map(|file| store(&server).join(file));
    let outdated = fs::read(&copy).unwrap();
    server.restart().await;
    add_stream(&server, "NEWER").await;
    server.stop().await;
    fs::write(&copy, &outdated).unwrap();
    assert_starts_with(&mut server, &["A", "NEWER"]).await;
    assert_ne!(fs::read(&copy).unwrap(), outdated);

    server.stop().await;
    fs::write(&copy, &outdated).unwrap();
    flip(&file);
    let error = refusal(&mut server, "only an earlier state is readable").await;
    move_away(&server, &error);
    assert_starts_with(&mut server, &["A"]).await;
    server.await_log("its files are kept and not used").await;
    assert_eq!(stream_dirs(&server).len(), 2);
}

#[tokio::test]
async fn a_store_without_its_identity_gets_it_back_or_rejoins_empty() {
    let mut cluster = JetStreamCluster::start(&myelin(), 3).await;
    cluster.api(0, "STREAM.CREATE.A", &json!({"name": "A", "num_replicas": 3})).await;
    JetStream::connect(&cluster[0]).await.publish("A", "kept").await;
    let files = ["identity", "identity-copy"].map(|file| store(&cluster[2]).join(file));
    cluster[2].stop().await;
    files.iter().for_each(|file| flip(file));
    refusal(&mut cluster[2], "restore the files `identity` and `identity-copy`").await;
    files.iter().for_each(|file| flip(file));
    cluster[2].restart().await;
    cluster.await_healthy().await;

    cluster[2].stop().await;
    files.iter().for_each(|file| fs::remove_file(file).unwrap());
    refusal(&mut cluster[2], "move the store away to rejoin empty").await;
    fs::rename(store(&cluster[2]), cluster[2].dir().join("moved")).unwrap();
    cluster[2].restart().await;
    cluster.await_healthy().await;
    cluster.assert_same_digest("A", &cluster.await_replicas(0, "A").await).await;
}

#[tokio::test]
async fn a_member_runs_standalone_after_the_others_are_removed() {
    let mut cluster = JetStreamCluster::start(&myelin(), 2).await;
    add_stream(&cluster[0], "A").await;
    let at = cluster.stream_leader(0, "A").await;
    let clustered = cluster.config(at, &format!("{CONFIG}{ACCOUNTS}"));
    cluster[at].stop().await;
    cluster[at].write_config(CONFIG);
    refusal(&mut cluster[at], "first remove the other servers").await;
    cluster[at].write_config(&clustered);
    cluster[at].restart().await;
    cluster.await_healthy().await;

    let other = json!({"peer": format!("n{}", 1 - at)});
    recovers("the removal", async || cluster.try_system_api(at, "SERVER.REMOVE", &other).await).await;
    cluster[at]
        .await_json("/jsz", "it is the only voter", |jsz| jsz["meta_cluster"]["quorum_needed"] == 1)
        .await;
    cluster[at].stop().await;
    let mut alone = Builder::new(&myelin())
        .config(format!("jetstream {{ store_dir: {:?} }}", cluster.store_dir(at)))
        .start()
        .await;
    add_stream(&alone, "B").await;
    alone.stop().await;
    flip(&store(&cluster[at]).join("catalogue"));
    assert_starts_with(&mut alone, &["A", "B"]).await;
}

#[tokio::test]
async fn a_store_of_nats_server_is_copied_from_the_running_server() {
    let (Some(reference), Some(nats)) = (crate::reference(), tools::nats()) else { return };
    let old = Server::start(&reference, CONFIG).await;
    add_stream(&old, "A").await;
    let on_its_store = format!("jetstream {{ store_dir: {:?} }}", old.dir().join("js"));
    let error = Builder::new(&myelin()).config(on_its_store).run().await.stderr;
    let commands = Vec::from_iter(error.lines().last().unwrap().split('`').skip(1).step_by(2));
    assert_eq!(commands, ["myelin migrate", "nats backup account", "nats backup restore account"], "{error}");

    let mut restored = Server::start(&myelin(), CONFIG).await;
    let backup = old.dir().join("backup").display().to_string();
    run(&nats, &old, &["backup", "account", &backup, "--force"]).await;
    run(&nats, &restored, &["backup", "restore", "account", &backup]).await;

    let mut migrated = Server::start(&myelin(), CONFIG).await;
    let [from, to] = [&old, &migrated].map(|server| format!("nats://{}", server.client_addr()));
    let mut migrate = tokio::process::Command::new(testkit::broker());
    let output = migrate.args(["migrate", "--cutover", "--from", &from, "--to", &to]).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");

    for server in [&mut restored, &mut migrated] {
        server.stop().await;
        assert_starts_with(server, &["A"]).await;
    }
}
