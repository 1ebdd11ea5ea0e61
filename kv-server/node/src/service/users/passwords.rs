//! Passwords: hashes by argon2id, computed beside the thread of the node. [`Guesses`] decides when an attempt is checked.
//!
//! A hash takes long on purpose, and a fleet of programs logs in at once, with the same password. So a right one is
//! remembered for a moment, as a keyed hash.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use argon2::{Algorithm, Argon2, Params, Version};
use bytes::Bytes;
use kv_client_protocol::api::{Credentials, KvError};
use kv_server_machine::auth::Password;
use parking_lot::{Mutex, MutexGuard};
use ring::hmac;
use rpc_core::runtime::{Instant, Runtime};
use subtle::ConstantTimeEq;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::guesses::{Fingerprint, Guesses};

/// Checker of passwords at this node.
pub(crate) struct Passwords {
    guesses: Guesses,
    /// Permits for hashes, because of their memory and processor time.
    hashes: Arc<Semaphore>,
    /// Random key of the fingerprints. It never leaves the process.
    key: OnceLock<hmac::Key>,
    /// Passwords that were right, with the time until which they need no hash. At most one for each user and password.
    right: Mutex<BTreeMap<Fingerprint, Instant>>,
}

/// Result of an attempt with a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checked {
    Wrong,
    /// Its hash was computed, and is the stored one.
    Right,
    /// It was right a moment ago.
    Remembered,
}

impl Default for Passwords {
    fn default() -> Self {
        Self {
            guesses: Guesses::default(),
            hashes: Arc::new(Semaphore::new(HASHES_MAX)),
            key: OnceLock::new(),
            right: Mutex::default(),
        }
    }
}

impl Passwords {
    /// Returns a new password as it is stored.
    ///
    /// # Errors
    /// [`KvError::Busy`] if the hash could not be computed in time.
    pub(crate) async fn store(
        &self,
        runtime: &Runtime,
        password: String,
        deadline: Instant,
    ) -> Result<Password, KvError> {
        let mut salt = [0; SALT_SIZE];
        runtime.fill_random(&mut salt);
        let mut stored = Password::argon2(Bytes::copy_from_slice(&salt), Bytes::new(), MEMORY_KIB, PASSES);
        let costs = stored.clone();
        let permit = permit(runtime, &self.hashes, deadline).await?;
        (stored.hash, _) = compute(runtime, permit, move || argon2(password.as_bytes(), &costs)).await?;
        Ok(stored)
    }

    /// Checks the password that a client at `address` has sent. `stored` is `None` if the user does not exist or has no
    /// password, which takes as long.
    ///
    /// # Errors
    /// [`KvError::Busy`] if its turn did not come in time.
    pub(crate) async fn check(
        &self,
        runtime: &Runtime,
        Credentials { name, password }: &Credentials,
        address: IpAddr,
        stored: Option<&Password>,
        deadline: Instant,
    ) -> Result<Checked, KvError> {
        let has_password = stored.is_some();
        let stored = stored.cloned().unwrap_or_else(nobody);
        let fingerprint = self.fingerprint(runtime, name, password, &stored);
        // Also a remembered password waits for its turn. Otherwise a guesser would know all that wait to be wrong.
        let Some(attempt) = self.guesses.begin(runtime, address, name, &fingerprint, deadline).await? else {
            return Ok(Checked::Wrong);
        };
        if self.is_remembered(&fingerprint, runtime.now()) {
            attempt.right();
            return Ok(Checked::Remembered);
        }
        let _of_host = permit(runtime, &attempt.hashes, deadline).await?;
        let permit = permit(runtime, &self.hashes, deadline).await?;
        // Another host may have sent the same password meanwhile.
        if self.is_remembered(&fingerprint, runtime.now()) {
            attempt.right();
            return Ok(Checked::Remembered);
        }
        let password = password.clone();
        // The permit is kept until the password is remembered, so that the next in line finds it.
        let (is_match, _permit) =
            compute(runtime, permit, move || matches(password.as_bytes(), &stored)).await?;
        if !(has_password && is_match) {
            attempt.wrong(fingerprint);
            return Ok(Checked::Wrong);
        }
        self.remember(fingerprint, runtime.now());
        attempt.right();
        Ok(Checked::Right)
    }

