//! Internal to kv-server: all checks of certificates, for clients, members, S3 and a followed etcd.
//!
//! The rules are those of Go's `crypto/x509`, because operators bring the certificates that worked with etcd. The path
//! validation of webpki cannot be configured to match them: it checks nothing in a trust anchor, and refuses version 1,
//! a leaf with `CA:TRUE`, and `*.etcd`. So the rules are here, while `der` decodes, and webpki and ring verify signatures.
//!
//! [`Authorities::verify`] is the entry. `jepsen-tests/system/etcd/test_certificates.py` compares its verdicts with etcd's.

mod authorities;
mod certificate;
mod constraints;
mod extensions;
mod handshake;
mod names;
mod path;
mod policies;
mod refusal;
mod restrictions;
mod signature;

pub use self::authorities::Authorities;
pub use self::certificate::Certificate;
pub use self::handshake::{Possession, ServerVerifier};
pub use self::path::{Purpose, Verified};
pub use self::refusal::Refusal;
pub use self::restrictions::{Restrictions, Revoked};
pub use self::signature::provider;

#[cfg(test)]
mod tests;
