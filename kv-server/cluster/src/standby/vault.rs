//! Secrets of the source: its password, private key and key file.
//!
//! The log and the state have them encrypted, so journals and snapshots do not reveal them. Each order gets a new key, which
//! the members pass to each other and keep in a file. When the following ends, that file is removed, and with it the means to
//! read what old journals still have.
//! ```text
//! source-key: | id u128 | number of orders u64 | key: 32 bytes |
//! ```

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use kv_client_protocol::api::SourceConfig;
use kv_server_machine::standby::Sealed;
use parking_lot::{Mutex, MutexGuard};
use raft_node::disk::Files;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use rpc_core::rpc::codec;
use rpc_core::runtime::Runtime;
use serde::{Deserialize, Serialize};

use super::members::{MemberQuestion, Members};

/// Keys that one node has.
pub(super) struct Vault {
    files: Arc<dyn Files>,
    keys: Mutex<Keys>,
    /// Locked while the file changes.
    writing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Keys {
    /// Key in the file, with the number of orders that the node had applied when it stored it.
    stored: Option<(Key, u64)>,
    /// Keys of the last orders that this node has proposed. They may yet be committed.
    proposed: VecDeque<Key>,
}

#[derive(Clone, Copy)]
struct Key {
    id: u128,
    secret: [u8; KEY_SIZE],
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Secrets {
    private_key: Option<Bytes>,
    password: Option<String>,
    key_file: Option<String>,
}

impl Vault {
    /// Reads the file. If that fails, the other members have the key.
    pub(super) fn open(files: Arc<dyn Files>) -> Self {
        let stored =
            files.read(FILE, 0, FILE_SIZE).ok().filter(|bytes| bytes.len() == FILE_SIZE).map(|mut bytes| {
                let id = bytes.get_u128();
                let order_count = bytes.get_u64();
                let mut secret = [0; KEY_SIZE];
                bytes.copy_to_slice(&mut secret);
                (Key { id, secret }, order_count)
            });
        Self {
            files,
            keys: Mutex::new(Keys { stored, ..Keys::default() }),
            writing: tokio::sync::Mutex::default(),
        }
    }

    /// Takes the secrets out of a configuration, and encrypts them. Returns `None` if it has none.
    pub(super) fn seal(&self, runtime: &Runtime, config: &mut SourceConfig) -> Option<Sealed> {
        let secrets = Secrets {
            private_key: config.private_key.take(),
            password: config.password.take(),
            key_file: config.key_file.take(),
        };
        if secrets == Secrets::default() {
            return None;
        }

        let mut key = Key { id: runtime.random_u128(), secret: [0; KEY_SIZE] };
        runtime.fill_random(&mut key.secret);
        let mut bytes = codec::encode(&secrets).expect("plain data has an encoding").to_vec();
        let sealed = key.cipher().seal_in_place_append_tag(nonce(), Aad::empty(), &mut bytes);
        sealed.expect("a request is far below the limit of the cipher");

        let proposed = &mut self.lock().proposed;
        proposed.push_front(key);
        proposed.truncate(PROPOSED_MAX);
        Some(Sealed { key_id: key.id, bytes: bytes.into() })
    }

    /// Returns the configuration with its secrets, or `None` if this node lacks their key.
    pub(super) fn unseal(&self, config: SourceConfig, sealed: &Sealed) -> Option<SourceConfig> {
        let Secrets { private_key, password, key_file } = self.find(sealed.key_id)?.open(sealed)?;
        Some(SourceConfig { private_key, password, key_file, ..config })
    }

    /// Returns a key for another member.
    pub(super) fn hand_out(&self, id: u128) -> Option<Bytes> {
        self.find(id).map(|key| Bytes::copy_from_slice(&key.secret))
    }

    /// Stores the key of the secrets that the state has after `order_count` orders, if a member has it.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub(super) async fn obtain(
        &self,
        sealed: &Sealed,
        order_count: u64,
        members: &Members,
    ) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        // After a start, the node applies earlier orders again.
        let stored = self.lock().stored;
        if stored.is_some_and(|(key, stored_count)| stored_count > order_count || key.open(sealed).is_some())
        {
            return Ok(());
        }

        let id = sealed.key_id;
        let mut key = self.find(id).filter(|key| key.open(sealed).is_some());
        if key.is_none() {
            let secret =
                members.ask(MemberQuestion::Key(id)).await.and_then(|bytes| bytes[..].try_into().ok());
            key = secret.map(|secret| Key { id, secret }).filter(|key| key.open(sealed).is_some());
        }
        let Some(key) = key else { return Ok(()) };

        self.files.create(FILE_NEW)?;
        self.files.write(
            FILE_NEW,
            0,
            &[&id.to_be_bytes()[..], &order_count.to_be_bytes(), &key.secret].concat(),
        )?;
        self.files.sync(FILE_NEW).await?;
        self.files.rename(FILE_NEW, FILE)?;
        self.files.sync_directory().await?;
        let mut keys = self.lock();
        keys.stored = Some((key, order_count));
        keys.proposed.retain(|proposed| proposed.id != id);
        Ok(())
    }

    /// Removes the key, because the state has no secrets after `order_count` orders. A failure is left to the next call.
    pub(super) fn discard(&self, order_count: u64) {
        let Ok(_writing) = self.writing.try_lock() else { return };
        let mut keys = self.lock();
        if keys.stored.is_some_and(|(_, stored_count)| stored_count <= order_count)
            && self.files.remove(FILE).is_ok()
        {
            keys.stored = None;
        }
    }

    fn find(&self, id: u128) -> Option<Key> {
        let keys = self.lock();
        keys.stored.iter().map(|(key, _)| key).chain(&keys.proposed).find(|key| key.id == id).copied()
    }

    fn lock(&self) -> MutexGuard<'_, Keys> {
        self.keys.lock()
    }
}

impl Key {
    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(
            UnboundKey::new(&CHACHA20_POLY1305, &self.secret).expect("the key has the right size"),
        )
    }

    fn open(&self, sealed: &Sealed) -> Option<Secrets> {
        let mut bytes = sealed.bytes.to_vec();
        codec::decode(self.cipher().open_in_place(nonce(), Aad::empty(), &mut bytes).ok()?).ok()
    }
}

/// Each key encrypts only once.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

const FILE: &str = "source-key";
/// The next start removes files with this suffix.
const FILE_NEW: &str = "source-key.tmp";
const KEY_SIZE: usize = 32;
const FILE_SIZE: usize = 16 + 8 + KEY_SIZE;
/// Number of orders of one node that may be on their way at once.
const PROPOSED_MAX: usize = 8;
