//! EC keys without their public part, as Java writes them. The TLS library needs that part, and checks that it
//! belongs to the private one. So it can be taken from the certificate.

use der::{AnyRef, Decode, Encode, Tag};
use kv_x509::Certificate;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Returns an EC key with the public key of a certificate, or `None` if one of them is of another kind.
pub(crate) fn with_public_part(
    key: &PrivateKeyDer<'_>,
    certificate: &CertificateDer<'_>,
) -> Option<PrivateKeyDer<'static>> {
    let sec1 = match key {
        PrivateKeyDer::Sec1(key) => key.secret_sec1_der(),
        // Version, algorithm, key (RFC 5208, section 5).
        PrivateKeyDer::Pkcs8(key) => {
            Vec::<AnyRef<'_>>::from_der(key.secret_pkcs8_der()).ok()?.get(2)?.value()
        }
        _ => return None,
    };
    // Version and private key; the curve and the public key are optional (RFC 5915, section 3).
    let [version, private, ..] = Vec::<AnyRef<'_>>::from_der(sec1).ok()?[..] else { return None };
    let certificate = Certificate::decode(certificate).ok()?;
    // Algorithm and public key (RFC 5280, section 4.1).
    let [_, public] = Vec::<AnyRef<'_>>::from_der(certificate.key()).ok()?[..] else { return None };
    let public = public.to_der().ok()?;
    // The tag `[1]`. The points of P-256 and P-384 are short enough for a length of one byte.
    let public = [&[0xa1, u8::try_from(public.len()).ok()?][..], &public].concat();
    let fields =
        vec![version, AnyRef::new(Tag::OctetString, private.value()).ok()?, AnyRef::from_der(&public).ok()?];
    Some(PrivateKeyDer::Sec1(fields.to_der().ok()?.into()))
}
