//! Signatures. This module only selects the algorithm, which webpki and ring then apply.

use std::sync::{Arc, LazyLock};

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use webpki::RawPublicKeyEntity;

use crate::refusal::Refusal;

/// Returns the algorithms of TLS.
#[expect(deprecated, reason = "the provider with post-quantum algorithms needs more than a C compiler")]
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(ring::default_provider()));
    Arc::clone(&PROVIDER)
}

/// Signature of a certificate's issuer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Signature {
    /// Signed part of the certificate, as it was received.
    pub(crate) message: Vec<u8>,
    /// Content of the `AlgorithmIdentifier`.
    pub(crate) algorithm: Vec<u8>,
    pub(crate) value: Vec<u8>,
}

impl Signature {
    pub(crate) fn verify(&self, key: &SubjectPublicKeyInfoDer<'_>) -> Result<(), Refusal> {
        let mut algorithms = provider().signature_verification_algorithms.all.to_vec();
        algorithms.retain(|it| *it.signature_alg_id() == *self.algorithm);
        verify(&algorithms, key, &self.message, &self.value)
    }
}

/// Verifies a signature with the first of `algorithms` that fits the type of the key.
pub(crate) fn verify(
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    key: &SubjectPublicKeyInfoDer<'_>,
    message: &[u8],
    signature: &[u8],
) -> Result<(), Refusal> {
    let key = RawPublicKeyEntity::try_from(key).map_err(|_| Refusal::Malformed)?;
    for algorithm in algorithms {
        match key.verify_signature(*algorithm, message, signature) {
            Ok(()) => return Ok(()),
            Err(webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_)) => {}
            Err(_) => return Err(Refusal::BadSignature),
        }
    }
    Err(Refusal::UnsupportedAlgorithm)
}
