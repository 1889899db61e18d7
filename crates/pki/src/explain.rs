//! Causes and remedies for rejected certificates.

use rustls::{AlertDescription, CertificateError, Error};
use x509_parser::certificate::X509Certificate;
use x509_parser::public_key::PublicKey;

const RSA_BITS_MIN: usize = 2048;

/// Describes the problem if the certificate has an RSA key that is too short.
pub(crate) fn weak_key(certificate: &X509Certificate<'_>) -> Option<String> {
    let Ok(PublicKey::RSA(key)) = certificate.public_key().parsed() else { return None };
    let bits = key.modulus.iter().skip_while(|byte| **byte == 0).count() * 8;
    (bits < RSA_BITS_MIN).then(|| {
        format!(
            "the {bits}-bit RSA key is too short: reissue the certificate with at least {RSA_BITS_MIN} bits"
        )
    })
}

/// Describes a failed handshake, with the remedy if a certificate was rejected.
pub fn handshake_error(error: &Error) -> String {
    let problem = match error {
        Error::InvalidCertificate(problem) => problem,
        Error::AlertReceived(AlertDescription::UnknownCA) => {
            return "the peer reports a bad certificate: add this server's CA to the peer's ca_file"
                .to_owned();
        }
        Error::AlertReceived(AlertDescription::BadCertificate) => {
            return "the peer reports a bad certificate: see its log for the cause".to_owned();
        }
        _ => return error.to_string(),
    };
    let cause = match problem {
        CertificateError::UnknownIssuer => "signed by an unknown authority: add its CA to ca_file",
        CertificateError::BadSignature => "the signature does not match the certificate's key",
        CertificateError::BadEncoding => "malformed certificate: reissue it",
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "unsupported signature algorithm: sign it with RSA or ECDSA and SHA-2, or with Ed25519"
        }
        CertificateError::NotValidForNameContext { expected, .. } => {
            let host = expected.to_str();
            &format!("not valid for {host:?}: add that name to its subjectAltName")
        }
        CertificateError::InvalidPurposeContext { .. } => {
            &format!("{problem}: reissue it with that usage (routes need serverAuth and clientAuth)")
        }
        CertificateError::Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::CaUsedAsEndEntity) => {
                "it is a CA certificate: add it to ca_file, or reissue it with CA:FALSE"
            }
            Some(webpki::Error::UnsupportedCertVersion) => {
                "X.509 v1 is accepted only for clients, when signed directly by an unconstrained CA in \
                 ca_file: reissue it with a subjectAltName"
            }
            _ => &other.to_string(),
        },
        _ => &problem.to_string(),
    };
    format!("invalid peer certificate: {cause}")
}
