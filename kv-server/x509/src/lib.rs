//! Internal to kv-server: certificates of version 1, which `openssl x509 -req` makes without a file of extensions.
//!
//! The TLS library reads only version 3. A certificate of version 1 means the same as one of version 3 without
//! extensions. So the library gets it in that form, and makes all its checks. Only the signature of the issuer
//! is checked against the original bytes.

use std::sync::LazyLock;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_cert::der::{AnyRef, Decode, Encode, Tag, Tagged};

/// Returns a certificate of version 1 as one of version 3, and any other one as it is.
pub fn as_version_3<'a>(certificate: &CertificateDer<'a>) -> CertificateDer<'a> {
    with_version(certificate).map_or_else(|| certificate.clone(), CertificateDer::from)
}

/// Returns the algorithms of TLS. Those for signatures of certificates also verify the result of [`as_version_3`].
pub fn provider() -> CryptoProvider {
    static WRAPPED: LazyLock<Vec<EitherVersion>> = LazyLock::new(|| {
        plain_provider().signature_verification_algorithms.all.iter().copied().map(EitherVersion).collect()
    });
    static ALL: LazyLock<Vec<&'static dyn SignatureVerificationAlgorithm>> =
        LazyLock::new(|| WRAPPED.iter().map(|algorithm| algorithm as _).collect());
    let mut provider = plain_provider();
    provider.signature_verification_algorithms.all = &ALL;
    provider
}

#[expect(deprecated, reason = "the provider with post-quantum algorithms needs more than a C compiler")]
fn plain_provider() -> CryptoProvider {
    ring::default_provider()
}

/// Accepts the signature of a certificate without extensions also if its issuer signed it as version 1.
#[derive(Debug)]
struct EitherVersion(&'static dyn SignatureVerificationAlgorithm);

impl SignatureVerificationAlgorithm for EitherVersion {
    fn verify_signature(&self, key: &[u8], signed: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.0.verify_signature(key, signed, signature).or_else(|error| {
            let original = without_version(signed).ok_or(error)?;
            self.0.verify_signature(key, &original, signature)
        })
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}

/// Adds the version to the signed part of a certificate. Returns `None` unless it has version 1.
fn with_version(certificate: &[u8]) -> Option<Vec<u8>> {
    let [signed, algorithm, signature] = Vec::<AnyRef<'_>>::from_der(certificate).ok()?[..] else {
        return None;
    };
    let signed = signed.to_der().ok()?;
    let mut fields = Vec::<AnyRef<'_>>::from_der(&signed).ok()?;
    if fields.len() != FIELDS || fields[0].tag() != Tag::Integer {
        return None;
    }
    fields.insert(0, AnyRef::from_der(VERSION_3).ok()?);
    let signed = fields.to_der().ok()?;
    vec![AnyRef::from_der(&signed).ok()?, algorithm, signature].to_der().ok()
}

/// Removes the version from the signed part of a certificate. Returns `None` if it has extensions.
fn without_version(signed: &[u8]) -> Option<Vec<u8>> {
    let mut fields = Vec::<AnyRef<'_>>::from_der(signed).ok()?;
    if fields.len() != 1 + FIELDS || fields.remove(0).to_der().ok()? != VERSION_3 {
        return None;
    }
    fields.to_der().ok()
}

/// Number of fields in version 1: serial number, algorithm, issuer, validity, subject and key (RFC 5280, 4.1).
const FIELDS: usize = 6;
/// The field `[0] EXPLICIT INTEGER 2`.
const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];
