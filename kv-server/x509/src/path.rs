//! Paths from a leaf to a listed certificate: the search for one, and the rules that it must keep.

use der::oid::db::rfc5280;
use x509_cert::Version;

use crate::certificate::Certificate;
use crate::extensions::Oid;
use crate::policies;
use crate::refusal::Refusal;

/// Side of the connection that shows a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The side that connects.
    Client,
    /// The side that accepts.
    Server,
}

/// Certificate with a valid path to a listed one.
#[derive(Debug)]
pub struct Verified {
    /// The certificate. Its names have not been compared with any host.
    pub leaf: Certificate,
    /// One of its issuers has name constraints.
    pub(crate) is_constrained: bool,
}

/// Depth-first search for a valid path. There can be several paths, as when an authority was renewed or cross-signed.
pub(crate) struct Search<'a> {
    listed: &'a [Certificate],
    intermediates: &'a [Certificate],
    purpose: Purpose,
    wall_ms: u64,
    signatures_left: usize,
    comparisons_left: usize,
}

impl<'a> Search<'a> {
    pub(crate) fn new(
        listed: &'a [Certificate],
        intermediates: &'a [Certificate],
        purpose: Purpose,
        wall_ms: u64,
    ) -> Self {
        Self {
            listed,
            intermediates,
            purpose,
            wall_ms,
            signatures_left: SIGNATURES_MAX,
            comparisons_left: COMPARISONS_MAX,
        }
    }

    pub(crate) fn verify(mut self, leaf: &'a Certificate) -> Result<Verified, Refusal> {
        self.check_leaf(leaf)?;
        let is_listed = self.listed.iter().any(|listed| listed.signature == leaf.signature);
        let path = if is_listed { vec![leaf] } else { self.complete(&[leaf])? };
        let is_constrained = path[1..].iter().any(|issuer| issuer.extensions.name_constraints.is_some());
        Ok(Verified { leaf: leaf.clone(), is_constrained })
    }

    /// Extends a path, which begins with the leaf, to a valid one.
    fn complete(&mut self, path: &[&'a Certificate]) -> Result<Vec<&'a Certificate>, Refusal> {
        let child = path.last().ok_or(Refusal::Missing)?;
        let mut cause = Refusal::UnknownIssuer;
        for (index, issuer) in self.listed.iter().chain(self.intermediates).enumerate() {
            let is_repeated = |it: &&Certificate| {
                it.has_same_owner(issuer) && it.extensions.names == issuer.extensions.names
            };
            if issuer.subject != child.issuer || path.iter().any(is_repeated) {
                continue;
            }
            self.signatures_left = self.signatures_left.checked_sub(1).ok_or(Refusal::TooComplex)?;

            let longer = [path, &[issuer]].concat();
            let outcome = match child.signature.verify(issuer.key()) {
                Ok(()) if index < self.listed.len() => self.check_issuers(&longer).map(|()| longer),
                Ok(()) => self.complete(&longer),
                Err(refusal) => Err(refusal),
            };
            match outcome {
                Ok(path) => return Ok(path),
                Err(refusal) if relevance(refusal) > relevance(cause) => cause = refusal,
                Err(_) => {}
            }
        }
        Err(cause)
    }

    /// Checks the leaf by itself. As in Go, neither its `keyUsage` nor `CA:TRUE` matters.
    fn check_leaf(&self, leaf: &Certificate) -> Result<(), Refusal> {
        leaf.check_dates(self.wall_ms)?;
        if leaf.extensions.has_unsupported_critical {
            return Err(Refusal::CriticalExtension);
        }
        match self.purpose {
            _ if self.has_purpose(leaf) => Ok(()),
            Purpose::Client => Err(Refusal::NotForClients),
            Purpose::Server => Err(Refusal::NotForServers),
        }
    }

    /// Checks a whole path whose signatures are valid.
    fn check_issuers(&mut self, path: &[&Certificate]) -> Result<(), Refusal> {
        let top = path.len() - 1;
        for (height, issuer) in path.iter().enumerate().skip(1) {
            self.check_issuer(issuer, height == top)?;
            let intermediates = height as u64 - 1;
            if issuer.extensions.path_length.is_some_and(|limit| intermediates > limit) {
                return Err(Refusal::PathLength);
            }
            self.check_names(issuer, &path[..height])?;
        }
        if !policies::hold(&path[..top]) {
            return Err(Refusal::Policy);
        }
        Ok(())
    }

    /// Checks that a certificate may sign others.
    pub(crate) fn check_issuer(&self, issuer: &Certificate, is_listed: bool) -> Result<(), Refusal> {
        // Versions 1 and 2 cannot state that they are authorities, so the operator's list decides.
        let is_authority = issuer.extensions.is_authority || (is_listed && issuer.version != Version::V3);
        if !is_authority {
            return Err(Refusal::IssuerNotAuthority);
        }
        if issuer.extensions.forbids_signing {
            return Err(Refusal::IssuerKeyUsage);
        }
        if issuer.extensions.has_unsupported_critical {
            return Err(Refusal::IssuerCriticalExtension);
        }
        if !self.has_purpose(issuer) {
            return Err(Refusal::IssuerPurpose);
        }
        issuer.check_dates(self.wall_ms).map_err(|refusal| match refusal {
            Refusal::NotYetValid => Refusal::IssuerNotYetValid,
            _ => Refusal::IssuerExpired,
        })
    }

    fn check_names(&mut self, issuer: &Certificate, below: &[&Certificate]) -> Result<(), Refusal> {
        let Some(constraints) = &issuer.extensions.name_constraints else { return Ok(()) };
        for certificate in below {
            let names = &certificate.extensions.names;
            let comparisons = names.count().saturating_mul(constraints.count().max(1));
            self.comparisons_left =
                self.comparisons_left.checked_sub(comparisons).ok_or(Refusal::TooComplex)?;
            if !constraints.allow(names) {
                return Err(Refusal::NameConstraints);
            }
        }
        Ok(())
    }

    fn has_purpose(&self, certificate: &Certificate) -> bool {
        let wanted = match self.purpose {
            Purpose::Client => rfc5280::ID_KP_CLIENT_AUTH,
            Purpose::Server => rfc5280::ID_KP_SERVER_AUTH,
        };
        let purposes = &certificate.extensions.purposes;
        purposes.is_empty()
            || purposes.contains(&Oid::new(wanted))
            || purposes.contains(&Oid::new(rfc5280::ANY_EXTENDED_KEY_USAGE))
    }
}

/// Ranks the causes of several failed paths. The path that came closest to being valid tells an operator the most.
fn relevance(refusal: Refusal) -> u8 {
    match refusal {
        Refusal::UnknownIssuer => 0,
        Refusal::BadSignature | Refusal::UnsupportedAlgorithm => 1,
        _ => 2,
    }
}

/// Maximum number of signatures that one search verifies, as in Go. It also bounds the depth of the recursion.
const SIGNATURES_MAX: usize = 100;
/// Maximum number of comparisons of a name with a constraint in one search.
const COMPARISONS_MAX: usize = 250_000;
