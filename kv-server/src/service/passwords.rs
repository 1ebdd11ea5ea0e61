//! Passwords: hashes by argon2id, computed beside the thread of the node, and pauses after wrong ones.
//!
//! The attempts for one user take turns, and a wrong one keeps the lock for a while. So one client that
//! guesses slows down the others of the same user, and nobody else.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use argon2::{Algorithm, Argon2, Params, Version};
use bytes::Bytes;
use kv_client::api::KvError;
use rpc_core::runtime::{Instant, Runtime};
use subtle::ConstantTimeEq;
use tokio::sync::{Semaphore, oneshot};

use crate::machine::auth::Password;

/// Attempts with passwords at this node.
pub(super) struct Passwords {
    /// Locks of the users, by name.
    users: Mutex<BTreeMap<String, Arc<UserLock>>>,
    /// Permits for hashes, because of their memory and processor time.
    hashes: Arc<Semaphore>,
}

/// Lock of one user: held by the attempt that is being checked. Contains the number of wrong ones in a row.
type UserLock = tokio::sync::Mutex<u32>;

impl Default for Passwords {
    fn default() -> Self {
        Self { users: Mutex::default(), hashes: Arc::new(Semaphore::new(HASHES_MAX)) }
    }
}

impl Passwords {
    /// Returns a new password as it is stored.
    ///
    /// # Errors
    /// [`KvError::Busy`] if the hash could not be computed in time.
    pub(super) async fn store(
        &self,
        runtime: &Runtime,
        password: String,
        deadline: Instant,
    ) -> Result<Password, KvError> {
        let mut salt = [0; SALT_SIZE];
        runtime.fill_random(&mut salt);
        let mut stored = Password::argon2(Bytes::copy_from_slice(&salt), Bytes::new(), MEMORY_KIB, PASSES);
        let costs = stored.clone();
        stored.hash = self.compute(runtime, deadline, move || argon2(password.as_bytes(), &costs)).await?;
        Ok(stored)
    }

    /// Returns whether the password of a user is right. `stored` is `None` if the user does not exist or has no
    /// password, which takes as long.
    ///
    /// # Errors
    /// [`KvError::Busy`] if its turn did not come in time.
    pub(super) async fn is_right(
        &self,
        runtime: &Runtime,
        name: &str,
        password: String,
        stored: Option<Password>,
        deadline: Instant,
    ) -> Result<bool, KvError> {
        let user_lock = self.user_lock(name)?;
        let guard = runtime.timeout_at(deadline, user_lock.lock_owned()).await;
        let mut wrong = guard.map_err(|_| KvError::Busy { retry_after_ms: PAUSE_MAX.as_millis() as u64 })?;
        let (has_password, stored) = (stored.is_some(), stored.unwrap_or_else(nobody));
        let is_match = self.compute(runtime, deadline, move || matches(password.as_bytes(), &stored)).await?;
        if has_password && is_match {
            *wrong = 0;
            return Ok(true);
        }
        *wrong = wrong.saturating_add(1);
        let (pause, sleeping) = (pause(*wrong), runtime.clone());
        // The client may disconnect meanwhile.
        runtime.spawn("wrong password", async move {
            sleeping.sleep(pause).await;
            drop(wrong);
        });
        Ok(false)
    }

    fn user_lock(&self, name: &str) -> Result<Arc<UserLock>, KvError> {
        let mut users = self.lock();
        if !users.contains_key(name) && users.len() >= USERS_MAX {
            // Those that nobody waits for can be forgotten.
            users.retain(|_, user_lock| Arc::strong_count(user_lock) > 1);
            if users.len() >= USERS_MAX {
                return Err(KvError::Busy { retry_after_ms: PAUSE_MAX.as_millis() as u64 });
            }
        }
        Ok(Arc::clone(users.entry(name.to_owned()).or_default()))
    }

