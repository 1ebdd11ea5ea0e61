//! Writer of `.env` files. sh, bash, zsh, Compose and `import` all read exactly the same values from them, in any
//! locale, and run none. A name or value that cannot be written that way is refused.

use std::collections::BTreeMap;

use anyhow::{bail, ensure};

use crate::cli::transfer::formats::content::{Pair, quoted};

/// Returns an assignment for each pair, whose key must be the name of a variable.
pub(crate) fn write_keys(pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
    let mut text = String::new();
    for pair in pairs {
        let name = pair.key_text()?;
        let is_name = !name.starts_with(|first: char| first.is_ascii_digit())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if !is_name {
            bail!("the key {} is not the name of a variable (--env-names makes one of it)", quoted(name));
        }
        text += &assignment(name, pair)?;
    }
    Ok(text.into_bytes())
}

/// Returns an assignment for each pair, for `export --env-names`: `db/host` becomes `DB_HOST`.
pub(crate) fn write(pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
    let mut text = String::new();
    let mut keys_by_name = BTreeMap::new();
    for pair in pairs {
        let key = &pair.key;
        ensure!(key.is_ascii(), "the key {} has characters that are not ASCII", quoted(key));
        let name = name_of(key);
        text += &assignment(&name, pair)?;
        if let Some(other) = keys_by_name.insert(name, key) {
            bail!("the keys {} and {} would both set {}", quoted(other), quoted(key), name_of(key));
        }
    }
    Ok(text.into_bytes())
}

fn name_of(key: &[u8]) -> String {
    let lead = key.first().is_some_and(u8::is_ascii_digit).then_some('_');
    let character =
        |byte: &u8| if byte.is_ascii_alphanumeric() { char::from(byte.to_ascii_uppercase()) } else { '_' };
    lead.into_iter().chain(key.iter().map(character)).collect()
}

/// Returns the line that assigns the value of `pair` to the variable `name`.
fn assignment(name: &str, pair: &Pair) -> anyhow::Result<String> {
    let value = pair.value_text()?;
    if belongs_to_shell(name, value) {
        bail!("the key {} would set {name}, which belongs to the shell", quoted(&pair.key));
    }
    match spelled(value) {
        Ok(value) => Ok(format!("{name}={value}\n")),
        Err(reason) => bail!("the value of {} {reason}", quoted(&pair.key)),
    }
}

/// Returns the value with the quotes that it needs, or the reason why no quotes fit.
///
/// Compose does not join quoted parts as a shell does, so one pair of quotes must hold the whole value.
fn spelled(value: &str) -> Result<String, &'static str> {
    if value.contains(['\0', '\r', '\u{feff}']) {
        return Err("has a NUL byte, a carriage return or U+FEFF");
    }
    if value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-./:@,+".contains(&byte)) {
        return Ok(value.to_owned());
    }
    if swallows_any_byte(value.as_bytes()) {
        return Err("ends in characters that would hide the closing quote from bash in a Chinese locale");
    }
    // Compose takes `\'` for an escaped quote.
    if !value.contains('\'') && !value.ends_with('\\') {
        return Ok(format!("'{value}'"));
    }

    let mut text = String::from('"');
    for character in value.chars() {
        // A shell runs a backtick unless it has a backslash, and Compose keeps that backslash.
        if character == '`' {
            return Err(
                "has a backtick besides an apostrophe or a final backslash, which shells and Compose read differently",
            );
        }
        if matches!(character, '"' | '\\' | '$') {
            if swallows_backslash(text.as_bytes()) {
                return Err(
                    "needs an escape after a non-ASCII character, which bash misses in East Asian locales",
                );
            }
            text.push('\\');
        }
        text.push(character);
    }
    text.push('"');
    Ok(text)
}

/// Returns whether `text` may end in the first half of a character of four bytes, in GB18030 or EUC-TW. Bash takes
/// the next byte for the third one, even if it is a quote.
fn swallows_any_byte(text: &[u8]) -> bool {
    matches!(text, [.., 0x81..=0xfe, b'0'..=b'9'] | [.., 0x8e, 0xa1..=0xb0])
}

/// Returns whether a backslash after `text` may be part of a character, as in GBK, Big5 and Shift JIS.
fn swallows_backslash(text: &[u8]) -> bool {
    matches!(text, [.., 0x81..=0xfe]) || swallows_any_byte(text)
}

/// Returns whether a shell would run this value of a variable, or would not keep it.
fn belongs_to_shell(name: &str, value: &str) -> bool {
    // An interactive sh expands `ENV`. The name is too common to refuse, as in `ENV=production`.
    if name == "ENV" {
        return value.contains(['$', '`']);
    }
    ["BASH_", "ZSH_", "zsh_"].iter().any(|prefix| name.starts_with(prefix))
        || [EVALUATED, EXPANDED, NOT_KEPT].iter().any(|names| names.contains(&name))
}

/// Variables that bash or zsh evaluates as arithmetic, in spite of any quotes. That runs the command in `a[$(command)]`.
#[rustfmt::skip]
const EVALUATED: &[&str] = &[
    "BASHPID", "BAUD", "COLUMNS", "DIRSTACKSIZE", "EGID", "ERRNO", "EUID", "FUNCNEST", "GID", "HISTCMD", "HISTSIZE",
    "KEYTIMEOUT", "LINES", "LISTMAX", "LOGCHECK", "MAILCHECK", "OPTIND", "PERIOD", "RANDOM", "REPORTMEMORY",
    "REPORTTIME", "SAVEHIST", "SECONDS", "SHLVL", "SRANDOM", "TMOUT", "TRY_BLOCK_ERROR", "TRY_BLOCK_INTERRUPT", "UID",
    "ZLE_RPROMPT_INDENT",
];

/// Prompts and commands, which a shell expands or runs later.
#[rustfmt::skip]
const EXPANDED: &[&str] = &[
    "MAILPATH", "NULLCMD", "PROMPT", "PROMPT2", "PROMPT3", "PROMPT4", "PROMPT_COMMAND", "PROMPT_EOL_MARK", "PS0", "PS1",
    "PS2", "PS3", "PS4", "READNULLCMD", "RPROMPT", "RPROMPT2", "RPS1", "RPS2", "SPROMPT", "STTY", "prompt",
];

/// Variables that are read-only, are arrays, or control the shell itself. Those in lower case are zsh's.
#[rustfmt::skip]
const NOT_KEPT: &[&str] = &[
    "_", "ARGC", "ARGV0", "BASHOPTS", "COMP_WORDBREAKS", "DIRSTACK", "EPOCHREALTIME", "EPOCHSECONDS", "FUNCNAME",
    "GROUPS", "HISTCHARS", "IFS", "KEYBOARD_HACK", "LINENO", "PIPESTATUS", "PPID", "SHELLOPTS", "TTYIDLE", "USERNAME",
    "aliases", "argv", "builtins", "cdpath", "commands", "dirstack", "dis_aliases", "dis_builtins", "dis_functions",
    "dis_functions_source", "dis_galiases", "dis_patchars", "dis_reswords", "dis_saliases", "fignore", "fpath",
    "funcfiletrace", "funcsourcetrace", "funcstack", "functions", "functions_source", "functrace", "galiases",
    "histchars", "history", "historywords", "jobdirs", "jobstates", "jobtexts", "keymaps", "mailpath", "manpath",
    "module_path", "modules", "nameddirs", "options", "parameters", "patchars", "path", "pipestatus", "psvar",
    "reswords", "saliases", "signals", "status", "termcap", "terminfo", "userdirs", "usergroups", "watch", "widgets",
];
