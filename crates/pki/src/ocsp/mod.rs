//! OCSP requests and the verification of responses (RFC 6960).
//!
//! A response counts only if it names the certificate's issuer and serial number, and is signed by that issuer or
//! by a responder to which the issuer delegated OCSP signing. Times are Unix seconds.

mod signed;

use std::fmt;
use std::time::Duration;

use der::asn1::{AnyRef, Null, ObjectIdentifier, OctetString};
use der::{Decode, Encode, Tag, TagNumber, Tagged};
use ring::digest;
use rustls::pki_types::CertificateDer;
use x509_cert::serial_number::SerialNumber;
use x509_cert::spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoRef};
use x509_ocsp::{
    CertId, CertStatus, OcspGeneralizedTime, OcspRequest, OcspResponse, OcspResponseStatus, Request,
    SingleResponse, TbsRequest, Version,
};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry::OID_PKIX_ACCESS_DESCRIPTOR_OCSP;
use x509_parser::prelude::{FromDer, X509Certificate};

use self::signed::Signed;

/// Certificates of a response that are tried as its signer.
const SIGNERS_MAX: usize = 8;

const BASIC_RESPONSE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.48.1.1");
const TLS_FEATURES: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.1.24");

/// The `status_request` TLS feature (RFC 7633).
const STATUS_REQUEST: u16 = 5;

/// Hashes that may identify an issuer. Requests use the first, the only one that every responder supports.
static HASHES: [(ObjectIdentifier, &digest::Algorithm); 4] = [
    (ObjectIdentifier::new_unwrap("1.3.14.3.2.26"), &digest::SHA1_FOR_LEGACY_USE_ONLY),
    (ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1"), &digest::SHA256),
    (ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.2"), &digest::SHA384),
    (ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.3"), &digest::SHA512),
];

/// A certificate cannot be queried, or a response is not acceptable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A certificate or response is not valid DER.
    #[error("malformed certificate or OCSP response")]
    Malformed,
    /// The certificate's CA is not available.
    #[error("no issuers found: add the issuing CA to ca_file, or append it to cert_file")]
    NoIssuer,
    /// The responder returned an error instead of a status.
    #[error("the OCSP responder answered \"{0}\"")]
    Declined(&'static str),
    /// No acceptable key verifies the signature.
    #[error(
        "the OCSP response is not signed by the certificate's CA or its responder, with SHA-2 or Ed25519"
    )]
    Signature,
    /// The CA issued the signer's certificate, but not for this purpose or time.
    #[error("the OCSP responder's certificate lacks the OCSPSigning usage or is outside its validity period")]
    Delegation,
    /// The response does not cover the certificate.
    #[error("the OCSP response is for another certificate")]
    OtherCertificate,
}

impl From<der::Error> for Error {
    fn from(_: der::Error) -> Self {
        Self::Malformed
    }
}

/// The revocation status of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// Not revoked.
    Good,
    /// Revoked or on hold.
    Revoked,
    /// The responder does not know the certificate.
    Unknown,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Good => "good",
            Self::Revoked => "revoked",
            Self::Unknown => "unknown",
        })
    }
}

/// The contents of an authentic response. It may be out of date: see [`Self::is_current`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Answer {
    /// The certificate's status.
    pub status: Status,
    /// When the status was known to be correct.
    pub this_update: i64,
    /// When newer information will be available.
    pub next_update: Option<i64>,
}

/// Tolerances for the validity period of a response.
#[derive(Debug, Clone, Copy)]
pub struct Freshness {
    /// Allowed difference from the responder's clock.
    pub clock_skew: Duration,
    /// Lifetime of a response without `nextUpdate`.
    pub default_lifetime: Duration,
}

impl Freshness {
    /// nats-server's tolerances for the staple of a route peer.
    pub const ROUTE: Self =
        Self { clock_skew: Duration::from_secs(30), default_lifetime: Duration::from_secs(3600) };
}

impl Answer {
    /// Whether `now` is within the response's validity period.
    pub fn is_current(&self, now: i64, freshness: Freshness) -> bool {
        let skew = freshness.clock_skew.as_secs();
        let lifetime = freshness.default_lifetime.as_secs();
        let end = self.next_update.unwrap_or_else(|| self.this_update.saturating_add_unsigned(lifetime));
        (self.this_update.saturating_sub_unsigned(skew)..=end.saturating_add_unsigned(skew)).contains(&now)
    }
}

/// A certificate with the key of its issuer: all that is needed to request and verify its status.
#[derive(Debug, Clone)]
pub struct Query {
    certificate: CertificateDer<'static>,
    serial: SerialNumber,
    issuer_name: Vec<u8>,
    /// DER `SubjectPublicKeyInfo`.
    issuer_key: Vec<u8>,
    responders: Vec<String>,
}

