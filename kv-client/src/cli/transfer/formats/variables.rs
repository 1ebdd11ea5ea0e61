//! Keys as environment variables, for `export --env-names`: `db/host` becomes `DB_HOST`. The names cannot be turned
//! back into keys, so the file is for shells, and not for `import`.

use std::collections::BTreeMap;

use anyhow::{bail, ensure};

use super::content::{Pair, quoted};
use super::dotenv;

/// Returns an assignment for each pair.
pub(crate) fn write(pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
    let mut text = Vec::new();
    let mut keys_by_name = BTreeMap::new();
    for Pair { key, value, .. } in pairs {
        ensure!(key.is_ascii(), "the key {} has characters that are not ASCII", quoted(key));
        let name = name_of(key);
        if is_reserved(&name) {
            bail!("the key {} would set {name}, which belongs to the shell", quoted(key));
        }
        ensure!(
            !value.contains(&0),
            "the value of {} has a NUL byte, which no variable can hold",
            quoted(key)
        );
        dotenv::assign(&mut text, &name, value);
        if let Some(other) = keys_by_name.insert(name, key) {
            bail!("the keys {} and {} would both set {}", quoted(other), quoted(key), name_of(key));
        }
    }
    Ok(text)
}

fn name_of(key: &[u8]) -> String {
    let lead = key.first().is_some_and(u8::is_ascii_digit).then_some('_');
    let character =
        |byte: &u8| if byte.is_ascii_alphanumeric() { char::from(byte.to_ascii_uppercase()) } else { '_' };
    lead.into_iter().chain(key.iter().map(character)).collect()
}

/// Returns whether a shell would run the value of this variable, or would not keep it.
fn is_reserved(name: &str) -> bool {
    name.starts_with("BASH_") || dotenv::EVALUATED.contains(&name) || RESERVED.contains(&name)
}

#[rustfmt::skip]
const RESERVED: &[&str] = &[
    "_", "BASHOPTS", "DIRSTACK", "EPOCHREALTIME", "EPOCHSECONDS", "EUID", "FUNCNAME", "GROUPS", "IFS", "LINENO", "MAILPATH",
    "PIPESTATUS", "PPID", "PROMPT_COMMAND", "PS0", "PS1", "PS2", "PS4", "SHELLOPTS", "UID",
];
