//! The S3 client by itself.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use backup::{Bucket, BucketError, Page, Repository, Stats};
use broker::object_storage::{self, Material};
use bytes::Bytes;
use config::Secret;
use config::options::{ObjectStorage, Region, SecretSource, ServerSideEncryption, StorageCredentials};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use testkit::certs::Authority;
use testkit::jetstream_cluster::recovers;
use testkit::s3::mock::{self, Mock};
use testkit::s3::{ACCESS_KEY_ID, BUCKET, S3, SECRET_ACCESS_KEY};

fn access_key(id: &str, secret: &str) -> StorageCredentials {
    let [id, secret] = [id, secret].map(|text| SecretSource::Inline(Secret::new(text)));
    StorageCredentials::AccessKey { id, secret, session_token: None }
}

fn storage(endpoint: &str) -> ObjectStorage {
    ObjectStorage {
        url: format!("s3://{BUCKET}/a/b=c").parse().unwrap(),
        endpoint: Some(endpoint.parse().unwrap()),
        region: Region::default(),
        ca_file: None,
        is_virtual_hosted: false,
        encryption: None,
        credentials: access_key(ACCESS_KEY_ID, SECRET_ACCESS_KEY),
    }
}

fn open(storage: &ObjectStorage) -> Arc<dyn Bucket> {
    object_storage::open(&Material::read(storage, None, |_| None).unwrap()).unwrap()
}

#[track_caller]
fn assert_no_secret(text: &str) {
    assert!(!text.contains(ACCESS_KEY_ID) && !text.contains(SECRET_ACCESS_KEY), "{text}");
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, BucketError>, remedy: &str) {
    let Err(BucketError::Refused(text)) = result else { panic!("{result:?} is no refusal") };
    assert!(text.contains(remedy), "no {remedy:?} in: {text}");
    assert_no_secret(&text);
    assert!(!text.contains('\n'), "{text}");
}

#[tokio::test]
async fn objects_keep_their_keys_and_listings_continue_after_a_thousand() {
    let Some(s3) = S3::start().await else { return };
    let bucket = open(&storage(&s3.endpoint()));
    let large = Bytes::from_iter((0..8 << 20).map(|number: u32| (number % 251) as u8));
    bucket.put("!24G.x/large", large.clone()).await.unwrap();
    assert_eq!(s3.keys("").await, ["a/b=c/!24G.x/large"]);
    assert!(bucket.get("!24G.x/large").await.unwrap() == Some(large));
    assert_eq!(bucket.get("!24G.x/missing").await, Ok(None));

    let names: Vec<_> = (0..1010).map(|number| format!("{number:04}!2e")).collect();
    let mut keys: Vec<_> = names.iter().map(|name| format!("many/{name}")).collect();
    let puts = stream::iter(&keys).map(|key| bucket.put(key, Bytes::new())).buffer_unordered(8);
    puts.try_collect::<()>().await.unwrap();
    s3.put("a/b=c/many/", b"").await;
    s3.put("a/b=c/many-more/x", b"").await;
    let first = bucket.list("many", None).await.unwrap();
    let second = bucket.list("many", first.next.as_deref()).await.unwrap();
    assert_eq!((&[first.objects, second.objects].concat(), second.next), (&names, None));
    let mut directories = bucket.list("", None).await.unwrap().directories;
    directories.sort();
    assert_eq!(directories, ["!24G.x", "many", "many-more"]);
    assert_eq!(bucket.list("none", None).await, Ok(Page::default()));

    keys[999] = "many/missing".to_owned();
    bucket.delete(keys[..1000].to_vec()).await.unwrap();
    assert_eq!(bucket.list("many", None).await.unwrap().objects, names[999..]);
    let root =
        open(&ObjectStorage { url: format!("s3://{BUCKET}").parse().unwrap(), ..storage(&s3.endpoint()) });
    assert_eq!(root.list("", None).await.unwrap().directories, ["a"]);

    let unpolled = bucket.put("unpolled", Bytes::new());
    recovers("a request starts at the call", async || {
        s3.keys("a/b=c/unpolled").await.pop().ok_or_else(String::new)
    })
    .await;
    drop(unpolled);
}

