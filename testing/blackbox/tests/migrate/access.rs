//! Credentials, TLS and permissions.

use serde_json::json;
use testkit::certs::Authority;
use testkit::jetstream::{CONFIG, JetStream};
use testkit::jwt::{Key, Operator};
use testkit::{Builder, Server};

use super::{READY, Run, assert_has, fill, myelin, old_target, sequences, url};

async fn seed(js: &mut JetStream) {
    js.stream(json!({"name": "A", "retention": "workqueue"})).await;
    fill(js, "A", 2).await;
}

fn path(server: &Server, name: &str) -> String {
    server.dir().join(name).display().to_string()
}

#[tokio::test]
async fn following_needs_only_read_permissions_and_hides_passwords() {
    let reads = ["INFO", "STREAM.NAMES", "STREAM.INFO.*", "STREAM.MSG.GET.*", "CONSUMER.LIST.*"];
    let reads = json!(reads.map(|path| format!("$JS.API.{path}")));
    let users = format!(
        "authorization {{ users: [{{user: app, password: app}}, \
         {{user: reader, password: \"s3cret@\", permissions: {{publish: {reads}}}}}] }}"
    );
    let old = Server::start(&old_target(), &format!("{CONFIG}{users}")).await;
    let new = Server::start(&myelin(), &format!("{CONFIG}authorization {{ token: s3cret }}")).await;
    seed(&mut JetStream::user(&old, "app", "app").await).await;
    let to = format!("nats://s3cret@{}", new.client_addr());
    let from = |password: &str| format!("nats://reader:{password}@{}", old.client_addr());

    let refused = Run::start(&from("s3cret-wrong"), &to, &[]).expect(1).await;
    assert_has(&refused, "source (--from): cannot connect: authorization violation");
    let mut run = Run::start(&from("s3cret%40"), &to, &[]);
    run.await_line(READY).await;
    let verified = Run::start(&from("s3cret%40"), &to, &["--verify"]).expect(0).await;
    assert_has(&verified, "Verified 1 streams, 2 messages");
    assert!(![refused, verified, run.output].concat().contains("s3cret"));
}

#[tokio::test]
async fn permanent_errors_are_reported_without_waiting_for_the_timeout() {
    let users = "authorization { users: [{user: app, password: p}
        {user: partial, password: p, permissions: {publish: {deny: '$JS.API.CONSUMER.>'}}}
        {user: deaf, password: p, permissions: {subscribe: {deny: '>'}}}] }";
    let old = Server::start(&old_target(), &format!("{CONFIG}{users}")).await;
    let limited = "jetstream { store_dir: '%DIR%/js', limits { max_ack_pending: 5 } }";
    let new = Server::start(&myelin(), limited).await;
    let mut js = JetStream::user(&old, "app", "p").await;
    seed(&mut js).await;
    js.consumer("A", json!({"durable_name": "c", "ack_policy": "explicit", "max_ack_pending": 6})).await;
    for (user, expected) in [
        ("partial", "Permissions Violation for Publish to \"$JS.API.CONSUMER.LIST.A\""),
        ("deaf", "Permissions Violation for Subscription"),
        ("app", "max ack pending exceeds system limit of 5"),
    ] {
        let from = format!("nats://{user}:p@{}", old.client_addr());
        assert_has(
            &Run::start(&from, &url(&new), &["--cutover", "--timeout", "3600"]).expect(1).await,
            expected,
        );
    }
}

#[tokio::test]
async fn user_jwts_nkeys_and_client_certificates_work() {
    let (operator, account) = (Operator::new(json!({})), Key::account());
    let claims =
        json!({"nats": {"limits": {"mem_storage": -1, "disk_storage": -1, "streams": -1, "consumer": -1}}});
    let config = operator.memory_config(&[&operator.account(&account, claims)]);
    let (user, key, authority) = (account.issue_user(json!({})), Key::user(), Authority::new("ca"));
    let old =
        Builder::new(&old_target()).config(format!("{CONFIG}{config}")).file("user.creds", user.creds());
    let old = old.start().await;
    seed(&mut JetStream::over(user.connect(&old).await).await).await;
    let tls = "tls { cert_file: \"%DIR%/own-cert.pem\", key_file: \"%DIR%/own-key.pem\", \
               ca_file: \"%DIR%/ca.pem\", verify: true, handshake_first: true, timeout: 15 }";
    let new = Builder::new(&myelin())
        .config(format!("{CONFIG}{tls}\nauthorization {{ users: [{{nkey: {}}}] }}", key.public()))
        .identity("own", &authority.server("localhost"))
        .file("ca.pem", authority.pem())
        .file("user.nk", key.seed());
    let mut new = new.start().await;

    let files = [
        ("--from-creds", path(&old, "user.creds")),
        ("--to-nkey", path(&new, "user.nk")),
        ("--to-cert", path(&new, "own-cert.pem")),
        ("--to-key", path(&new, "own-key.pem")),
        ("--to-ca", path(&new, "ca.pem")),
    ];
    // Each file gets another of the encodings that Windows programs use. The creds file also gets blanks at its line ends.
    for (index, (flag, file)) in files.iter().enumerate() {
        let line_end = if *flag == "--from-creds" { " \t\n" } else { "\n" };
        let text = std::fs::read_to_string(file).unwrap().replace('\n', line_end);
        std::fs::write(file, &crate::cli::encodings::encodings(&text)[index % 4]).unwrap();
    }
    let mut arguments = vec!["--cutover", "--to-tls-first"];
    arguments.extend(files.iter().flat_map(|(flag, file)| [*flag, file]));
    let to = format!("tls://localhost:{}", new.client_addr().port());
    let untrusted = Run::start(&url(&old), &to, &arguments[..arguments.len() - 2]).expect(1).await;
    assert_has(&untrusted, "target (--to): cannot connect");
    Run::start(&url(&old), &to, &arguments).expect(0).await;

    new.kill().await;
    new.write_config(CONFIG);
    new.restart().await;
    assert_eq!(sequences(&mut JetStream::connect(&new).await, "A").await, [1, 2]);
}
