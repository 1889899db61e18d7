//! The last restore points of an orderly stop.

use testkit::jetstream_cluster::JetStreamCluster;

use super::*;

#[tokio::test]
async fn a_cluster_that_stops_saves_its_newest_streams_and_messages() {
    for is_simultaneous in [true, false] {
        let Some(s3) = S3::start().await else { return };
        let mut cluster =
            JetStreamCluster::start_with(&myelin(), 3, |_| config(&s3.endpoint(), "interval: \"1h\"")).await;
        let mut js = JetStream::connect(&cluster[0]).await;
        let streams = [("old", 3), ("new", 3), ("single", 1)];
        for (name, replicas) in streams {
            cluster
                .api(0, &format!("STREAM.CREATE.{name}"), &json!({"name": name, "num_replicas": replicas}))
                .await;
            cluster.await_replicas(0, name).await;
            if name == "old" {
                create(&cluster[0], "first").await;
            }
            fill(&mut js, name, 10).await;
        }
        if is_simultaneous {
            cluster.servers().iter().for_each(|server| server.signal(testkit::Signal::TERM));
        }
        for at in 0..3 {
            if is_simultaneous {
                cluster[at].await_exit().await;
            } else {
                cluster[at].stop().await;
            }
        }
        let successor = server(&s3).await;
        let request = json!({"id": "all", "bootstrap": true});
        poll(&successor, "RESTORE", request, |answer| answer["state"] == "completed").await;
        let mut js = JetStream::connect(&successor).await;
        for (name, _) in streams {
            assert_eq!(messages(&mut js, name).await.len(), 10, "{name}, simultaneous: {is_simultaneous}");
        }
    }
}

#[tokio::test]
async fn a_bucket_that_never_answers_does_not_prevent_a_stop() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut server = builder(&format!("http://{}", silent.local_addr().unwrap()), "").start().await;
    stream(&mut JetStream::connect(&server).await, "orders", 1).await;
    server.stop().await;
    server.await_log("stops before 1 streams are backed up: the time is up").await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_backups_complete_at_every_step_of_an_upgrade_and_a_rollback() {
    let Some(previous) = Target::last_release() else { return };
    let Some(s3) = S3::start().await else { return };
    let mut cluster =
        JetStreamCluster::start_with(&previous, 3, |_| config(&s3.endpoint(), "interval: \"1h\"")).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    for step in 0..6 {
        let at = step % 3;
        cluster.upgrade([at], &if step < 3 { myelin() } else { previous.clone() }).await;
        cluster.move_leader("S", at).await;
        fill(&mut JetStream::connect(&cluster[at]).await, "S", 1).await;
        create(&cluster[at], &format!("step-{step}")).await;
    }
    let successor = server(&s3).await;
    let request = json!({"id": "all", "bootstrap": true});
    poll(&successor, "RESTORE", request, |answer| answer["state"] == "completed").await;
    assert_eq!(messages(&mut JetStream::connect(&successor).await, "S").await.len(), 6);
}
