//! Hashes of passwords as text, in the field in which etcd has those by bcrypt.
//!
//! ```text
//! $2a$10$...                                     bcrypt, until the user's first login here
//! $argon2id$v=19$m=19456,t=2,p=1$SALT$HASH       the PHC string format, with base 64
//! ```
//! etcd refuses every login against the second form. A password that is set there replaces it, so an old one never
//! comes back with a later snapshot.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use kv_server_machine::auth::Password;

/// Returns the text for a stored password.
pub(super) fn encode(password: &Password) -> Vec<u8> {
    if let Some(text) = password.as_bcrypt() {
        return text.to_vec();
    }
    let Password { salt, hash, memory_kib, passes, .. } = password;
    let salt = STANDARD_NO_PAD.encode(salt);
    let hash = STANDARD_NO_PAD.encode(hash);
    format!("{ARGON2ID}m={memory_kib},t={passes},p=1${salt}${hash}").into_bytes()
}

/// Returns the stored password for a text, or `None` if no login could be checked against it.
pub(super) fn decode(text: &[u8]) -> Option<Password> {
    let Some(fields) = str::from_utf8(text).ok()?.strip_prefix(ARGON2ID) else {
        return Password::bcrypt(text);
    };
    let (memory_kib, fields) = fields.strip_prefix("m=")?.split_once(",t=")?;
    let (passes, fields) = fields.split_once(",p=1$")?;
    let (salt, hash) = fields.split_once('$')?;
    let bytes =
        |field: &str| STANDARD_NO_PAD.decode(field).ok().filter(|bytes| (8..=64).contains(&bytes.len()));
    let memory_kib = memory_kib.parse().ok().filter(|kib| (8..=MEMORY_KIB_MAX).contains(kib))?;
    let passes = passes.parse().ok().filter(|passes| (1..=PASSES_MAX).contains(passes))?;
    Some(Password::argon2(bytes(salt)?.into(), bytes(hash)?.into(), memory_kib, passes))
}

const ARGON2ID: &str = "$argon2id$v=19$";
/// Limits of the costs. Anyone can make a node pay them, with an attempt to log in.
const MEMORY_KIB_MAX: u32 = 64 * 1024;
const PASSES_MAX: u32 = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_of_hashes_come_back_unless_they_cost_too_much() {
        let bcrypt = format!("$2a$10${}", ".".repeat(53));
        let argon2 =
            |costs: &str| format!("$argon2id$v=19${costs},p=1${}${}", "A".repeat(22), "A".repeat(43));
        for text in [bcrypt, argon2("m=19456,t=2")] {
            assert_eq!(encode(&decode(text.as_bytes()).unwrap()), text.as_bytes());
        }
        for text in
            [argon2("m=4000000000,t=2"), argon2("m=19456,t=4000000000"), "secret".into(), String::new()]
        {
            assert_eq!(decode(text.as_bytes()), None, "{text}");
        }
    }
}
