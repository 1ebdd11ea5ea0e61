//! Extensions that a verdict depends on (RFC 5280, 4.2).

use std::collections::BTreeSet;

use der::asn1::BitStringRef;
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5280;
use der::{AnyRef, Decode, Sequence, Tag, Tagged};
use x509_cert::ext::pkix::PolicyConstraints;

use crate::constraints::NameConstraints;
use crate::names::{self, Names};
use crate::refusal::Refusal;

/// Extensions of a certificate. The default stands for none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extensions {
    pub(crate) is_authority: bool,
    /// Maximum number of intermediates below it.
    pub(crate) path_length: Option<u64>,
    /// It has a `keyUsage` without `keyCertSign`.
    pub(crate) forbids_signing: bool,
    /// Content of `extendedKeyUsage`. Empty for any purpose.
    pub(crate) purposes: Vec<Oid>,
    pub(crate) names: Names,
    pub(crate) name_constraints: Option<NameConstraints>,
    pub(crate) policies: BTreeSet<Oid>,
    pub(crate) policy_mappings: Vec<PolicyMapping>,
    /// Numbers of further certificates after which these rules apply.
    pub(crate) require_policy: Option<u32>,
    pub(crate) inhibit_mapping: Option<u32>,
    pub(crate) inhibit_any_policy: Option<u32>,
    pub(crate) has_unsupported_critical: bool,
}

/// One extension. Its identifier stays encoded, because `ObjectIdentifier` cannot hold every valid one.
#[derive(Sequence)]
pub(crate) struct Extension<'a> {
    id: AnyRef<'a>,
    /// Some issuers write `FALSE`, although DER omits a default.
    is_critical: Option<bool>,
    value: AnyRef<'a>,
}

/// Encoded object identifier. Private ones can be too long for `der::oid::ObjectIdentifier`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Oid(Vec<u8>);

#[derive(Clone, Debug)]
pub(crate) struct PolicyMapping {
    pub(crate) from: Oid,
    pub(crate) to: Oid,
}

impl Extensions {
    pub(crate) fn decode(list: &[Extension<'_>]) -> Result<Self, Refusal> {
        let mut extensions = Self::default();
        let mut seen = BTreeSet::new();
        for extension in list {
            if !seen.insert(Oid::decode(extension.id)?) {
                return Err(Refusal::Malformed);
            }
            let is_supported = extensions.add(extension)?;
            extensions.has_unsupported_critical |= extension.is_critical == Some(true) && !is_supported;
        }
        Ok(extensions)
    }

    /// Records an extension, and returns whether it is supported.
    fn add(&mut self, extension: &Extension<'_>) -> Result<bool, Refusal> {
        extension.value.tag().assert_eq(Tag::OctetString)?;
        let value = extension.value.value();
        let Ok(id) = ObjectIdentifier::from_bytes(extension.id.value()) else { return Ok(false) };
        match id {
            rfc5280::ID_CE_BASIC_CONSTRAINTS => {
                let constraints = BasicConstraints::from_der(value)?;
                self.is_authority = constraints.is_authority;
                self.path_length = constraints.path_length;
            }
            rfc5280::ID_CE_KEY_USAGE => {
                let usages: Vec<bool> = BitStringRef::from_der(value)?.bits().collect();
                self.forbids_signing = usages.contains(&true) && usages.get(KEY_CERT_SIGN) != Some(&true);
            }
            rfc5280::ID_CE_EXT_KEY_USAGE => {
                for purpose in Vec::from_der(value)? {
                    self.purposes.push(Oid::decode(purpose)?);
                }
            }
            rfc5280::ID_CE_SUBJECT_ALT_NAME => {
                self.names = Names::decode(Vec::from_der(value)?)?;
                if self.names.addresses.iter().any(|bytes| names::address(bytes).is_none()) {
                    return Err(Refusal::Malformed);
                }
                return Ok(self.names.count() > 0);
            }
            rfc5280::ID_CE_NAME_CONSTRAINTS => {
                let constraints = self.name_constraints.insert(NameConstraints::decode(value)?);
                return Ok(constraints.is_supported());
            }
            rfc5280::ID_CE_CERTIFICATE_POLICIES => {
                for policy in Vec::<Vec<AnyRef<'_>>>::from_der(value)? {
                    let [id, ..] = policy[..] else { return Err(Refusal::Malformed) };
                    self.policies.insert(Oid::decode(id)?);
                }
            }
            rfc5280::ID_CE_POLICY_MAPPINGS => {
                for mapping in Vec::<Vec<AnyRef<'_>>>::from_der(value)? {
                    let [from, to] = mapping[..] else { return Err(Refusal::Malformed) };
                    self.policy_mappings
                        .push(PolicyMapping { from: Oid::decode(from)?, to: Oid::decode(to)? });
                }
            }
            rfc5280::ID_CE_POLICY_CONSTRAINTS => {
                let constraints = PolicyConstraints::from_der(value)?;
                self.require_policy = constraints.require_explicit_policy;
                self.inhibit_mapping = constraints.inhibit_policy_mapping;
            }
            rfc5280::ID_CE_INHIBIT_ANY_POLICY => self.inhibit_any_policy = Some(u32::from_der(value)?),
            // As in etcd, revocation lists come only from files.
            rfc5280::ID_CE_CRL_DISTRIBUTION_POINTS => {}
            _ => return Ok(false),
        }
        Ok(true)
    }
}

impl Oid {
    pub(crate) fn new(known: ObjectIdentifier) -> Self {
        Self(known.as_bytes().to_vec())
    }

    fn decode(field: AnyRef<'_>) -> der::Result<Self> {
        field.tag().assert_eq(Tag::ObjectIdentifier)?;
        Ok(Self(field.value().to_vec()))
    }
}

/// The type of `x509_cert` limits the length to 255, but Java's keytool writes 2147483647 for no limit.
#[derive(Sequence)]
struct BasicConstraints {
    #[asn1(default = "bool::default")]
    is_authority: bool,
    path_length: Option<u64>,
}

/// Number of the bit in `keyUsage`.
const KEY_CERT_SIGN: usize = 5;
