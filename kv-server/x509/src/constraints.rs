//! Name constraints (RFC 5280, 4.2.1.10). As in Go, they apply to alternative names only, and never to the subject.

use std::net::IpAddr;

use der::{AnyRef, Decode, Sequence};

use crate::names::Names;
use crate::refusal::Refusal;

/// Names that the certificates below an authority may have.
#[derive(Clone, Debug)]
pub(crate) struct NameConstraints {
    permitted: Names,
    excluded: Names,
}

impl NameConstraints {
    pub(crate) fn decode(der: &[u8]) -> Result<Self, Refusal> {
        let Subtrees { permitted, excluded } = Subtrees::from_der(der)?;
        Ok(Self {
            permitted: bases(permitted.unwrap_or_default())?,
            excluded: bases(excluded.unwrap_or_default())?,
        })
    }

    /// Returns whether all constraints are of kinds that [`NameConstraints::allow`] enforces.
    pub(crate) fn is_supported(&self) -> bool {
        !self.permitted.has_others && !self.excluded.has_others
    }

    pub(crate) fn count(&self) -> usize {
        self.permitted.count() + self.excluded.count()
    }

    /// Returns whether all names are allowed. One that cannot be interpreted is not.
    pub(crate) fn allow(&self, names: &Names) -> bool {
        names.dns.iter().all(|name| self.allow_dns(name))
            && names.addresses.iter().all(|address| self.allow_address(address))
            && names.emails.iter().all(|email| self.allow_email(email))
            && names.uris.iter().all(|uri| self.allow_uri(uri))
    }

    fn allow_dns(&self, name: &str) -> bool {
        // `*.corp` is not within `secret.corp`, but would be valid for it.
        let covers = |excluded: &String| match (name.strip_prefix("*."), excluded.split_once('.')) {
            (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
            _ => false,
        };
        is_domain(name)
            && passes(&self.permitted.dns, &self.excluded.dns, |base| is_within(name, base))
            && !self.excluded.dns.iter().any(covers)
    }

    fn allow_address(&self, address: &[u8]) -> bool {
        passes(&self.permitted.addresses, &self.excluded.addresses, |range| {
            let (network, mask) = range.split_at(range.len() / 2);
            network.len() == address.len()
                && (0..address.len()).all(|index| (address[index] ^ network[index]) & mask[index] == 0)
        })
    }

    fn allow_email(&self, email: &str) -> bool {
        let Some((user, domain)) = email.split_once('@') else { return false };
        // Quotes and escapes would give an excluded mailbox a second spelling.
        if user.is_empty() || user.contains(['"', '\\']) || !is_domain(domain) {
            return false;
        }
        passes(&self.permitted.emails, &self.excluded.emails, |base| match base.split_once('@') {
            Some((base_user, base_domain)) => user == base_user && domain.eq_ignore_ascii_case(base_domain),
            None => is_within(domain, base),
        })
    }

    fn allow_uri(&self, uri: &str) -> bool {
        let Some(domain) = domain_of_uri(uri) else { return false };
        passes(&self.permitted.uris, &self.excluded.uris, |base| is_within(domain, base))
    }
}

/// Each subtree is a sequence that begins with its base name.
#[derive(Sequence)]
struct Subtrees<'a> {
    #[asn1(context_specific = "0", tag_mode = "IMPLICIT", optional = "true")]
    permitted: Option<Vec<Vec<AnyRef<'a>>>>,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT", optional = "true")]
    excluded: Option<Vec<Vec<AnyRef<'a>>>>,
}

fn bases(subtrees: Vec<Vec<AnyRef<'_>>>) -> Result<Names, Refusal> {
    let bases: Option<Vec<_>> = subtrees.iter().map(|subtree| subtree.first().copied()).collect();
    let bases = Names::decode(bases.ok_or(Refusal::Malformed)?)?;

    // A malformed exclusion would silently exclude nothing.
    let is_range = |range: &Vec<u8>| matches!(range.len(), 8 | 32);
    let is_base = |base: &String| base.is_empty() || is_domain(base.trim_prefix('.'));
    let mut texts = bases.dns.iter().chain(&bases.uris).chain(&bases.emails);
    if !bases.addresses.iter().all(is_range) || !texts.all(is_base) {
        return Err(Refusal::Malformed);
    }
    Ok(bases)
}

/// Applies the constraints for one kind of name. If none of that kind is listed as permitted, all are.
fn passes<T>(permitted: &[T], excluded: &[T], matches: impl Fn(&T) -> bool) -> bool {
    (permitted.is_empty() || permitted.iter().any(&matches)) && !excluded.iter().any(&matches)
}

/// Returns whether `name` is `base` or below it. A base with a leading dot matches only the names below it.
fn is_within(name: &str, base: &str) -> bool {
    let start = name.len().saturating_sub(base.len());
    let Some((head, tail)) = name.split_at_checked(start) else { return false };
    let is_at_label = head.is_empty() || head.ends_with('.') || base.starts_with('.');
    base.is_empty() || (is_at_label && tail.eq_ignore_ascii_case(base))
}

fn is_domain(name: &str) -> bool {
    name.split('.').all(|label| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic()))
}

/// Returns the host of a URI, if that is a plain domain name.
fn domain_of_uri(uri: &str) -> Option<&str> {
    let (_scheme, rest) = uri.split_once(':')?;
    let authority = rest.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?.split(':').next()?;
    let is_plain = is_domain(host) && !host.contains(['[', '%']) && host.parse::<IpAddr>().is_err();
    is_plain.then_some(host)
}
