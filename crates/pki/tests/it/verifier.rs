//! Certificates as OpenSSL writes them. `testdata/README.md` describes the files.

use std::time::Duration;

use pki::{ClientVerifier, ServerVerifier, Trust, Usage, explain};
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;

fn path(name: &str) -> String {
    format!("{}/tests/testdata/{name}.pem", env!("CARGO_MANIFEST_DIR"))
}

fn der(name: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(path(name)).unwrap()
}

fn verify(leaf: &CertificateDer<'_>, ca: &str, years_since_1970: u64) -> Result<(), String> {
    let verifier = ClientVerifier::new(Trust::listed(vec![der(ca)])).unwrap();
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
        let verifier =
            ServerVerifier::new(Some(Trust::listed(vec![der("ca")])), vec![configured.try_into().unwrap()]);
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

#[test]
fn a_chain_holds_only_the_verified_path() {
    let trust = Trust::listed(vec![der("same-name-ca"), der("ca")]);
    let chain = |name| trust.chain(&der(name), &[der("p521")], Usage::Client, UnixTime::now());
    for name in ["sha512", "v1"] {
        assert_eq!(chain(name).unwrap().certificates, [der(name), der("ca")]);
        assert_eq!(chain(name).unwrap().queries().unwrap().len(), 1);
    }
    assert!(chain("ca").unwrap().queries().unwrap().is_empty());
    assert!(chain("by-p521").is_none());
}
