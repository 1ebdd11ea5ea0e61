//! Checks of a certificate beyond its authority, as etcd's flags set them.

use std::collections::BTreeSet;

use der::{AnyRef, Decode, Tag, Tagged};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer};

use crate::certificate::Certificate;
use crate::refusal::Refusal;

/// Certificates that are refused although a trusted authority has signed them. The default refuses none.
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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revoked(BTreeSet<Vec<u8>>);

impl Restrictions {
    /// Checks a certificate, and the chain in which it was shown.
    ///
    /// # Errors
    /// Fails if one of the restrictions applies.
    pub fn check(&self, leaf: &Certificate, chain: &[CertificateDer<'_>]) -> Result<(), Refusal> {
        if self.revoked.has_any(chain) {
            return Err(Refusal::Revoked);
        }
        if !self.common_names.is_empty()
            && !leaf.common_name().is_some_and(|name| self.common_names.contains(&name))
        {
            return Err(Refusal::CommonNameNotAllowed);
        }
        if !self.hosts.is_empty() && !self.hosts.iter().any(|host| leaf.is_valid_for(host)) {
            return Err(Refusal::HostNotAllowed);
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

    /// Returns whether any certificate of a chain is revoked.
    pub fn has_any(&self, chain: &[CertificateDer<'_>]) -> bool {
        let is_clear =
            |der: &CertificateDer<'_>| Certificate::decode(der).is_ok_and(|it| !self.0.contains(&it.serial));
        !self.0.is_empty() && !chain.iter().all(is_clear)
    }
}

/// Returns the serial numbers in a list of either version (RFC 5280, 5.1). The parser of `x509_cert` lacks version 1.
fn serials_in(list: &[u8]) -> Option<Vec<Vec<u8>>> {
    let signed = *fields_of(AnyRef::from_der(list).ok()?)?.first()?;
    let fields = fields_of(signed)?;
    // A certificate has its times in a sequence, and so fails here.
    let last_time =
        fields.iter().rposition(|field| matches!(field.tag(), Tag::UtcTime | Tag::GeneralizedTime))?;
    let Some(entries) = fields.get(last_time + 1).filter(|field| field.tag() == Tag::Sequence) else {
        return Some(Vec::new());
    };
    let serial =
        |entry| Some(fields_of(entry)?.first().filter(|it| it.tag() == Tag::Integer)?.value().to_vec());
    fields_of(*entries)?.into_iter().map(serial).collect()
}

fn fields_of(sequence: AnyRef<'_>) -> Option<Vec<AnyRef<'_>>> {
    sequence.decode_as().ok()
}

/// First byte of a list in DER format.
const DER: u8 = 0x30;
