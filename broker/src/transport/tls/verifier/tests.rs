//! Certificates as OpenSSL writes them. `testdata/README.md` describes the files.

use std::time::Duration;

use config::options::{Certificate, Tls};
use rustls::pki_types::pem::PemObject;

use super::*;
use crate::transport::tls::tests::shake;

fn path(name: &str) -> String {
    format!("{}/src/transport/tls/verifier/testdata/{name}.pem", env!("CARGO_MANIFEST_DIR"))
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

fn der(name: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(path(name)).unwrap()
}

fn verify(leaf: &CertificateDer<'_>, ca: &str, years_since_1970: u64) -> Result<(), String> {
    let verifier =
        ClientVerifier::new(Trust::load(Some(&path(ca))).unwrap(), material::provider(&Tls::default()))
            .unwrap();
    let now = UnixTime::since_unix_epoch(Duration::from_hours(years_since_1970 * 365 * 24));
    verifier.verify_client_cert(leaf, &[], now).map(drop).map_err(|error| explain::handshake_error(&error))
}

const ACCEPTED: [(&str, &str); 7] = [
    ("v1", "ca"),
    ("ca", "ca"),
    ("any-usage", "ca"),
    ("sha512", "ca"),
    ("sha512", "sha512"),
    ("p521", "p521"),
    ("by-p521", "p521"),
];

#[tokio::test]
async fn unusual_certificates_complete_a_handshake() {
    for (name, ca) in ACCEPTED {
        let (server, client) =
            shake(&options(name, ca), &Tls { insecure: name == "v1", ..options(name, ca) }).await;
        assert!(server.is_ok() && client.is_ok(), "{name}: {server:?} {client:?}");
    }
}

#[test]
fn validity_issuer_and_signature_are_still_checked() {
    for (name, ca) in ACCEPTED {
        let leaf = der(name);
        assert_eq!(verify(&leaf, ca, 70), Ok(()), "{name}");
        assert!(verify(&leaf, ca, 1).unwrap_err().contains("not valid yet"), "{name}");
        assert!(verify(&leaf, ca, 500).unwrap_err().contains("expired"), "{name}");
        assert!(verify(&leaf, "same-name-ca", 70).is_err(), "{name}");
        let mut altered = leaf.to_vec();
        *altered.last_mut().unwrap() ^= 1;
        assert!(verify(&altered.into(), ca, 70).is_err(), "{name}");
    }
}

#[test]
fn rejections_name_the_cause() {
    for (name, ca, cause) in [
        ("rsa-1024", "ca", "1024-bit RSA key is too short"),
        ("server-only", "ca", "clientAuth"),
        ("server-only", "server-only", "clientAuth"),
        ("v1-by-leaf", "sha512", "X.509 v1"),
        ("p521", "ca", "CA:FALSE"),
    ] {
        let error = verify(&der(name), ca, 70).unwrap_err();
        assert!(error.contains(cause), "{name}: {error}");
    }
}

#[test]
fn only_an_ip_address_may_be_replaced_by_a_configured_route_name() {
    for (dialled, configured, accepted) in
        [("192.0.2.1", "localhost", true), ("192.0.2.1", "other", false), ("other", "localhost", false)]
    {
        let verifier = ServerVerifier {
            trust: Trust::load(Some(&path("ca"))).map(Some).unwrap(),
            route_hosts: vec![configured.try_into().unwrap()],
        };
        for name in ["ca", "sha512"] {
            let verdict = verifier.verify_server_cert(
                &der(name),
                &[],
                &dialled.try_into().unwrap(),
                &[],
                UnixTime::now(),
            );
            assert_eq!(verdict.is_ok(), accepted, "{name} at {dialled}");
        }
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