#[tokio::test]
async fn refusals_name_their_remedy() {
    let Some(mut s3) = S3::start().await else { return };
    let good = storage(&s3.endpoint());
    for (storage, remedy) in [
        (ObjectStorage { url: "s3://absent".parse().unwrap(), ..good.clone() }, "create the bucket"),
        (
            ObjectStorage { credentials: access_key("UNKNOWN", "x"), ..good.clone() },
            "not know the access key id",
        ),
        (
            ObjectStorage { credentials: access_key(ACCESS_KEY_ID, "x"), ..good.clone() },
            "secret access key is wrong",
        ),
        (storage(&format!("https://{}", s3.address())), "use an http:// endpoint"),
    ] {
        let bucket = open(&storage);
        assert_refused(bucket.get("key").await, remedy);
        assert_refused(bucket.put("key", "body".into()).await, remedy);
        assert_refused(bucket.list("directory", None).await, remedy);
        assert_refused(bucket.delete(vec!["key".to_owned()]).await, remedy);
        assert_no_secret(&format!("{bucket:?}"));
    }

    let (authority, ca_file) = (Authority::new("S3 CA"), tempfile::NamedTempFile::new().unwrap());
    s3.restart_with_tls(&authority.server("s3"));
    let secure =
        ObjectStorage { ca_file: Some(ca_file.path().display().to_string()), ..storage(&s3.endpoint()) };
    std::fs::write(&ca_file, authority.pem()).unwrap();
    let bucket = open(&secure);
    recovers("TLS works", async || bucket.put("key", "body".into()).await.map_err(|error| error.to_string()))
        .await;
    std::fs::write(&ca_file, Authority::new("other CA").pem()).unwrap();
    assert_refused(open(&secure).get("key").await, "set ca_file");
}

#[tokio::test]
async fn throttling_is_retried_a_few_times_and_refusals_are_not() {
    let Some(s3) = S3::start().await else { return };
    let mock = Mock::start(s3.address()).await;
    let bucket = open(&storage(&mock.endpoint));
    let fail = |times: usize, status: u16, code: &'static str| {
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&requests);
        mock.answer(move |head| {
            mock::error(status, code, head).filter(|_| counted.fetch_add(1, Relaxed) < times)
        });
        requests
    };
    let requests = fail(2, 503, "SlowDown");
    bucket.put("key", "body".into()).await.unwrap();
    assert_eq!((requests.load(Relaxed), s3.get("a/b=c/key").await), (3, b"body".to_vec()));

    let requests = fail(usize::MAX, 503, "SlowDown");
    let Err(BucketError::Unavailable(text)) = bucket.get("key").await else { panic!("not unavailable") };
    assert!(text.ends_with("answered 503 SlowDown"), "{text}");
    assert_eq!(requests.load(Relaxed), 4);

    let requests = fail(usize::MAX, 403, "RequestTimeTooSkewed");
    assert_refused(bucket.get("key").await, "correct the clock");
    assert_eq!(requests.load(Relaxed), 1);
    fail(usize::MAX, 200, "AccessDenied");
    assert_refused(bucket.delete(vec!["key".to_owned()]).await, "s3:DeleteObject");
    mock.answer(|_| Some((200, "<html></html>".to_owned())));
    assert_refused(bucket.list("directory", None).await, "S3 port");
}

#[tokio::test]
async fn web_identity_exchanges_its_token_for_keys() {
    let Some(s3) = S3::start().await else { return };
    let (token_service, token) = (Mock::start(s3.address()).await, tempfile::NamedTempFile::new().unwrap());
    token_service.answer(|head| match head.contains("RoleArn=role") && head.contains("Token=valid") {
        true => Some((
            200,
            format!(
                "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
                 <AccessKeyId>{ACCESS_KEY_ID}</AccessKeyId><SecretAccessKey>{SECRET_ACCESS_KEY}</SecretAccessKey>\
                 <SessionToken></SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>\
                 </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"
            ),
        )),
        false => mock::error(400, "InvalidIdentityToken", head),
    });
    let env = |name: &str| match name {
        "AWS_WEB_IDENTITY_TOKEN_FILE" => Some(token.path().display().to_string()),
        "AWS_ROLE_ARN" => Some("role".to_owned()),
        "AWS_ENDPOINT_URL_STS" => Some(token_service.endpoint.clone()),
        _ => None,
    };
    let storage = ObjectStorage { credentials: StorageCredentials::WebIdentity, ..storage(&s3.endpoint()) };
    std::fs::write(&token, SECRET_ACCESS_KEY).unwrap();
    let bucket = object_storage::open(&Material::read(&storage, None, env).unwrap()).unwrap();
    assert_refused(bucket.get("key").await, "check the web identity token");
    std::fs::write(&token, "valid").unwrap();
    bucket.put("key", "body".into()).await.unwrap();
    assert_eq!(s3.keys("").await, ["a/b=c/key"]);
}

/// A bucket whose every request the rule answers.
async fn mock_bucket(mut rule: impl FnMut(&str) -> String + Send + 'static) -> Mock {
    let mock = Mock::start(([127, 0, 0, 1], 0).into()).await;
    mock.answer(move |head| Some((200, format!("<ListBucketResult>{}</ListBucketResult>", rule(head)))));
    mock
}