    /// Runs `hash` beside the thread of the node.
    async fn compute<T: Send + 'static>(
        &self,
        runtime: &Runtime,
        deadline: Instant,
        hash: impl FnOnce() -> Option<T> + Send + 'static,
    ) -> Result<T, KvError> {
        let busy = || KvError::Busy { retry_after_ms: HASH_TIME.as_millis() as u64 };
        let permit = runtime.timeout_at(deadline, Arc::clone(&self.hashes).acquire_owned()).await;
        let permit = permit.ok().and_then(Result::ok).ok_or_else(busy)?;
        let (sender, hashed) = oneshot::channel();
        runtime.spawn_thread("password", async move {
            let hash = hash();
            drop(permit);
            // The client may have disconnected.
            let _ = sender.send(hash);
        });
        hashed.await.ok().flatten().ok_or_else(busy)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Arc<UserLock>>> {
        self.users.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns whether a password has the stored hash, or `None` if the stored costs are not valid.
fn matches(password: &[u8], stored: &Password) -> Option<bool> {
    match stored.as_bcrypt() {
        Some(text) => bcrypt::verify(password, str::from_utf8(text).ok()?).ok(),
        None => Some(argon2(password, stored)?.ct_eq(&stored.hash).into()),
    }
}

/// Returns whether the stored hash of a right password should be replaced by one of ours.
pub(super) fn needs_rehash(password: &str, stored: &Password) -> bool {
    // bcrypt reads 72 bytes of the password, repeated with a byte 0 in between. So it also accepts passwords that
    // differ from that of the user, and a hash of those would lock the user out.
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

/// Returns the pause after a number of wrong passwords in a row.
fn pause(wrong: u32) -> Duration {
    (PAUSE_MIN * 2u32.saturating_pow(wrong.saturating_sub(1).min(16))).min(PAUSE_MAX)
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
/// Approximate time of a hash.
const HASH_TIME: Duration = Duration::from_millis(50);
/// Pause after the first wrong password. It doubles with each further one in a row, up to [`PAUSE_MAX`], which is
/// less than the time for which a client waits.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// Maximum number of names with attempts. More are only possible for names that no user has.
const USERS_MAX: usize = 20_000;

#[cfg(test)]
mod tests {
    use rpc_core::sim::World;

    use super::*;

    #[test]
    fn a_pause_doubles_up_to_its_limit() {
        let pauses = [1, 2, 3, 5, 6, 7, u32::MAX].map(|wrong| pause(wrong).as_millis());
        assert_eq!(pauses, [100, 200, 400, 1_600, 3_000, 3_000, 3_000]);
    }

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

    #[test]
    fn a_wrong_password_slows_down_its_own_user() {
        let world = World::new(1);
        let runtime = world.start(1);
        world.run(async move {
            let passwords = Passwords::default();
            let soon = || runtime.now() + Duration::from_secs(5);
            let stored = passwords.store(&runtime, "right".to_owned(), soon()).await.unwrap();
            let other = passwords.store(&runtime, "right".to_owned(), soon()).await.unwrap();
            assert_ne!(stored, other, "each has its own salt");
            let is_right = async |name: &str, password: &str, stored: Option<&Password>| {
                let begun = runtime.now();
                let (password, stored) = (password.to_owned(), stored.cloned());
                let is_right = passwords.is_right(&runtime, name, password, stored, soon()).await.unwrap();
                (is_right, (runtime.now() - begun).as_millis())
            };
            assert_eq!(is_right("alice", "wrong", Some(&stored)).await, (false, 0));
            assert_eq!(is_right("bob", "right", Some(&stored)).await, (true, 0));
            assert_eq!(is_right("alice", "wrong", Some(&stored)).await, (false, 100));
            assert_eq!(is_right("alice", "right", Some(&stored)).await, (true, 200));
            assert_eq!(is_right("alice", "right", Some(&stored)).await, (true, 0));
            assert_eq!(is_right("nobody", "right", None).await, (false, 0));
            assert_eq!(is_right("nobody", "", None).await, (false, 100));
        });
    }
}
