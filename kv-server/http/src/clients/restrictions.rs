//! Checks of a certificate beyond its authority, as etcd's flags set them.

use std::collections::BTreeSet;

use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;
use x509_cert::der::{AnyRef, Decode, Encode, Tag, Tagged};

use crate::certificates::{DER, common_name};

/// Certificates that are refused although a trusted authority has signed them. The default refuses none.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restrictions {
    /// If there are any, a certificate needs one of these common names.
    pub common_names: Vec<String>,
    /// If there are any, a certificate must be valid for one of these names or IP addresses.
    pub hosts: Vec<String>,
    /// Revoked certificates.
    pub revoked: Revoked,
}

/// Serial numbers in a revocation list. As in etcd, the list is trusted as the file of authorities is, so neither its
/// issuer nor its age matters.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revoked(BTreeSet<Vec<u8>>);

impl Restrictions {
    /// Checks a certificate, followed by those of its issuers. The error continues a sentence that begins with it.
    pub(crate) fn check(&self, chain: &[CertificateDer<'_>]) -> Result<(), &'static str> {
        let Some(certificate) = chain.first() else { return Err("is missing") };
        if self.revoked.has_any(chain) {
            return Err("is revoked");
        }
        let name = common_name(certificate);
        if !self.common_names.is_empty()
            && !self.common_names.iter().any(|it| Some(it.as_str()) == name.as_deref())
        {
            return Err("has a common name that is not allowed");
        }
        if !self.hosts.is_empty() && !self.hosts.iter().any(|host| is_valid_for(certificate, host)) {
            return Err("has none of the allowed host names");
        }
        Ok(())
    }
}

impl Revoked {
    /// Reads a list in DER format, or any number in PEM format.
    ///
    /// # Errors
    /// The text continues a sentence that begins with the name of the file.
    pub fn read(file: &[u8]) -> Result<Self, &'static str> {
        const PROBLEM: &str = "must be a file with a certificate revocation list, in DER or PEM format";
        let lists: Vec<CertificateRevocationListDer<'_>> = match file.first() {
            Some(&DER) => vec![file.into()],
            _ => PemObject::pem_slice_iter(file).collect::<Result<_, _>>().map_err(|_| PROBLEM)?,
        };
        if lists.is_empty() {
            return Err(PROBLEM);
        }
        let mut serials = BTreeSet::new();
        for list in &lists {
            serials.extend(serials_in(list).ok_or(PROBLEM)?);
        }
        Ok(Self(serials))
    }

    pub(crate) fn has_any(&self, chain: &[CertificateDer<'_>]) -> bool {
        let is_listed =
            |certificate: &CertificateDer<'_>| serial_of(certificate).is_none_or(|it| self.0.contains(&it));
        !self.0.is_empty() && chain.iter().any(is_listed)
    }
}

/// Returns whether a certificate names this host or IP address.
pub(crate) fn is_valid_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let name = ServerName::try_from(host.trim_matches(['[', ']']));
    let (Ok(certificate), Ok(name)) = (ParsedCertificate::try_from(certificate), name) else { return false };
    verify_server_name(&certificate, &name).is_ok()
}

/// Returns the serial numbers in a list of either version (RFC 5280, 5.1). The parser of `x509_cert` lacks version 1.
fn serials_in(list: &[u8]) -> Option<Vec<Vec<u8>>> {
    let is_time = |field: &Field| matches!(field.tag, Tag::UtcTime | Tag::GeneralizedTime);
    let fields = signed_fields(list)?;
    // A certificate has its times in a sequence, and so fails here.
    let last_time = fields.iter().rposition(is_time)?;
    let Some(entries) = fields.get(last_time + 1).filter(|field| field.tag == Tag::Sequence) else {
        return Some(Vec::new());
    };
    let serial = |entry: Field| first_number(fields_of(&entry.der)?);
    fields_of(&entries.der)?.into_iter().map(serial).collect()
}

fn serial_of(certificate: &[u8]) -> Option<Vec<u8>> {
    first_number(signed_fields(certificate)?)
}

/// Element of a sequence, with its encoding.
struct Field {
    tag: Tag,
    der: Vec<u8>,
}

fn first_number(fields: Vec<Field>) -> Option<Vec<u8>> {
    fields.into_iter().find(|field| field.tag == Tag::Integer).map(|field| field.der)
}

fn signed_fields(der: &[u8]) -> Option<Vec<Field>> {
    fields_of(&fields_of(der)?.first()?.der)
}

fn fields_of(sequence: &[u8]) -> Option<Vec<Field>> {
    let field = |any: AnyRef<'_>| Some(Field { tag: any.tag(), der: any.to_der().ok()? });
    Vec::<AnyRef<'_>>::from_der(sequence).ok()?.into_iter().map(field).collect()
}