impl Query {
    /// Creates the query for a certificate that `issuer_key` is known to have signed.
    pub(crate) fn new(certificate: &[u8], issuer_key: &[u8]) -> Result<Self, Error> {
        let parsed = parse(certificate)?;
        Ok(Self {
            certificate: certificate.to_vec().into(),
            serial: AnyRef::new(Tag::Integer, parsed.raw_serial())?.decode_as()?,
            issuer_name: parsed.issuer().as_raw().to_vec(),
            issuer_key: issuer_key.to_vec(),
            responders: responders(&parsed),
        })
    }

    /// Creates the query for a certificate whose issuer is among `candidates`, which the caller trusts.
    pub fn with_issuer_among(certificate: &[u8], candidates: &[CertificateDer<'_>]) -> Result<Self, Error> {
        let (parsed, signed) = (parse(certificate)?, Signed::from_der(certificate)?);
        let issuer = candidates.iter().filter_map(|der| parse(der).ok()).find(|issuer| {
            issuer.subject().as_raw() == parsed.issuer().as_raw() && signed.is_by(issuer.public_key().raw)
        });
        Self::new(certificate, issuer.ok_or(Error::NoIssuer)?.public_key().raw)
    }

    /// The certificate in question.
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The HTTP and HTTPS responders that the certificate names.
    pub fn responders(&self) -> &[String] {
        &self.responders
    }

    /// The DER request. It has no nonce, so that responses can be cached and stapled.
    pub fn request(&self) -> Result<Vec<u8>, Error> {
        let request = Request { req_cert: self.id(HASHES[0])?, single_request_extensions: None };
        let tbs_request = TbsRequest {
            version: Version::V1,
            requestor_name: None,
            request_list: vec![request],
            request_extensions: None,
        };
        Ok(OcspRequest { tbs_request, optional_signature: None }.to_der()?)
    }

    /// Authenticates a DER response. `now` is used only for the certificate of a delegated responder.
    pub fn verify(&self, response: &[u8], now: i64) -> Result<Answer, Error> {
        let basic = basic_response(response)?;
        let signed = Signed::from_der(basic.as_bytes())?;
        let responses = single_responses(&signed.content)?;
        let single = responses.iter().find(|single| self.is_identified_by(&single.cert_id));
        let single = single.ok_or(Error::OtherCertificate)?;
        self.check_signer(&signed, now)?;
        let seconds = |time: OcspGeneralizedTime| time.0.to_unix_duration().as_secs().cast_signed();
        Ok(Answer {
            status: match single.cert_status {
                CertStatus::Good(_) => Status::Good,
                CertStatus::Revoked(_) => Status::Revoked,
                CertStatus::Unknown(_) => Status::Unknown,
            },
            this_update: seconds(single.this_update),
            next_update: single.next_update.map(seconds),
        })
    }

    /// RFC 6960, section 4.2.2.2.
    fn check_signer(&self, response: &Signed<'_>, now: i64) -> Result<(), Error> {
        if response.is_by(&self.issuer_key) {
            return Ok(());
        }
        let mut error = Error::Signature;
        for der in response.certificates()?.iter().take(SIGNERS_MAX) {
            let signer = parse(der)?;
            if !Signed::from_der(der)?.is_by(&self.issuer_key) || !response.is_by(signer.public_key().raw) {
                continue;
            }
            let validity = signer.validity();
            if signer
                .extended_key_usage()
                .is_ok_and(|usage| usage.is_some_and(|usage| usage.value.ocsp_signing))
                && (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&now)
            {
                return Ok(());
            }
            error = Error::Delegation;
        }
        Err(error)
    }

    fn id(&self, (oid, hash): (ObjectIdentifier, &'static digest::Algorithm)) -> Result<CertId, Error> {
        let key = SubjectPublicKeyInfoRef::from_der(&self.issuer_key)?.subject_public_key;
        Ok(CertId {
            hash_algorithm: AlgorithmIdentifierOwned { oid, parameters: Some(Null.into()) },
            issuer_name_hash: OctetString::new(digest::digest(hash, &self.issuer_name).as_ref())?,
            issuer_key_hash: OctetString::new(digest::digest(hash, key.raw_bytes()).as_ref())?,
            serial_number: self.serial.clone(),
        })
    }

    fn is_identified_by(&self, id: &CertId) -> bool {
        let hash = HASHES.iter().find(|(oid, _)| *oid == id.hash_algorithm.oid);
        id.serial_number == self.serial
            && hash.and_then(|hash| self.id(*hash).ok()).is_some_and(|own| {
                own.issuer_name_hash == id.issuer_name_hash && own.issuer_key_hash == id.issuer_key_hash
            })
    }
}

/// Whether the certificate has the must-staple extension (RFC 7633).
pub fn must_staple(certificate: &[u8]) -> bool {
    parse(certificate).is_ok_and(|certificate| {
        certificate.extensions().iter().any(|extension| {
            extension.oid.as_bytes() == TLS_FEATURES.as_bytes()
                && <Vec<u16> as Decode>::from_der(extension.value)
                    .is_ok_and(|list| list.contains(&STATUS_REQUEST))
        })
    })
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    X509Certificate::from_der(der).map(|(_, certificate)| certificate).map_err(|_| Error::Malformed)
}

fn responders(certificate: &X509Certificate<'_>) -> Vec<String> {
    let mut urls = Vec::new();
    for extension in certificate.extensions() {
        let ParsedExtension::AuthorityInfoAccess(access) = extension.parsed_extension() else { continue };
        for description in &access.accessdescs {
            if description.access_method == OID_PKIX_ACCESS_DESCRIPTOR_OCSP
                && let GeneralName::URI(url) = description.access_location
                && let Some((scheme, _)) = url.split_once("://")
                && ["http", "https"].iter().any(|web| scheme.eq_ignore_ascii_case(web))
            {
                urls.push(url.to_owned());
            }
        }
    }
    urls
}

fn basic_response(response: &[u8]) -> Result<OctetString, Error> {
    let response = OcspResponse::from_der(response)?;
    Err(Error::Declined(match response.response_status {
        OcspResponseStatus::Successful => {
            let basic = response.response_bytes.filter(|bytes| bytes.response_type == BASIC_RESPONSE);
            return basic.map(|bytes| bytes.response).ok_or(Error::Malformed);
        }
        OcspResponseStatus::MalformedRequest => "malformed request",
        OcspResponseStatus::InternalError => "internal error",
        OcspResponseStatus::TryLater => "try later",
        OcspResponseStatus::SigRequired => "signature required",
        OcspResponseStatus::Unauthorized => "unauthorized",
    }))
}

/// The entries of a DER `ResponseData`. Go's OCSP library omits the status of a revoked certificate whose revocation
/// time is not set, and reads such an entry as revoked. Refusing it would leave the last good status in use.
fn single_responses(data: &[u8]) -> Result<Vec<SingleResponse>, Error> {
    let list = Vec::<AnyRef<'_>>::from_der(data)?.into_iter().find(|field| field.tag() == Tag::Sequence);
    let decode = |fields: Vec<AnyRef<'_>>| {
        let Some(this_update) = fields.get(1).filter(|field| field.tag() == Tag::GeneralizedTime) else {
            return Ok(SingleResponse::from_der(&fields.to_der()?)?);
        };
        let (time, tag) =
            (this_update.to_der()?, Tag::ContextSpecific { constructed: true, number: TagNumber::N1 });
        let completed = [&fields[..1], &[AnyRef::new(tag, &time)?], &fields[1..]].concat();
        Ok(SingleResponse::from_der(&completed.to_der()?)?)
    };
    list.ok_or(Error::Malformed)?.decode_as::<Vec<Vec<AnyRef<'_>>>>()?.into_iter().map(decode).collect()
}

#[cfg(test)]
mod tests {
    use der::Any;

    use super::*;

    #[test]
    fn an_entry_without_a_status_means_revoked() {
        let id = CertId {
            hash_algorithm: AlgorithmIdentifierOwned { oid: HASHES[0].0, parameters: None },
            issuer_name_hash: OctetString::new([1]).unwrap(),
            issuer_key_hash: OctetString::new([2]).unwrap(),
            serial_number: SerialNumber::new(&[3]).unwrap(),
        };
        let (id, time) = (
            Any::encode_from(&id).unwrap(),
            Any::new(Tag::GeneralizedTime, &b"20260101000000Z"[..]).unwrap(),
        );
        let good = Any::from_der(&CertStatus::good().to_der().unwrap()).unwrap();
        let entries = vec![vec![id.clone(), good, time.clone()], vec![id, time.clone()]];
        let data = vec![time, Any::encode_from(&entries).unwrap()].to_der().unwrap();
        let statuses =
            Vec::from_iter(single_responses(&data).unwrap().into_iter().map(|own| own.cert_status));
        assert!(matches!(statuses[..], [CertStatus::Good(_), CertStatus::Revoked(_)]), "{statuses:?}");
    }
}
