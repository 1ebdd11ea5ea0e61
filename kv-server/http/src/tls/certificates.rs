//! Certificates and keys in the forms that people have.

pub(crate) mod ec_key;

use kv_x509::Authorities;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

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

/// Reads a CA file.
pub(crate) fn authorities(file: &[u8]) -> Result<Authorities, String> {
    Authorities::new(&certificates(file)?).map_err(|_| DAMAGED_CERTIFICATE.to_owned())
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
const DER: u8 = 0x30;
pub(crate) const DAMAGED_CERTIFICATE: &str = "has a certificate that is damaged or incomplete";
