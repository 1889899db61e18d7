//! Handshakes with certificates as OpenSSL writes them. `crates/pki/tests/testdata/README.md` describes the files.

use config::options::{Certificate, Tls};

use super::tests::shake;

const ACCEPTED: [(&str, &str); 7] = [
    ("v1", "ca"),
    ("ca", "ca"),
    ("any-usage", "ca"),
    ("sha512", "ca"),
    ("sha512", "sha512"),
    ("p521", "p521"),
    ("by-p521", "p521"),
];

fn path(name: &str) -> String {
    format!("{}/../crates/pki/tests/testdata/{name}.pem", env!("CARGO_MANIFEST_DIR"))
}

fn options(name: &str, ca: &str) -> Tls {
    Tls {
        certificates: vec![Certificate { cert_file: path(name), key_file: path(name) }],
        ca_file: Some(path(ca)),
        verify: true,
        timeout: testkit::PATIENCE,
        ..Tls::default()
    }
}

#[tokio::test]
async fn unusual_certificates_complete_a_handshake() {
    for (name, ca) in ACCEPTED {
        let (server, client) =
            shake(&options(name, ca), &Tls { insecure: name == "v1", ..options(name, ca) }).await;
        assert!(server.is_ok() && client.is_ok(), "{name}: {server:?} {client:?}");
        assert_eq!(server.unwrap().verified_chain().len(), if name == ca { 1 } else { 2 }, "{name}");
    }
}

#[tokio::test]
async fn a_user_may_omit_the_email_address_but_the_full_subject_wins() {
    let session = shake(&options("ca", "ca"), &options("v1", "ca")).await.0.unwrap();
    let users = ["CN=v1", "CN=v1,O=Example", "CN=v1,O=Example,emailAddress=a@example.com"];
    for (count, expected) in [(1, None), (2, Some(users[1])), (3, Some(users[2]))] {
        assert_eq!(session.user(|_| false, users.into_iter().take(count)), expected);
    }
}
