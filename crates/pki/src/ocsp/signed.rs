//! The signed envelope that certificates and OCSP responses share.
//!
//! Signatures are checked over the received bytes, because decoding and encoding again may reorder them.

use der::asn1::{AnyRef, BitStringRef};
use der::{Decode, Encode};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use webpki::RawPublicKeyEntity;

use super::Error;
use crate::ecdsa::ALGORITHMS;

pub(super) struct Signed<'a> {
    /// DER of the signed part.
    pub(super) content: Vec<u8>,
    algorithm: &'a [u8],
    signature: &'a [u8],
    /// The `certs` field of a response.
    attachment: Option<AnyRef<'a>>,
}

impl<'a> Signed<'a> {
    pub(super) fn from_der(der: &'a [u8]) -> Result<Self, Error> {
        let fields = Vec::<AnyRef<'a>>::from_der(der)?;
        let [content, algorithm, signature, rest @ ..] = fields.as_slice() else {
            return Err(Error::Malformed);
        };
        Ok(Self {
            content: content.to_der()?,
            algorithm: algorithm.value(),
            signature: signature.decode_as::<BitStringRef<'a>>()?.raw_bytes(),
            attachment: rest.first().copied(),
        })
    }

    /// Whether the key, a DER `SubjectPublicKeyInfo`, verifies the signature.
    pub(super) fn is_by(&self, key: &[u8]) -> bool {
        let key = SubjectPublicKeyInfoDer::from(key);
        let Ok(key) = RawPublicKeyEntity::try_from(&key) else { return false };
        ALGORITHMS.all.iter().any(|algorithm| {
            algorithm.signature_alg_id().as_ref() == self.algorithm
                && key.verify_signature(*algorithm, &self.content, self.signature).is_ok()
        })
    }

    /// DER of the certificates attached to a response.
    pub(super) fn certificates(&self) -> Result<Vec<Vec<u8>>, Error> {
        let Some(attachment) = self.attachment else { return Ok(Vec::new()) };
        let certificates = Vec::<AnyRef<'_>>::from_der(attachment.value())?;
        Ok(certificates.iter().map(Encode::to_der).collect::<Result<_, _>>()?)
    }
}
