//! Client for which a command was proposed, as the beginning of the command since format level 5.
//!
//! ```text
//! 3 | command                                              a client without a user
//! 4 | length of the name u8 | name | command               any user of this name
//! 5 | login u64 | length of the name u8 | name | command   the user of this login, since format level 7
//! 7 | login u64 | length of the name u8 | name | command   the same, if it still has the password of this login
//! ```
//! A command without it was proposed for a client with the cluster's key.

use bytes::Bytes;
use kv_client_protocol::api::{Caller, Login, NAME_SIZE_MAX};

use crate::levels::{LEVEL_LOGINS, LEVEL_USERS};

// The length of a name has one byte.
const _: () = assert!(NAME_SIZE_MAX <= u8::MAX as usize);

const ANYONE: u8 = 3;
const USER: u8 = 4;
const LOGIN: u8 = 5;
/// A command that begins with 6 is a transaction of etcd.
const PASSWORD: u8 = 7;

/// Returns the format level since which a command can name this client.
pub(super) fn level(sender: &Login) -> u8 {
    if sender.since.is_some() { LEVEL_LOGINS } else { LEVEL_USERS }
}

/// Returns the bytes before a command of this client. A name that no user can have is shortened.
pub fn head(sender: &Login) -> Vec<u8> {
    let name = match &sender.caller {
        Caller::Root => return Vec::new(),
        Caller::Anyone => return vec![ANYONE],
        Caller::User(name) => &name.as_bytes()[..name.len().min(u8::MAX.into())],
    };
    let length = name.len() as u8;
    match sender.since {
        None => [&[USER, length], name].concat(),
        Some(since) => {
            let kind = if sender.ends_with_password { PASSWORD } else { LOGIN };
            [&[kind][..], &since.to_be_bytes(), &[length], name].concat()
        }
    }
}

/// Returns the client and its command. Returns `None` if the client has the cluster's key.
pub(super) fn split(command: &Bytes) -> Option<(Login, Bytes)> {
    let (&kind, rest) = command.split_first()?;
    let (since, rest) = match kind {
        ANYONE => return Some((Caller::Anyone.into(), command.slice(1..))),
        USER => (None, rest),
        LOGIN | PASSWORD => {
            let (since, rest) = rest.split_first_chunk()?;
            (Some(u64::from_be_bytes(*since)), rest)
        }
        _ => return None,
    };
    let (length, rest) = rest.split_first()?;
    let (name, rest) = rest.split_at_checked(usize::from(*length))?;
    let caller = Caller::User(String::from_utf8_lossy(name).into_owned());
    Some((Login { caller, since, ends_with_password: kind == PASSWORD }, command.slice_ref(rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_names_its_sender() {
        let al = |since| Login { since, ..Caller::User("al".to_owned()).into() };
        for (sender, expected) in [
            (Caller::Anyone.into(), &b"\x03"[..]),
            (al(None), b"\x04\x02al"),
            (al(Some(9)), b"\x05\0\0\0\0\0\0\0\x09\x02al"),
            (Login { ends_with_password: true, ..al(Some(9)) }, b"\x07\0\0\0\0\0\0\0\x09\x02al"),
        ] {
            assert_eq!(head(&sender), expected);
            let command = Bytes::from([expected, b"\x01rest"].concat());
            assert_eq!(split(&command), Some((sender, Bytes::from_static(b"\x01rest"))));
        }
        for command in [&b""[..], b"\x01rest", b"\x04", b"\x04\x09short", b"\x05\x02al"] {
            assert_eq!(split(&Bytes::from_static(command)), None, "{command:?}");
        }
    }
}
