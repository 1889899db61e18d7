//! A JetStream server on loopback, and a client that changes it without the operator.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use nkeys::KeyPair;
use operator::connection::jetstream::Js;
use operator::metrics::Metrics;
use operator::nats::address::Address;
use operator::nats::client::Target;
use operator::nats::login::Login;
use operator::nats::session::{Listener, Options, Session};
use operator::nats::trust;
use operator::x509;
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::process::{Child, Command};

use super::kubelet;
use super::tools::reference;
use super::{reserve_port, until};

/// A server in a process of its own.
pub(crate) struct Broker {
    program: PathBuf,
    folder: TempDir,
    key: KeyPair,
    process: Option<Child>,
    _reserved: TcpSocket,
    pub(crate) port: u16,
    /// The client certificate, if the server requires one.
    pub(crate) identity: Option<Identity>,
}

/// A certificate with its key, and the shared CA.
pub(crate) struct Identity {
    pub(crate) authority: String,
    pub(crate) certificate: String,
    pub(crate) key: String,
}

/// Additional server configuration.
#[derive(Default)]
struct More {
    options_of_user_a: String,
    users_of_a: String,
    users_of_b: String,
    top: String,
    identity: Option<Identity>,
}

struct IgnoreAdvisories;

impl Listener for IgnoreAdvisories {
    fn up(&self) {}
    fn changed(&self, _: &str, _: Option<&str>) {}
    fn counted(&self, _: &str) {}
}

/// A connected client.
pub(crate) struct Person {
    session: Session,
    metrics: Metrics,
}

impl Person {
    pub(crate) fn js(&self) -> Js<'_> {
        Js {
            session: &self.session,
            prefix: "$JS.API",
            timeout: Duration::from_secs(10),
            metrics: &self.metrics,
        }
    }

    /// Publishes a message and waits for its acknowledgement.
    pub(crate) async fn publish(&self, subject: &str) {
        self.session.request(subject, b"hello", Duration::from_secs(10)).await.unwrap();
    }

    /// Pulls the next message of a consumer. It arrives under its own subject, so the delivery is observed in consumer
    /// info.
    pub(crate) async fn take(&self, stream: &str, consumer: &str) {
        let delivered = async || {
            let info = self.js().consumer(stream, consumer).await.unwrap().unwrap();
            info.delivered.consumer_seq
        };
        let before = delivered().await;
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{consumer}");
        let answer = self.session.request(&subject, b"", Duration::from_millis(500)).await;
        assert!(answer.is_err(), "an error instead of a message");
        until("the message to be delivered", async || (delivered().await > before).then_some(())).await;
    }
}

impl Broker {
    /// Myelin.
    pub(crate) async fn start() -> Self {
        Self::of(kubelet::broker(), |_, _| More::default()).await
    }

    /// Myelin, where user `a` may not publish to this subject.
    pub(crate) async fn denying(subject: &str) -> Self {
        let options_of_user_a = format!(", permissions {{ publish {{ deny: {subject:?} }} }}");
        Self::of(kubelet::broker(), |_, _| More { options_of_user_a, ..More::default() }).await
    }

    /// nats-server, with a placement tag and an nkey user in account B.
    pub(crate) async fn reference() -> Self {
        Self::of(reference(), |_, key| More {
            users_of_b: format!(", {{ nkey: {} }}", key.public_key()),
            top: "server_tags: [NODE_0]\n".to_owned(),
            ..More::default()
        })
        .await
    }

    /// nats-server with `verify_and_map`, where the certificate of `nack-a` maps to account A.
    pub(crate) async fn with_certificates() -> Self {
        let now = Timestamp::now();
        let authority = x509::new_authority("nats-ca", now).unwrap();
        let issued = |name: &str| {
            let issued = x509::issue(&authority, &[name.to_owned()], now).unwrap();
            Identity {
                authority: authority.certificate.clone(),
                certificate: issued.certificate,
                key: issued.key,
            }
        };
        let server = issued("127.0.0.1");
        Self::of(reference(), |folder, _| {
            let file = |name: &str, text: &str| {
                std::fs::write(folder.join(name), text).unwrap();
                folder.join(name).display().to_string()
            };
            let (ca, chain, key) = (
                file("ca.crt", &server.authority),
                file("tls.crt", &server.certificate),
                file("tls.key", &server.key),
            );
            More {
                users_of_a: ", { user: nack-a }".to_owned(),
                top: format!(
                    "tls {{ ca_file: \"{ca}\", cert_file: \"{chain}\", key_file: \"{key}\", verify_and_map: true }}\n"
                ),
                identity: Some(issued("nack-a")),
                ..More::default()
            }
        })
        .await
    }

