//! One decoded certificate (RFC 5280, 4.1).
//!
//! The structure is declared here because signatures and names are compared as they were received, and because
//! `x509_cert::Certificate` refuses forms that etcd accepts: dates before 1970, long serial numbers, and unusual identifiers.

use std::net::IpAddr;

use der::asn1::{BitStringRef, BmpString, IntRef};
use der::oid::db::rfc4519;
use der::{AnyRef, Decode, Encode, Reader, Sequence, SliceReader, Tag, Tagged};
use tokio_rustls::rustls::pki_types::{SubjectPublicKeyInfoDer, TrustAnchor};
use x509_cert::Version;
use x509_cert::time::Time;

use crate::constraints::NameConstraints;
use crate::extensions::{Extension, Extensions};
use crate::names;
use crate::refusal::Refusal;
use crate::signature::Signature;

/// Decoded certificate, which is not necessarily trusted.
#[derive(Clone, Debug)]
pub struct Certificate {
    pub(crate) version: Version,
    pub(crate) serial: Vec<u8>,
    pub(crate) issuer: Vec<u8>,
    pub(crate) subject: Vec<u8>,
    /// First and last second of its validity, since 1970.
    not_before: u64,
    not_after: u64,
    key: SubjectPublicKeyInfoDer<'static>,
    pub(crate) extensions: Extensions,
    pub(crate) signature: Signature,
}

impl Certificate {
    /// Decodes a certificate in DER format.
    ///
    /// # Errors
    /// Fails with [`Refusal::Malformed`].
    pub fn decode(der: &[u8]) -> Result<Self, Refusal> {
        let envelope = Envelope::from_der(der)?;
        let fields: SignedFields<'_> = envelope.signed.decode_as()?;
        let has_stray_extensions = fields.version != Version::V3 && fields.extensions.is_some();
        if fields.algorithm != envelope.algorithm || has_stray_extensions {
            return Err(Refusal::Malformed);
        }

        Ok(Self {
            version: fields.version,
            serial: fields.serial.as_bytes().to_vec(),
            issuer: fields.issuer.value().to_vec(),
            subject: fields.subject.value().to_vec(),
            not_before: seconds(fields.validity.not_before)?,
            not_after: seconds(fields.validity.not_after)?,
            key: fields.key.to_der()?.into(),
            extensions: Extensions::decode(&fields.extensions.unwrap_or_default())?,
            signature: Signature {
                message: envelope.signed.to_der()?,
                algorithm: envelope.algorithm.value().to_vec(),
                value: envelope.signature.as_bytes().ok_or(Refusal::Malformed)?.to_vec(),
            },
        })
    }

    /// Creates an authority from a built-in anchor, which has no dates and no signature.
    pub(crate) fn from_anchor(anchor: &TrustAnchor<'_>) -> Result<Self, Refusal> {
        let sequence = |content: &[u8]| AnyRef::new(Tag::Sequence, content)?.to_der();
        let mut extensions = Extensions { is_authority: true, ..Extensions::default() };
        if let Some(constraints) = &anchor.name_constraints {
            extensions.name_constraints = Some(NameConstraints::decode(&sequence(constraints)?)?);
        }
        Ok(Self {
            version: Version::V3,
            serial: Vec::new(),
            issuer: anchor.subject.to_vec(),
            subject: anchor.subject.to_vec(),
            not_before: 0,
            not_after: u64::MAX,
            key: sequence(&anchor.subject_public_key_info)?.into(),
            extensions,
            signature: Signature::default(),
        })
    }

