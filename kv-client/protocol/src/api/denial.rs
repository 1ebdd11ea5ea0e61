//! Reasons of [`KvError::Denied`] that programs act on.
//!
//! The released protocol has only sentences for them. Nodes of all versions begin them with the same words, and only this
//! module reads those.

use super::{AuthError, KvError, Standby};

/// Meaning of a denial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial<'a> {
    /// The user lacks a right, or a rule for users and roles is broken.
    Auth {
        /// Rule.
        error: AuthError,
        /// Rest of the sentence.
        details: Option<&'a str>,
    },
    /// The cluster leaves the request to another one.
    Standby(Standby),
    /// A transaction names this lease, which does not exist.
    NoLease(u64),
    /// A transaction changes more keys than the cluster's format level allows.
    TooManyKeys,
    /// The client's key belongs to no user.
    UnknownKey,
    /// The source of a standby is silent at its UDP port.
    SilentSource,
    /// The token of the write was used for a different write, so that no attempt of this one has an effect.
    TokenUsed,
    /// An increment has found no number, or would overflow. Programs see this as `rejected`, because no right is missing.
    Increment,
    /// The reason is only for people.
    Other,
}

impl<'a> Denial<'a> {
    /// Beginning of [`Denial::NoLease`], before the lease in hexadecimal and a colon.
    pub const NO_LEASE: &'static str = "there is no lease ";
    /// Beginning of [`Denial::TooManyKeys`].
    pub const TOO_MANY_KEYS: &'static str = "a transaction changes at most";
    /// Sentence of [`Denial::UnknownKey`].
    pub const UNKNOWN_KEY: &'static str = "the key belongs to no user";
    /// Sentence for a peer that lacks the method of a request.
    pub const NO_METHOD: &'static str = "the peer does not serve this request: it is not a node of the store, or its version is not supported";
    /// Sentence of [`Denial::TokenUsed`].
    pub const TOKEN_USED: &'static str = "the token belongs to a different write";
    /// Beginning of [`Denial::Increment`].
    pub const INCREMENT: &'static str = "cannot increment";
    /// Words within the sentence of [`Denial::SilentSource`].
    pub const SILENT_SOURCE: &'static str = "no answer over UDP";

    /// Returns the meaning of an error, or `None` if it is no denial.
    pub fn of(error: &'a KvError) -> Option<Self> {
        let KvError::Denied { reason } = error else { return None };
        let with_fields =
            Self::auth(reason).or_else(|| Self::standby(reason)).or_else(|| Self::lease(reason));
        Some(with_fields.unwrap_or_else(|| Self::plain(reason)))
    }

    /// Returns whether the client lacks a right or a valid login, as opposed to a mistake or the state of the cluster.
    pub fn is_about_rights(self) -> bool {
        match self {
            Self::Auth { error, .. } => matches!(
                error,
                AuthError::PermissionDenied
                    | AuthError::UserEmpty
                    | AuthError::Failed
                    | AuthError::InvalidToken
            ),
            other => other == Self::UnknownKey,
        }
    }

    fn auth(reason: &'a str) -> Option<Self> {
        AuthError::ALL.into_iter().find_map(|error| match reason.strip_prefix(error.text())? {
            "" => Some(Self::Auth { error, details: None }),
            rest => Some(Self::Auth { error, details: Some(rest.strip_prefix(": ")?) }),
        })
    }

    fn standby(reason: &str) -> Option<Self> {
        let is_reason = |standby: &Standby| reason.starts_with(standby.beginning());
        [Standby::Follows, Standby::Fenced].into_iter().find(is_reason).map(Self::Standby)
    }

    fn lease(reason: &str) -> Option<Self> {
        let lease = reason.strip_prefix(Self::NO_LEASE)?.split(':').next()?;
        u64::from_str_radix(lease, 16).ok().map(Self::NoLease)
    }

    fn plain(reason: &str) -> Self {
        match reason {
            Self::UNKNOWN_KEY => Self::UnknownKey,
            Self::TOKEN_USED => Self::TokenUsed,
            _ if reason.starts_with(Self::TOO_MANY_KEYS) => Self::TooManyKeys,
            _ if reason.starts_with(Self::INCREMENT) => Self::Increment,
            _ if reason.contains(Self::SILENT_SOURCE) => Self::SilentSource,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentences_of_released_nodes_are_understood() {
        let denied = AuthError::PermissionDenied;
        let with_details = format!("{}: ann may not read a", denied.text());
        for (sentence, meaning) in [
            (denied.text(), Denial::Auth { error: denied, details: None }),
            (&with_details, Denial::Auth { error: denied, details: Some("ann may not read a") }),
            ("this cluster follows etcd at a:1, and takes no writes", Denial::Standby(Standby::Follows)),
            ("this cluster is fenced because its follower takes over", Denial::Standby(Standby::Fenced)),
            ("there is no lease 1f: it has ended, or was never granted", Denial::NoLease(0x1f)),
            ("there is no lease for you", Denial::Other),
            ("a transaction changes at most 4096 keys", Denial::TooManyKeys),
            ("the key belongs to no user", Denial::UnknownKey),
            ("a:1: no answer over UDP", Denial::SilentSource),
        ] {
            let error = KvError::Denied { reason: sentence.to_owned() };
            assert_eq!(Denial::of(&error), Some(meaning), "{sentence}");
        }
        assert_eq!(Denial::of(&KvError::Unknown), None);
    }
}
