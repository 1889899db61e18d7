//! Objects that are damaged, missing or encrypted with another key.

use super::*;

/// Requires that a restore and an export both fail with these texts, and leave nothing behind.
async fn assert_unusable(server: &Server, js: &mut JetStream, flags: &[&str], texts: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let (out, file) = (dir.path().join("out"), server.dir().join("server.conf"));
    let export = ["export", out.to_str().unwrap(), "-c", file.to_str().unwrap()];
    for run in
        [Run::online(server, &[&["restore"], flags].concat()), Run::start(&[&export, flags].concat(), &[])]
    {
        let output = run.expect(1).await;
        texts.iter().for_each(|text| assert_has(&output, text));
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    js.until("INFO", "the account is empty", |info| info["streams"] == 0 && info["storage"] == 0).await;
}

#[tokio::test]
async fn every_damaged_or_missing_object_is_named() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 3).await;
    create(&server, "first").await;
    // A periodic upload may have split the first messages over several segments.
    let of_first = s3.keys("").await.iter().filter(|key| key.contains("/segment.")).count();
    for name in ["second", "third", "fourth"] {
        fill(&mut js, "orders", 3).await;
        create(&server, name).await;
    }
    js.ok("STREAM.DELETE.orders", Value::Null).await;
    let verify = |flags: &[&str]| Run::offline(&s3.endpoint(), &[&["verify"], flags].concat());
    assert_has(&verify(&["--all-points"]).expect(0).await, "No object is damaged or missing");

    let keys = s3.keys("").await;
    let of_kind = |kind: &str| Vec::from_iter(keys.iter().filter(|key| key.contains(kind)));
    let (segments, point) = (of_kind("/segment."), of_kind("/point.")[0]);
    let (damaged, missing) = (segments[of_first], segments[segments.len() - 1]);
    let mut bytes = s3.get(damaged).await;
    *bytes.last_mut().unwrap() ^= 1;
    s3.put(damaged, &bytes).await;
    s3.delete(missing).await;
    let is_damaged = format!("s3://backups/{damaged} is damaged: its checksum does not match");
    let is_missing = format!("s3://backups/{missing} is missing");

    let output = verify(&["--backup", "fourth"]).expect(1).await;
    [&is_damaged, &is_missing, "found 2 bad objects"].iter().for_each(|text| assert_has(&output, text));
    verify(&["--backup", "first"]).expect(0).await;
    assert_unusable(&server, &mut js, &["--backup", "fourth"], &[&is_damaged, "choose another time"]).await;
    *bytes.last_mut().unwrap() ^= 1;
    s3.put(damaged, &bytes).await;
    assert_unusable(&server, &mut js, &["--backup", "fourth"], &[&is_missing, "lifecycle rule"]).await;

    s3.put(point, b"").await;
    let output = verify(&["--all-points"]).expect(1).await;
    [&format!("{point} is damaged"), &is_missing, "found 2 bad objects"]
        .iter()
        .for_each(|text| assert_has(&output, text));
    Run::online(&server, &["restore", "--backup", "third"]).expect(0).await;
    assert_eq!(messages(&mut js, "orders").await.len(), 9);
}

#[tokio::test]
async fn an_encrypted_backup_needs_the_keys_that_wrote_it() {
    let Some(s3) = S3::start().await else { return };
    let config =
        config(&s3.endpoint(), "key_file: \"%DIR%/keys\"").replace("store_dir", "key: store-key, store_dir");
    let server = Builder::new(&myelin()).config(config).file("keys", "old-key\n").start().await;
    let use_keys = async |keys: &str| {
        server.write_file("keys", keys);
        server.reload_as_is().await.unwrap();
    };
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 3).await;
    create(&server, "first").await;
    use_keys("\u{feff}new-key\r\nold-key\r\n").await;
    fill(&mut js, "orders", 2).await;
    create(&server, "second").await;
    let all = messages(&mut js, "orders").await;
    js.ok("STREAM.DELETE.orders", Value::Null).await;
    // Claims are empty, and may be replaced at any moment.
    for key in s3.keys("").await.into_iter().filter(|key| !key.contains("/claims/")) {
        let body = String::from_utf8_lossy(&s3.get(&key).await).into_owned();
        assert!(!body.contains("payload") && !body.contains("orders"), "{key}");
    }
    let keys = server.dir().join("keys").display().to_string();
    Run::offline(&s3.endpoint(), &["verify", "--all-points", "--key-file", &keys]).expect(0).await;
    let listing = Run::offline(&s3.endpoint(), &["list"]).expect(1).await;
    ["orders", "unreadable", "no key is configured"].iter().for_each(|text| assert_has(&listing, text));

    use_keys("new-key").await;
    let texts = ["s3://backups/nats/", "is encrypted with key", "add that key to the backup key file"];
    assert_unusable(&server, &mut js, &["--backup", "first"], &texts).await;
    // The points after a rotation need only the new key.
    Run::online(&server, &["restore", "--backup", "second"]).expect(0).await;
    assert_eq!(messages(&mut js, "orders").await, all);
    use_keys("new-key\nold-key").await;
    Run::online(&server, &["restore", "--backup", "first", "--stream", "$G/orders=copy"]).expect(0).await;
    assert_eq!(messages(&mut js, "copy").await, all[..3]);
    assert!(!server.log().contains("new-key") && !server.log().contains("old-key"));
}

#[tokio::test]
async fn a_restore_with_wrong_credentials_names_the_remedy() {
    let Some(s3) = S3::start().await else { return };
    let mut server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 1).await;
    create(&server, "first").await;
    js.ok("STREAM.DELETE.orders", Value::Null).await;
    server.reload(&config(&s3.endpoint(), "secret_access_key: hunter2")).await.unwrap();
    let texts = ["cannot list s3://backups/nats/", "the secret access key is wrong"];
    assert_unusable(&server, &mut js, &["--backup", "first"], &texts).await;
    assert_no_secret(&server.log());
    assert!(!server.log().contains("hunter2"));
}

#[tokio::test]
async fn a_server_with_keys_restores_unencrypted_points_only_if_its_key_file_allows_them() {
    let Some(s3) = S3::start().await else { return };
    let mut server = builder(&s3.endpoint(), "").file("keys", "key").start().await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 3).await;
    create(&server, "plain").await;
    server.reload(&config(&s3.endpoint(), "key_file: \"%DIR%/keys\"")).await.unwrap();
    create(&server, "encrypted").await;
    js.ok("STREAM.DELETE.orders", Value::Null).await;
    let keys = server.dir().join("keys").display().to_string();
    let verify = |name| Run::offline(&s3.endpoint(), &["verify", "--backup", name, "--key-file", &keys]);
    verify("encrypted").expect(0).await;
    verify("plain").expect(1).await;
    let texts = ["is not encrypted", "add the line \"unencrypted\""];
    assert_unusable(&server, &mut js, &["--backup", "plain"], &texts).await;
    assert_unusable(&server, &mut js, &["--backup", "plain", "--stream", "$G/orders"], &texts).await;

    assert_has(&Run::offline(&s3.endpoint(), &["list", "--key-file", &keys]).expect(0).await, "plain");
    server.write_file("keys", "\nunencrypted\n");
    assert_has(&server.reload_as_is().await.unwrap_err(), "put a secret key on its first line");
    server.write_file("keys", "key\nunencrypted\n");
    server.reload_as_is().await.unwrap();
    Run::online(&server, &["restore", "--backup", "plain"]).expect(0).await;
    assert_eq!(messages(&mut js, "orders").await.len(), 3);
}