    /// Returns the public key.
    pub fn key(&self) -> &SubjectPublicKeyInfoDer<'static> {
        &self.key
    }

    /// Returns the end of its validity, in seconds since 1970.
    pub fn expiry(&self) -> u64 {
        self.not_after
    }

    /// Checks its dates against a time in milliseconds since 1970.
    ///
    /// # Errors
    /// Fails with [`Refusal::NotYetValid`] or [`Refusal::Expired`].
    pub fn check_dates(&self, wall_ms: u64) -> Result<(), Refusal> {
        match wall_ms / 1_000 {
            now if now < self.not_before => Err(Refusal::NotYetValid),
            now if now > self.not_after => Err(Refusal::Expired),
            _ => Ok(()),
        }
    }

    /// Returns the common name, if it has one. Of several, the last one counts, as in etcd: the others name folders
    /// of a directory, as in `DC=corp, CN=Users, CN=alice`.
    pub fn common_name(&self) -> Option<String> {
        let mut last = None;
        for set in elements(&self.subject).ok()? {
            for attribute in elements(set.value()).ok()? {
                let [kind, value] = elements(attribute.value()).ok()?[..] else { return None };
                if kind.value() == rfc4519::COMMON_NAME.as_bytes() {
                    last = Some(value);
                }
            }
        }
        text(last?).filter(|name| !name.is_empty())
    }

    /// Returns the DNS names in its `subjectAltName`.
    pub fn dns_names(&self) -> &[String] {
        &self.extensions.names.dns
    }

    /// Returns whether its `subjectAltName` has any DNS name or IP address.
    pub fn has_hosts(&self) -> bool {
        !self.dns_names().is_empty() || !self.extensions.names.addresses.is_empty()
    }

    /// Returns whether its `subjectAltName` covers this host name or IP address.
    pub fn is_valid_for(&self, host: &str) -> bool {
        let Ok(ip) = host.trim_matches(['[', ']']).parse::<IpAddr>() else {
            return self.dns_names().iter().any(|pattern| names::matches_host(pattern, host));
        };
        let mut listed = self.extensions.names.addresses.iter().filter_map(|bytes| names::address(bytes));
        listed.any(|address| address.to_canonical() == ip.to_canonical())
    }

    /// Returns whether both have the same subject and key, as a renewed or cross-signed authority does.
    pub(crate) fn has_same_owner(&self, other: &Self) -> bool {
        self.subject == other.subject && self.key == other.key
    }
}

#[derive(Sequence)]
struct Envelope<'a> {
    signed: AnyRef<'a>,
    algorithm: AnyRef<'a>,
    signature: BitStringRef<'a>,
}

#[derive(Sequence)]
struct SignedFields<'a> {
    #[asn1(context_specific = "0", default = "Version::default")]
    version: Version,
    serial: IntRef<'a>,
    algorithm: AnyRef<'a>,
    issuer: AnyRef<'a>,
    validity: Validity<'a>,
    subject: AnyRef<'a>,
    key: AnyRef<'a>,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT", optional = "true")]
    issuer_id: Option<BitStringRef<'a>>,
    #[asn1(context_specific = "2", tag_mode = "IMPLICIT", optional = "true")]
    subject_id: Option<BitStringRef<'a>>,
    #[asn1(context_specific = "3", optional = "true")]
    extensions: Option<Vec<Extension<'a>>>,
}

#[derive(Sequence)]
struct Validity<'a> {
    not_before: AnyRef<'a>,
    not_after: AnyRef<'a>,
}

/// Returns a date in seconds since 1970, and 0 for an earlier one. Go programs that set no start date write the year 1.
fn seconds(date: AnyRef<'_>) -> der::Result<u64> {
    let is_before_1970 = match date.tag() {
        Tag::UtcTime => matches!(date.value(), [b'5' | b'6', ..]),
        Tag::GeneralizedTime => date.value() < b"1970".as_slice(),
        _ => false,
    };
    if is_before_1970 {
        return Ok(0);
    }
    Ok(Time::from_der(&date.to_der()?)?.to_unix_duration().as_secs())
}

/// Splits the content of a sequence or a set, in the order in which it was written.
fn elements(content: &[u8]) -> der::Result<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(content)?;
    let mut elements = Vec::new();
    while !reader.is_finished() {
        elements.push(reader.decode()?);
    }
    Ok(elements)
}

fn text(string: AnyRef<'_>) -> Option<String> {
    match string.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::NumericString => {
            String::from_utf8(string.value().to_vec()).ok()
        }
        // Go reads it as Latin-1.
        Tag::TeletexString => Some(string.value().iter().copied().map(char::from).collect()),
        Tag::BmpString => Some(string.decode_as::<BmpString>().ok()?.to_string()),
        _ => None,
    }
}