#[tokio::test]
async fn a_listing_joins_its_pages_and_counts_each_as_a_request() {
    let directory = |id: u8| format!("<CommonPrefixes><Prefix>a/b=c/{id:016x}/</Prefix></CommonPrefixes>");
    let mock = mock_bucket(move |head| match head.contains("continuation-token=more") {
        true => directory(2) + &directory(3),
        false => directory(1) + &directory(2) + "<NextContinuationToken>more</NextContinuationToken>",
    })
    .await;
    let stats = Arc::<Stats>::default();
    let repository = Repository::new(open(&storage(&mock.endpoint)), Arc::default(), Arc::clone(&stats));
    for ids in futures::future::join_all((0..20).map(|_| backup::clusters(&repository))).await {
        assert_eq!(ids.unwrap(), [1, 2, 3].map(backup::ClusterId));
    }
    assert_eq!(stats.requests.load(Relaxed), 40);
}

#[tokio::test]
async fn listings_and_reads_report_archived_objects() {
    let entry = |class| {
        format!(
            "<Contents><Key>a/b=c/{class}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>\
             <StorageClass>{class}</StorageClass></Contents>"
        )
    };
    let mock =
        mock_bucket(move |_| ["STANDARD", "GLACIER", "GLACIER_IR", "DEEP_ARCHIVE"].map(entry).concat()).await;
    let bucket = open(&storage(&mock.endpoint));
    let page = bucket.list("", None).await.unwrap();
    assert_eq!(page.objects.len(), 4);
    assert_eq!(page.archived, ["GLACIER", "DEEP_ARCHIVE"]);
    mock.answer(|head| mock::error(403, "InvalidObjectState", head));
    assert_eq!(bucket.get("GLACIER").await, Err(BucketError::Archived));
}

#[tokio::test]
async fn pod_identity_exchanges_its_token_for_keys_once() {
    let Some(s3) = S3::start().await else { return };
    let (agent, token) = (Mock::start(s3.address()).await, tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&token, "valid").unwrap();
    let mut keys = Some(serde_json::json!({
        "AccessKeyId": ACCESS_KEY_ID, "SecretAccessKey": SECRET_ACCESS_KEY,
        "Token": "", "Expiration": "2100-01-01T00:00:00Z",
    }));
    agent.answer(move |head| match keys.take().filter(|_| head.contains("authorization: valid\r")) {
        Some(keys) => Some((200, keys.to_string())),
        None => Some((403, String::new())),
    });
    let env = |name: &str| match name {
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE" => Some(token.path().display().to_string()),
        "AWS_CONTAINER_CREDENTIALS_FULL_URI" => Some(format!("{}/v1/credentials", agent.endpoint)),
        _ => None,
    };
    let storage = ObjectStorage { credentials: StorageCredentials::WebIdentity, ..storage(&s3.endpoint()) };
    let bucket = object_storage::open(&Material::read(&storage, None, env).unwrap()).unwrap();
    for key in ["first", "second"] {
        bucket.put(key, "body".into()).await.unwrap();
    }
    assert_eq!(s3.keys("").await, ["a/b=c/first", "a/b=c/second"]);

    agent.answer(|_| Some((200, format!("{SECRET_ACCESS_KEY:?}"))));
    let bucket = object_storage::open(&Material::read(&storage, None, env).unwrap()).unwrap();
    assert_no_secret(&bucket.get("first").await.unwrap_err().to_string());
}

#[tokio::test]
async fn an_upload_has_the_url_and_the_signed_headers_that_strict_buckets_demand() {
    let (sender, heads) = std::sync::mpsc::channel();
    let mock = mock_bucket(move |head| sender.send(head.to_owned()).map(|()| String::new()).unwrap()).await;
    let bucket = open(&ObjectStorage {
        // The loopback address is this bucket's host name.
        url: "s3://127/nats".parse().unwrap(),
        is_virtual_hosted: true,
        encryption: Some(ServerSideEncryption {
            method: "aws:kms".into(),
            kms_key_id: Some("alias/k".into()),
        }),
        ..storage(&mock.endpoint)
    });
    bucket.put("key", "abc".into()).await.unwrap();
    let head = heads.try_recv().unwrap();
    for part in [
        "PUT /nats/key ",
        "content-md5: kAFQmDzST7DWlj99KOF/cg==",
        "content-md5;",
        "x-amz-server-side-encryption: aws:kms",
        "x-amz-server-side-encryption-aws-kms-key-id: alias/k",
    ] {
        assert!(head.contains(part), "no {part:?} in {head}");
    }
}
