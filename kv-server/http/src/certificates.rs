//! Certificates and keys in the forms that people have, and the algorithms for them.

pub(crate) mod ec_key;

use std::sync::Arc;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc4519;
use x509_cert::ext::pkix::name::DirectoryString;

/// Returns the algorithms of TLS.
#[expect(deprecated, reason = "the provider with post-quantum algorithms needs more than a C compiler")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Reads the certificates in a file.
pub(crate) fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    if file.first() == Some(&DER) {
        return Ok(vec![file.to_vec().into()]);
    }
    let text = marks_on_own_lines(file);
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) if text.trim().is_empty() => Err("is empty".to_owned()),
        Ok(_) if text.contains("PRIVATE KEY-----") => {
            Err("has a private key, but no certificate: were the two files exchanged?".to_owned())
        }
        Ok(_) => Err("must be a file with a certificate in PEM format".to_owned()),
        Err(_) => Err(DAMAGED_CERTIFICATE.to_owned()),
    }
}

/// Returns the time at which the first of these certificates expires, in seconds since 1970.
pub(crate) fn first_expiry(certificates: &[CertificateDer<'_>]) -> Option<u64> {
    let readable = certificates.iter().filter_map(|certificate| Certificate::from_der(certificate).ok());
    readable.map(|it| it.tbs_certificate().validity().not_after.to_unix_duration().as_secs()).min()
}

/// Returns the common name in a certificate, if it has one. Of several, the last one counts, as in etcd: the
/// others name folders of a directory, as in `DC=corp, CN=Users, CN=alice`.
pub(crate) fn common_name(certificate: &CertificateDer<'_>) -> Option<Arc<str>> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let subject = certificate.tbs_certificate().subject();
    let last = subject.iter().filter(|attribute| attribute.oid == rfc4519::COMMON_NAME).last()?;
    let name = DirectoryString::try_from(&last.value).ok()?;
    Some(name.value()).filter(|name| !name.is_empty()).map(Into::into)
}

/// Reads the private key in a file.
pub(crate) fn private_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    const DAMAGED: &str = "has a private key that is damaged or incomplete";
    if file.first() == Some(&DER) {
        return file.to_vec().try_into().map_err(|_| DAMAGED.to_owned());
    }
    let text = marks_on_own_lines(file);
    if ["BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"].iter().any(|mark| text.contains(mark)) {
        return Err("has an encrypted key: `openssl pkey -in FILE -out NEW` removes its password".to_owned());
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        pem::Error::NoItemsFound if text.trim().is_empty() => "is empty".to_owned(),
        pem::Error::NoItemsFound if text.contains("CERTIFICATE-----") => {
            "has a certificate, but no private key: were the two files exchanged?".to_owned()
        }
        pem::Error::NoItemsFound => "must be a file with a private key in PEM format".to_owned(),
        _ => DAMAGED.to_owned(),
    })
}

/// Returns a text in PEM format in which each mark begins a line, as its parser needs it. Two files that were
/// joined may lack the end of a line between them, and one that was copied from YAML is indented.
fn marks_on_own_lines(file: &[u8]) -> String {
    let text = String::from_utf8_lossy(file).replace("-----BEGIN", "\n-----BEGIN");
    text.replace("-----END", "\n-----END")
}

/// First byte of a certificate or a key in DER format.
pub(crate) const DER: u8 = 0x30;
pub(crate) const DAMAGED_CERTIFICATE: &str = "has a certificate that is damaged or incomplete";
