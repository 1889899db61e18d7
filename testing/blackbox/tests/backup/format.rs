//! Backups that earlier releases wrote. Never change the objects under `format-1`; add a directory for a new format.
//!
//! Each has the streams `orders` and `all`, which sources it, and the named backups `first` and `second`. Between those,
//! `orders` lost its second message and gained a fourth. Its consumer has received three and acknowledged the first.

use std::path::Path;

use super::sources::next_sourced;
use super::*;

async fn upload(s3: &S3, root: &Path) {
    let mut paths = vec![root.to_owned()];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else {
            let key = format!("nats/{}", path.strip_prefix(root).unwrap().display());
            s3.put(&key, &std::fs::read(&path).unwrap()).await;
        }
    }
}

async fn assert_restorable(fixture: &str, options: &str) {
    let Some(s3) = S3::start().await else { return };
    upload(&s3, &Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/backup").join(fixture)).await;
    let server = builder(&s3.endpoint(), options).file("keys", "fixture-key").start().await;
    let file = server.dir().join("server.conf").display().to_string();
    Run::start(&["verify", "--all-points", "-c", &file], &[]).expect(0).await;
    for flags in [&["--backup=first", "--stream=$G/orders=copy"][..], &["--backup=second"]] {
        Run::online(&server, &[&["restore", "--from-other-cluster"], flags].concat()).expect(0).await;
    }
    let mut js = JetStream::connect(&server).await;
    let brief = |found: &[Value]| Value::from_iter(found.iter().map(|own| json!([own["seq"], own["data"]])));
    let (copy, (orders, consumer)) = (messages(&mut js, "copy").await, content(&mut js, "orders").await);
    // The payloads are "one", "two", "three" and "four", and each has the header "Key: value".
    assert_eq!(brief(&copy), json!([[1, "b25l"], [2, "dHdv"], [3, "dGhyZWU="]]));
    assert_eq!(brief(&orders), json!([[1, "b25l"], [3, "dGhyZWU="], [4, "Zm91cg=="]]));
    assert_eq!(orders[0]["hdrs"], "TkFUUy8xLjANCktleTogdmFsdWUNCg0K");
    assert_has(orders[0]["time"].as_str().unwrap(), "2026-12-28T");
    let [delivered, deliveries, _, unacknowledged, pending] = consumer;
    assert_eq!([delivered, deliveries, unacknowledged, pending], [3, 3, 1, 1]);
    assert_eq!(next_sourced(&mut js).await, 5);
}

#[tokio::test]
async fn format_1_is_restored() {
    assert_restorable("format-1/plain", "").await;
}

#[tokio::test]
async fn format_1_with_encryption_is_restored() {
    assert_restorable("format-1/encrypted", "key_file: \"%DIR%/keys\"").await;
}