    /// Returns the fingerprint of a user's password. It changes with the stored hash, and so with each new password.
    fn fingerprint(&self, runtime: &Runtime, name: &str, password: &str, stored: &Password) -> Fingerprint {
        let key = self.key.get_or_init(|| {
            let mut key = [0; HASH_SIZE];
            runtime.fill_random(&mut key);
            hmac::Key::new(hmac::HMAC_SHA256, &key)
        });
        let mut message = Vec::new();
        for part in [name.as_bytes(), &stored.hash[..], password.as_bytes()] {
            message.extend_from_slice(&part.len().to_be_bytes());
            message.extend_from_slice(part);
        }
        let mut fingerprint = Fingerprint::default();
        fingerprint.copy_from_slice(hmac::sign(key, &message).as_ref());
        fingerprint
    }

    fn is_remembered(&self, fingerprint: &Fingerprint, now: Instant) -> bool {
        self.right().get(fingerprint).is_some_and(|end| now < *end)
    }

    fn remember(&self, fingerprint: Fingerprint, now: Instant) {
        let mut right = self.right();
        // Each entry took a hash, so there are only some thousands.
        right.retain(|_, end| now < *end);
        right.insert(fingerprint, now + REMEMBERED_TIME);
    }

    fn right(&self) -> MutexGuard<'_, BTreeMap<Fingerprint, Instant>> {
        self.right.lock()
    }
}

/// Waits for a permit to compute a hash.
async fn permit(
    runtime: &Runtime,
    permits: &Arc<Semaphore>,
    deadline: Instant,
) -> Result<OwnedSemaphorePermit, KvError> {
    let permit = runtime.timeout_at(deadline, Arc::clone(permits).acquire_owned()).await;
    permit.ok().and_then(Result::ok).ok_or(BUSY)
}

/// Runs `hash` beside the thread of the node, and gives the permit back. That stays taken until the hash is done, even
/// if the future is dropped.
async fn compute<T: Send + 'static>(
    runtime: &Runtime,
    permit: OwnedSemaphorePermit,
    hash: impl FnOnce() -> Option<T> + Send + 'static,
) -> Result<(T, OwnedSemaphorePermit), KvError> {
    let hashed = runtime.on_thread("password", move || hash().map(|hash| (hash, permit)));
    hashed.await.flatten().ok_or(BUSY)
}

/// Returns whether a password has the stored hash, or `None` if the stored costs are not valid.
fn matches(password: &[u8], stored: &Password) -> Option<bool> {
    match stored.as_bcrypt() {
        Some(text) => bcrypt::verify(password, str::from_utf8(text).ok()?).ok(),
        None => Some(argon2(password, stored)?.ct_eq(&stored.hash).into()),
    }
}

/// Returns whether the stored hash of a right password should be replaced by one of ours.
pub(crate) fn needs_rehash(password: &str, stored: &Password) -> bool {
    // bcrypt reads 72 bytes of the password, repeated with a byte 0 in between. So it also accepts passwords that
    // differ from the real one, and rehashing such a password would lock the user out.
    stored.as_bcrypt().is_some() && password.len() < BCRYPT_READ_SIZE && !password.contains('\0')
}

/// Returns the hash of a password with the salt and the costs of `stored`, or `None` if they are not valid.
fn argon2(password: &[u8], stored: &Password) -> Option<Bytes> {
    let params = Params::new(stored.memory_kib, stored.passes, 1, Some(HASH_SIZE)).ok()?;
    let mut hash = vec![0; HASH_SIZE];
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    argon2.hash_password_into(password, &stored.salt, &mut hash).ok()?;
    Some(hash.into())
}

/// Returns what the password of a user that does not exist is compared with.
fn nobody() -> Password {
    let salt = Bytes::from_static(&[0; SALT_SIZE]);
    Password::argon2(salt, Bytes::new(), MEMORY_KIB, PASSES)
}

