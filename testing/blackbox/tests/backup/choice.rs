//! The restore without a time of a stream whose disk has lost messages.

use std::path::PathBuf;

use super::*;

fn blocks(server: &Server) -> Vec<PathBuf> {
    let (mut paths, mut blocks) = (vec![server.dir().join("js")], Vec::new());
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "blk") {
            blocks.push(path);
        }
    }
    blocks
}

#[tokio::test]
async fn competing_points_are_named_before_the_stream_is_deleted_and_each_restores() {
    let Some(s3) = S3::start().await else { return };
    let mut server = server(&s3).await;
    stream(&mut JetStream::connect(&server).await, "orders", 5).await;
    create(&server, "before").await;
    server.stop().await;
    blocks(&server).iter().for_each(|block| std::fs::remove_file(block).unwrap());
    server.restart().await;
    let mut js = JetStream::connect(&server).await;
    fill(&mut js, "orders", 2).await;
    create(&server, "after").await;

    let question = "stream $G/orders: it lost messages in a fault and has changed since";
    let output = Run::online(&server, &["restore", "--no-wait"]).expect(1).await;
    [question, "up to 5 lost messages"].iter().for_each(|text| assert_has(&output, text));
    let out = server.dir().join("out");
    assert_has(&Run::offline(&s3.endpoint(), &["export", out.to_str().unwrap()]).expect(1).await, question);
    assert!(!out.exists());
    assert_has(&Run::offline(&s3.endpoint(), &["verify"]).expect(0).await, question);

    js.ok("STREAM.DELETE.orders", Value::Null).await;
    let times = Vec::from_iter(output.split([' ', ',']).filter(|word| word.parse::<api::Time>().is_ok()));
    let [newest, earlier] = times[..] else { panic!("{output}") };
    for (time, target, name, count) in
        [(newest, "$G/orders", "orders", 2), (earlier, "$G/orders=lost", "lost", 5)]
    {
        Run::online(&server, &["restore", "--stream", target, "--time", time]).expect(0).await;
        assert_eq!(messages(&mut js, name).await.len(), count);
    }
}
