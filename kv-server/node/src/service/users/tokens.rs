//! Tokens of users, and proofs that a write belongs to a user. Both are signed with a secret of the cluster, so that
//! every node knows them, also after a restart.
//!
//! ```text
//! name in base 64 . change that made the password . end in seconds since 1970 . signature in base 64
//! ```
//! The signature is HMAC-SHA-256 over the cluster and all before it. A token ends with its time, unless its use has
//! [extended](kv_server_machine::token_ends) that, with a new password of its user, and when authentication is turned off.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kv_client_requests::Token;
use kv_server_machine::auth::Settings;
use kv_server_machine::token_ends::TokenId;
use ring::hmac;

/// Contents of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) id: TokenId,
    /// [`User::since`](kv_server_machine::auth::User::since) when the token was made.
    pub(crate) since: u64,
}

/// Time for which tokens are valid. Default: a day after the last use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenTtl {
    seconds: u64,
    /// Each use renews the time.
    is_extended: bool,
}

impl TokenTtl {
    /// Returns the life of tokens that end `time` after their login.
    pub fn fixed(time: Duration) -> Self {
        Self { is_extended: false, ..Self::after_last_use(time) }
    }

    /// Returns the life of tokens that end after `time` without use.
    pub fn after_last_use(time: Duration) -> Self {
        Self { seconds: time.as_secs().clamp(1, u32::MAX.into()), is_extended: true }
    }

    /// Returns the end of a token that is made or extended now.
    pub(crate) fn end_s(self, wall_ms: u64) -> u64 {
        wall_ms.div_ceil(1_000) + self.seconds
    }

    /// Returns whether a token with this end must be extended if it is used now. Each extension is a log entry, so it may
    /// lose a 24th of its time first.
    pub(crate) fn is_due(self, end_s: u64, wall_ms: u64) -> bool {
        self.is_extended && end_s.saturating_add((self.seconds / 24).max(1)) <= self.end_s(wall_ms)
    }
}

impl Default for TokenTtl {
    fn default() -> Self {
        Self::after_last_use(Duration::from_secs(24 * 3_600))
    }
}

/// Signs for one cluster.
pub(crate) struct Signer {
    key: hmac::Key,
    cluster: u128,
}

impl Signer {
    /// Creates the signer of a cluster, or returns `None` if authentication is off.
    pub(crate) fn new(settings: &Settings, cluster: u128) -> Option<Self> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &settings.secret);
        (!settings.secret.is_empty()).then_some(Self { key, cluster })
    }

    /// Returns a token for a user, which ends at `end_s`.
    pub(crate) fn token(&self, user: &str, since: u64, end_s: u64) -> String {
        let claim = format!("{}.{since}.{end_s}", URL_SAFE_NO_PAD.encode(user));
        let signature = URL_SAFE_NO_PAD.encode(hmac::sign(&self.key, &self.message("user", &claim)));
        format!("{claim}.{signature}")
    }

    /// Returns the contents of a token that this cluster has made.
    pub(crate) fn verify(&self, token: &str) -> Option<Claim> {
        let (claim, signature) = token.rsplit_once('.')?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        hmac::verify(&self.key, &self.message("user", claim), &signature).ok()?;
        parse(token)
    }

    /// Returns the proof that a write with this token belongs to a user.
    pub(crate) fn prove(&self, user: &str, write: &Token) -> String {
        let signature = hmac::sign(&self.key, &self.message("write", &format!("{write}.{user}")));
        URL_SAFE_NO_PAD.encode(signature)
    }

    /// Returns whether `proof` is that of [`Signer::prove`].
    pub(crate) fn is_proof(&self, user: &str, write: &Token, proof: &str) -> bool {
        let message = self.message("write", &format!("{write}.{user}"));
        URL_SAFE_NO_PAD.decode(proof).is_ok_and(|proof| hmac::verify(&self.key, &message, &proof).is_ok())
    }

    /// Returns what is signed. `purpose` keeps a signature from being used for something else.
    fn message(&self, purpose: &str, text: &str) -> Vec<u8> {
        [&self.cluster.to_be_bytes(), purpose.as_bytes(), b"\0", text.as_bytes()].concat()
    }
}

/// Returns whether a text has the form of a token. Neither its signature nor its end is checked.
pub(crate) fn is_well_formed(token: &str) -> bool {
    parse(token).is_some()
}

fn parse(token: &str) -> Option<Claim> {
    let mut parts = token.split('.');
    let user = String::from_utf8(URL_SAFE_NO_PAD.decode(parts.next()?).ok()?).ok()?;
    let (since, first_end_s) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    parts.next()?;
    parts.next().is_none().then_some(Claim { id: TokenId { user, first_end_s }, since })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signer(secret: &'static [u8], cluster: u128) -> Signer {
        Signer::new(&Settings { secret: secret.into(), ..Settings::default() }, cluster).unwrap()
    }

    #[test]
    fn a_token_is_valid_for_its_cluster_and_its_time() {
        let own = signer(b"secret", 1);
        let token = own.token("älice", 7, 1_000);
        assert!(token.bytes().all(|byte| byte.is_ascii_graphic()), "{token}");
        let claim = own.verify(&token).unwrap();
        assert_eq!((claim.id.user.as_str(), claim.since), ("älice", 7));
        assert_eq!(claim.id.first_end_s, 1_000);
        assert_eq!((is_well_formed(&token), is_well_formed("secret")), (true, false));
        for other in [signer(b"other", 1), signer(b"secret", 2)] {
            assert_eq!(other.verify(&token), None);
        }
        for changed in [token.replacen('7', "8", 1), token.replacen('.', "", 1), format!("{token}.a")] {
            assert_eq!(own.verify(&changed), None, "{changed}");
        }
        assert!(Signer::new(&Settings::default(), 1).is_none());
    }

    #[test]
    fn a_write_belongs_to_one_user() {
        let own = signer(b"secret", 1);
        let write = Token { cluster: 1, session: 2, sequence: 3, expires_ms: 4 };
        let proof = own.prove("alice", &write);
        assert!(own.is_proof("alice", &write, &proof));
        assert!(!own.is_proof("bob", &write, &proof));
        assert!(!own.is_proof("alice", &Token { sequence: 4, ..write }, &proof));
    }
}