/// Memory for a hash and number of passes over it: the recommendation of OWASP for argon2id with one thread.
const MEMORY_KIB: u32 = 19 * 1024;
const PASSES: u32 = 2;
const SALT_SIZE: usize = 16;
const HASH_SIZE: usize = 32;
/// Number of bytes of a password that bcrypt reads.
const BCRYPT_READ_SIZE: usize = 72;
/// Maximum number of hashes that are computed at the same time. Further ones wait.
const HASHES_MAX: usize = 2;
/// Refusal if no hash can be computed now, with the approximate time of one.
const BUSY: KvError = KvError::Busy { retry_after_ms: 50 };
/// Time for which a right password needs no further hash.
const REMEMBERED_TIME: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use rpc_core::sim::World;

    use super::*;

    #[test]
    fn a_hash_of_etcd_is_checked() {
        // Made by crypt(3).
        let stored =
            Password::bcrypt(b"$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW").unwrap();
        assert_eq!((matches(b"U*U", &stored), matches(b"U*V", &stored)), (Some(true), Some(false)));
        assert_eq!(matches(b"U*U\0U*U", &stored), Some(true));
        let replaced =
            ["U*U", "U*U\0U*U", &"long".repeat(18)].map(|password| needs_rehash(password, &stored));
        assert_eq!(replaced, [true, false, false]);
        assert!(!needs_rehash("U*U", &nobody()));
    }

    /// Passwords of a node in a simulated world, where a hash takes no time.
    struct Node {
        runtime: Runtime,
        passwords: Passwords,
    }

    impl Node {
        fn run<F: Future<Output = ()> + Send + 'static>(test: impl FnOnce(Self) -> F) {
            let world = World::new(1);
            let node = Self { runtime: world.start(1), passwords: Passwords::default() };
            world.run(test(node));
        }

        /// Checks a password from the host with this number. Returns the result, and the milliseconds that it took.
        async fn check(
            &self,
            host: u8,
            name: &str,
            password: &str,
            stored: Option<&Password>,
        ) -> (Checked, u128) {
            let credentials = Credentials { name: name.to_owned(), password: password.to_owned() };
            let begun = self.runtime.now();
            let deadline = begun + Duration::from_secs(5);
            let checked =
                self.passwords.check(&self.runtime, &credentials, [127, 0, 0, host].into(), stored, deadline);
            (checked.await.unwrap(), (self.runtime.now() - begun).as_millis())
        }
    }

    /// Returns a password that is stored with the least costs.
    fn stored(password: &str) -> Password {
        let mut stored = Password::argon2(Bytes::from_static(&[1; SALT_SIZE]), Bytes::new(), 8, 1);
        stored.hash = argon2(password.as_bytes(), &stored).unwrap();
        stored
    }

    #[test]
    fn each_password_has_its_own_salt() {
        Node::run(async |Node { runtime, passwords }: Node| {
            let deadline = runtime.now() + Duration::from_secs(5);
            let one = passwords.store(&runtime, "right".to_owned(), deadline).await.unwrap();
            let other = passwords.store(&runtime, "right".to_owned(), deadline).await.unwrap();
            assert_ne!(one, other);
            assert_eq!((matches(b"right", &one), matches(b"wrong", &one)), (Some(true), Some(false)));
        });
    }

    #[test]
    fn guesses_slow_down_only_their_host() {
        Node::run(async |node: Node| {
            let right = stored("right");
            let right = Some(&right);
            assert_eq!(node.check(1, "alice", "a", right).await, (Checked::Wrong, 0));
            assert_eq!(node.check(1, "alice", "b", right).await, (Checked::Wrong, 100));
            assert_eq!(node.check(2, "alice", "right", right).await, (Checked::Right, 0));
            assert_eq!(node.check(1, "bob", "other", Some(&stored("other"))).await, (Checked::Right, 0));
            assert_eq!(node.check(1, "alice", "right", right).await, (Checked::Remembered, 200));
            assert_eq!(node.check(1, "alice", "right", right).await, (Checked::Remembered, 0));
            assert_eq!(node.check(1, "nobody", "right", None).await, (Checked::Wrong, 0));
            assert_eq!(node.check(1, "nobody", "", None).await, (Checked::Wrong, 100));
        });
    }

    #[test]
    fn an_old_password_that_is_repeated_slows_down_no_other_login() {
        Node::run(async |node: Node| {
            let (old, new) = (stored("old"), stored("new"));
            assert_eq!(node.check(1, "app", "old", Some(&old)).await.0, Checked::Right);
            for _ in 0..10 {
                assert_eq!(node.check(1, "app", "old", Some(&new)).await.0, Checked::Wrong);
            }
            assert_eq!(node.check(1, "app", "new", Some(&new)).await, (Checked::Right, 0));
            // The password is changed back.
            assert_ne!(node.check(1, "app", "old", Some(&old)).await.0, Checked::Wrong);
        });
    }

    #[test]
    fn a_fleet_needs_few_hashes() {
        Node::run(async |node: Node| {
            let right = stored("right");
            let mut logins = Vec::new();
            for number in 0..1_000_u32 {
                logins.push(node.check((number % 100) as u8, "app", "right", Some(&right)));
            }
            let checked = futures_util::future::join_all(logins).await;
            let count = |wanted| checked.iter().filter(|(checked, _)| *checked == wanted).count();
            assert_eq!(count(Checked::Wrong), 0);
            assert!(count(Checked::Right) <= HASHES_MAX, "{} hashes", count(Checked::Right));
            node.runtime.sleep(REMEMBERED_TIME).await;
            assert_eq!(node.check(1, "app", "right", Some(&right)).await.0, Checked::Right);
        });
    }
}
