//! `backup` of `jetstream`.

use std::time::Duration;

use super::{errors, options};
use crate::options::*;
use crate::{ReloadClass, Secret};

const KEYS: &str = "access_key_id_file: id, secret_access_key_file: secret";

fn block(text: &str) -> String {
    format!("jetstream {{ backup {{ {text} }} }}")
}

fn backup(text: &str) -> Backup {
    options(&block(text)).jetstream.backup.unwrap()
}

#[track_caller]
fn refusal(text: &str) -> String {
    let errors = errors(&block(text));
    assert_eq!(errors.len(), 1, "{errors:?}");
    errors[0].clone()
}

#[test]
fn every_key_is_decoded() {
    let own = backup(
        "url: 's3://b/nats/prod/', endpoint: 'http://[::1]:9000/', region: auto, ca_file: ca, key_file: keys\n\
         access_key_id: AKID, secret_access_key_file: secret, session_token_file: token\n\
         interval: '10s', retention: '1d12h', exclude: ['APP/cache-*']",
    );
    let storage = &own.storage;
    assert_eq!(storage.url.to_string(), "s3://b/nats/prod");
    assert_eq!(storage.endpoint.as_ref().map(Endpoint::as_str), Some("http://[::1]:9000"));
    assert_eq!((storage.region.as_str(), storage.ca_file.as_deref()), ("auto", Some("ca")));
    let credentials = StorageCredentials::AccessKey {
        id: SecretSource::Inline(Secret::new("AKID")),
        secret: SecretSource::File("secret".into()),
        session_token: Some(SecretSource::File("token".into())),
    };
    assert_eq!(storage.credentials, credentials);
    assert_eq!((own.interval.as_secs(), own.retention.as_secs()), (10, 36 * 3600));
    assert_eq!((own.key_file.as_deref(), &own.exclude[..]), (Some("keys"), &["APP/cache-*".to_owned()][..]));
    assert!(!format!("{own:?}").contains("AKID"));
}

#[test]
fn a_url_and_credentials_are_enough() {
    let own = backup("url: 's3://b', web_identity: true");
    assert_eq!((own.storage.url.to_string().as_str(), own.storage.region.as_str()), ("s3://b", "us-east-1"));
    assert_eq!(own.storage.credentials, StorageCredentials::WebIdentity);
    assert_eq!((own.interval, own.retention), (Duration::from_secs(60), Duration::from_secs(7 * 86_400)));
}

#[test]
fn there_are_no_implicit_credentials() {
    for credentials in [
        "",
        "web_identity: false",
        "access_key_id_file: id",
        "secret_access_key: s",
        "session_token_file: token",
        "access_key_id: '', secret_access_key: ''",
        "access_key_id_file: '', secret_access_key_file: ''",
    ] {
        let error = refusal(&format!("url: 's3://b'\n{credentials}"));
        assert!(error.contains("backup requires credentials"), "{credentials}: {error}");
    }
}

#[test]
fn credentials_in_a_url_are_refused_without_being_shown() {
    for url in [
        "url: 's3://user:hunter2@b/p'",
        "url: 'https://user:hunter2/x@b'",
        "url: 's3://b?secret=hunter2'",
        "url: 's3://b', endpoint: 'https://user:hunter2@host'",
    ] {
        let error = refusal(&format!("{url}, {KEYS}"));
        assert!(error.contains("must not contain credentials") && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn mistakes_name_their_remedy() {
    let long = format!("url: 's3://b/{}'", "p".repeat(513));
    for (text, remedy) in [
        ("region: x", "backup requires \"url\""),
        ("url: ''", "backup requires \"url\""),
        ("url: 'https://b.s3.amazonaws.com'", "use s3://bucket/prefix"),
        ("url: 's3://'", "a bucket name consists of"),
        ("url: 's3://minio:9000/b'", "a bucket name consists of"),
        ("url: 's3://b/a//c'", "each directory of the prefix"),
        ("url: 's3://b/../c'", "each directory of the prefix"),
        (&long, "shorten the prefix to 512 bytes"),
    ] {
        let error = refusal(&format!("{text}, {KEYS}"));
        assert!(error.contains(remedy), "{text}: {error}");
    }
    for (text, remedy) in [
        ("endpoint: 'minio:9000'", "\"minio:9000\": use https://host[:port]"),
        ("endpoint: 'http://minio:99999'", "use https://host[:port]"),
        ("region: 'eu/west'", "use a name such as eu-west-1"),
        ("interval: '9s'", "interval of 9s: use 10s to 24h"),
        ("interval: '2d'", "interval of 48h0m0s: use 10s to 24h"),
        ("interval: 60", "use a duration such as"),
        ("retention: '1w'", "\"1w\" is not a duration such as 90s, 12h or 7d"),
        ("retention: '-7d'", "\"-7d\" is not a duration"),
        ("retention: '59m'", "use at least 1h and two intervals"),
        ("retention: '3h', interval: '2h'", "use at least 1h and two intervals"),
        ("exclude: ['cache']", "use account/stream, such as \"*/cache\""),
        ("server_side_encryption: kms", "\"kms\": use AES256, aws:kms or"),
        ("kms_key_id: key", "set server_side_encryption"),
        ("web_identity: true", "both web_identity and an access key"),
        ("access_key_id: a", "both access_key_id and access_key_id_file"),
    ] {
        let error = refusal(&format!("url: 's3://b', {KEYS}, {text}"));
        assert!(error.contains(remedy), "{text}: {error}");
    }
}

#[test]
fn an_encrypted_store_needs_an_encrypted_backup() {
    let text = |key: &str| format!("jetstream {{ key: k, backup {{ url: 's3://b', {KEYS}\n{key} }} }}");
    assert!(errors(&text(""))[0].contains("set key_file in backup"));
    assert!(options(&text("key_file: keys")).jetstream.backup.is_some());
}

#[test]
fn a_reload_can_add_it() {
    let changes = crate::diff(&options("jetstream {}"), &options(&block(&format!("url: 's3://b', {KEYS}"))));
    let changes: Vec<_> = changes.iter().map(|change| (change.path.as_str(), change.class)).collect();
    assert_eq!(changes, [("jetstream.backup", ReloadClass::Hot)]);
}

#[test]
fn a_virtual_hosted_bucket_is_named_once_in_the_host() {
    for endpoint in ["https://s3.example.com", "https://b.s3.example.com"] {
        let storage =
            backup(&format!("url: 's3://b', endpoint: '{endpoint}', virtual_hosted: true, {KEYS}")).storage;
        assert!(storage.is_virtual_hosted);
        assert_eq!(storage.endpoint.unwrap().of_bucket("b"), "https://b.s3.example.com");
    }
}
