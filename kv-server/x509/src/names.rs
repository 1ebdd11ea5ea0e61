//! Alternative names (RFC 5280, 4.2.1.6), and the hosts that they match.

use std::net::IpAddr;

use der::{AnyRef, Tag, TagNumber, Tagged};

use crate::refusal::Refusal;

/// Names in a `subjectAltName`, or in one half of `nameConstraints`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    pub(crate) emails: Vec<String>,
    pub(crate) dns: Vec<String>,
    pub(crate) uris: Vec<String>,
    /// IP addresses. In a constraint, each is followed by its mask.
    pub(crate) addresses: Vec<Vec<u8>>,
    /// There are names of other kinds, which Go does not interpret either.
    pub(crate) has_others: bool,
}

impl Names {
    pub(crate) fn decode(list: Vec<AnyRef<'_>>) -> Result<Self, Refusal> {
        let mut names = Self::default();
        for name in list {
            match name.tag() {
                EMAIL => names.emails.push(ascii(name)?),
                DNS => names.dns.push(ascii(name)?),
                URI => names.uris.push(ascii(name)?),
                ADDRESS => names.addresses.push(name.value().to_vec()),
                _ => names.has_others = true,
            }
        }
        Ok(names)
    }

    /// Returns the number of names of the supported kinds.
    pub(crate) fn count(&self) -> usize {
        self.emails.len() + self.dns.len() + self.uris.len() + self.addresses.len()
    }
}

/// Returns whether a DNS name of a certificate matches a host. A wildcard stands for exactly the first label.
pub(crate) fn matches_host(pattern: &str, host: &str) -> bool {
    let relative = host.trim_suffix('.');
    if !relative.is_empty() && pattern.eq_ignore_ascii_case(host) {
        return true;
    }
    if !relative.split('.').all(is_label) {
        return false;
    }
    match (pattern.strip_prefix("*."), relative.split_once('.')) {
        (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
        _ => pattern.eq_ignore_ascii_case(relative),
    }
}

pub(crate) fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

fn is_label(label: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed)
}

fn ascii(name: AnyRef<'_>) -> Result<String, Refusal> {
    String::from_utf8(name.value().to_vec()).ok().filter(|text| text.is_ascii()).ok_or(Refusal::Malformed)
}

const EMAIL: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber(1) };
const DNS: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber(2) };
const URI: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber(6) };
const ADDRESS: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber(7) };