    /// Any server that takes the same configuration: accounts A and B, each with a user of the same name in lower case.
    async fn of(program: PathBuf, more: impl FnOnce(&Path, &KeyPair) -> More) -> Self {
        let (reserved, address) = reserve_port("127.0.0.1");
        let port = address.port();
        let folder = TempDir::new().unwrap();
        let key = KeyPair::new_user();
        let more = more(folder.path(), &key);
        // A test shares its thread with the operator, so on a busy machine a login can miss the default timeout.
        let config = format!(
            "listen: \"127.0.0.1:{port}\"\nserver_name: broker-{port}\njetstream {{ store_dir: \"{}\" }}\n\
             authorization {{ timeout: 60 }}\n\
             accounts {{\n\
               A {{ jetstream: enabled, users: [ {{ user: a, password: secret-a{} }}{} ] }}\n\
               B {{ jetstream: enabled, users: [ {{ user: b, password: secret-b }}{} ] }}\n\
               SYS {{ users: [ {{ user: sys, password: secret-sys }} ] }}\n\
             }}\nsystem_account: SYS\n{}",
            folder.path().join("store").display(),
            more.options_of_user_a,
            more.users_of_a,
            more.users_of_b,
            more.top
        );
        std::fs::write(folder.path().join("nats.conf"), config).unwrap();
        let mut broker =
            Self { program, folder, key, process: None, _reserved: reserved, port, identity: more.identity };
        broker.run().await;
        broker
    }

    /// Runs the server, again after it was stopped.
    pub(crate) async fn run(&mut self) {
        let log =
            std::fs::File::options().create(true).append(true).open(self.folder.path().join("log")).unwrap();
        let process = Command::new(&self.program)
            .arg("-c")
            .arg(self.folder.path().join("nats.conf"))
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        self.process = Some(process);
        let address = format!("127.0.0.1:{}", self.port);
        until("the broker to listen", async || tokio::net::TcpStream::connect(&address).await.ok()).await;
        let person = self.person("a");
        until("JetStream to answer", async || person.js().account().await.ok()).await;
    }

    /// Kills the server.
    pub(crate) async fn kill(&mut self) {
        let mut process = self.process.take().unwrap();
        process.kill().await.unwrap();
    }

    /// Its address as manifests write it.
    pub(crate) fn url(&self) -> String {
        format!("nats://127.0.0.1:{}", self.port)
    }

    /// The address and login for the system account.
    pub(crate) fn system_target(&self) -> Target {
        Target {
            address: ([127, 0, 0, 1], self.port).into(),
            tls: None,
            login: Login::Password { user: "sys".to_owned(), password: "secret-sys".to_owned() },
            timeout: Duration::from_secs(10),
        }
    }

    /// Seed of the nkey that account B has a user for.
    pub(crate) fn seed(&self) -> String {
        self.key.seed().unwrap()
    }

    /// A client of one of the accounts, identified by its certificate if one is required, and otherwise by its user.
    pub(crate) fn person(&self, user: &str) -> Person {
        let shown = self.identity.as_ref();
        let roots = shown.map_or("", |shown| &shown.authority);
        let pair = shown.map(|shown| (shown.certificate.as_str(), shown.key.as_str()));
        // A client with a certificate may not name another user.
        let login = if shown.is_some() {
            Login::Anonymous
        } else {
            Login::Password { user: user.to_owned(), password: format!("secret-{user}") }
        };
        let options = Options {
            addresses: vec![Address::parse(&self.url()).unwrap()],
            tls: trust::with_roots(Some(roots), pair).unwrap(),
            tls_required: shown.is_some(),
            tls_first: false,
            login,
            inbox_prefix: "_INBOX".to_owned(),
            connect_timeout: Duration::from_secs(5),
        };
        Person {
            session: Session::new(options, Arc::new(IgnoreAdvisories)),
            metrics: Metrics::new().unwrap(),
        }
    }
}
