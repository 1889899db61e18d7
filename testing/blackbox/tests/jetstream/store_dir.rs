//! The store directory: its lock, its default, its permissions, and files of nats-server in it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::{Builder, Server};

use super::files;
use crate::target;

fn on(store_dir: &Path) -> Builder {
    Builder::new(&target()).config(format!("jetstream {{ store_dir: \"{}\" }}", store_dir.display()))
}

async fn refusal(store_dir: &Path) -> String {
    let finished = on(store_dir).run().await;
    assert_eq!(finished.code, Some(1), "{}", finished.stderr);
    finished.stdout + &finished.stderr
}

async fn after_crash(server: &mut Server) -> JetStream {
    server.kill().await;
    server.restart().await;
    JetStream::connect(server).await
}

#[tokio::test]
async fn a_second_server_on_a_store_is_refused_before_it_writes() {
    if !target().is_myelin() {
        return;
    }
    let store = tempfile::tempdir().unwrap();
    let mut first = on(store.path()).start().await;
    let mut js = JetStream::connect(&first).await;
    js.stream(json!({"name": "S"})).await;
    js.publish("S", "before").await;
    let before = files(store.path());
    let message = refusal(store.path()).await;
    assert!(message.contains("jetstream is in use by another process"), "{message}");
    assert_eq!(files(store.path()), before);
    js.publish("S", "after").await;
    assert_eq!(after_crash(&mut first).await.publish("S", "next").await, 3);
    first.stop().await;
    let second = on(store.path()).start().await;
    assert_eq!(JetStream::connect(&second).await.publish("S", "second").await, 4);
}

#[tokio::test]
async fn the_default_store_has_a_warning_and_no_fallback() {
    if !target().is_myelin() {
        return;
    }
    let temporary = tempfile::tempdir().unwrap();
    let builder = || Builder::new(&target()).args(["-js"]).env("TMPDIR", temporary.path().to_str().unwrap());
    let mut server = builder().start().await;
    JetStream::connect(&server).await.stream(json!({"name": "S"})).await;
    let log = server.log();
    assert!(log.contains("could be lost on system reboot") && log.contains("/nats/jetstream"), "{log}");
    let second = builder().run().await;
    assert_eq!(second.code, Some(1));
    assert!(second.stderr.contains("nats/jetstream is in use by another process"), "{}", second.stderr);
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 1);
    assert_eq!(after_crash(&mut server).await.ok("STREAM.NAMES", Value::Null).await["streams"], json!(["S"]));
}

#[tokio::test]
async fn the_default_store_is_an_existing_one_and_never_that_of_nats_server() {
    if !target().is_myelin() {
        return;
    }
    let temporary = tempfile::tempdir().unwrap();
    let builder = || Builder::new(&target()).args(["-js"]).env("TMPDIR", temporary.path().to_str().unwrap());
    let foreign = temporary.path().join("nats/jetstream/$G/streams/S");
    fs::create_dir_all(&foreign).unwrap();
    fs::write(foreign.join("meta.inf"), "{}").unwrap();
    let refused = builder().run().await;
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("is a stream of nats-server"), "{}", refused.stderr);
    assert_eq!(files(temporary.path()).len(), 1);

    let mut old = on(&temporary.path().join("myelin")).start().await;
    JetStream::connect(&old).await.stream(json!({"name": "OLD"})).await;
    old.stop().await;
    let server = builder().start().await;
    assert_eq!(JetStream::connect(&server).await.publish("OLD", "x").await, 1);
}

#[tokio::test]
async fn an_empty_volume_at_the_first_default_is_used_unless_the_store_is_at_the_other() {
    if !target().is_myelin() {
        return;
    }
    for (has_nats_store, expected) in [(false, "myelin"), (true, "nats")] {
        let temporary = tempfile::tempdir().unwrap();
        if has_nats_store {
            on(&temporary.path().join("nats")).start().await.stop().await;
        }
        fs::create_dir(temporary.path().join("myelin")).unwrap();
        let builder = Builder::new(&target()).args(["-js"]).env("TMPDIR", temporary.path().to_str().unwrap());
        let server = builder.monitoring().start().await;
        let store = temporary.path().join(expected).join("jetstream");
        assert_eq!(server.get_json("/jsz").await["config"]["store_dir"], store.to_str().unwrap());
    }
}

#[tokio::test]
async fn a_store_of_nats_server_is_refused_unless_myelin_data_is_beside_it() {
    if !target().is_myelin() {
        return;
    }
    let add = |stream: &Path| {
        fs::create_dir_all(stream).unwrap();
        fs::write(stream.join("meta.inf"), "{}").unwrap();
    };
    for stream in
        ["jetstream/$G/streams/S", "jetstream/log/streams/S", "jetstream/$SYS/_js_/_meta_", "A/streams/S"]
    {
        let store = tempfile::tempdir().unwrap();
        add(&store.path().join(stream));
        let message = refusal(store.path()).await;
        assert!(message.contains(stream) && message.contains("nats backup account"), "{message}");
        assert_eq!(files(store.path()).len(), 1);
    }
    let store = tempfile::tempdir().unwrap();
    let mut server = on(store.path()).start().await;
    JetStream::connect(&server).await.stream(json!({"name": "OWN"})).await;
    add(&store.path().join("jetstream/$G/streams/S"));
    assert_eq!(after_crash(&mut server).await.publish("OWN", "x").await, 1);
    server.await_log("is a stream of nats-server and is not served").await;
}

#[tokio::test]
async fn a_store_dir_without_write_permission_is_refused_with_the_remedy() {
    if !target().is_myelin() {
        return;
    }
    let store = tempfile::tempdir().unwrap();
    fs::set_permissions(&store, fs::Permissions::from_mode(0o500)).unwrap();
    let finished = on(store.path()).obeys_modes().run().await;
    let message = finished.stdout + &finished.stderr;
    assert!(message.contains("(os error 13); make the directory writable for user "), "{message}");
    fs::set_permissions(&store, fs::Permissions::from_mode(0o700)).unwrap();
    let server = on(store.path()).obeys_modes().start().await;
    JetStream::connect(&server).await.stream(json!({"name": "S"})).await;
}

#[tokio::test]
async fn a_store_dir_that_is_a_file_is_refused_with_the_remedy() {
    if !target().is_myelin() {
        return;
    }
    let parent = tempfile::tempdir().unwrap();
    fs::write(parent.path().join("file"), "").unwrap();
    let message = refusal(&parent.path().join("file")).await;
    assert!(message.contains("choose another store_dir"), "{message}");
    let server = on(&parent.path().join("other")).start().await;
    JetStream::connect(&server).await.stream(json!({"name": "S"})).await;
}

#[tokio::test]
async fn the_parent_need_not_be_listable_and_files_are_private() {
    let parent = tempfile::tempdir().unwrap();
    let store = parent.path().join("data");
    fs::create_dir(&store).unwrap();
    fs::set_permissions(&parent, fs::Permissions::from_mode(0o311)).unwrap();
    let mut server = on(&store).obeys_modes().start().await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S"})).await;
    assert_eq!(js.publish("S", "private").await, 1);
    server.stop().await;
    fs::set_permissions(&parent, fs::Permissions::from_mode(0o700)).unwrap();
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    for file in files(&store) {
        assert_eq!((mode(&file), mode(file.parent().unwrap())), (0o600, 0o700), "{}", file.display());
    }
}
