//! Keys and prefixes that were meant as patterns, as in `list 'app/*'`.

use kv_client::shell::quote;

use crate::cli::io::output::note;

/// Says that there are no wildcards, if `text` has one. `command` is the form that takes a prefix instead.
pub(crate) fn tell_literal(text: &[u8], command: &str) {
    let text = String::from_utf8_lossy(text);
    match text.split_once('*') {
        None => {}
        Some(("", _)) => note("`*` is not a wildcard; `kv-client list` shows all keys"),
        Some((prefix, rest)) => {
            // The prefix of `app/*.tmp` selects more keys than were meant, so it is only offered for a look.
            let command = if rest.is_empty() { command } else { "list" };
            note(format_args!(
                "`*` is not a wildcard; for all keys that begin with `{prefix}`, use `kv-client {command} {}`",
                quote(prefix)
            ));
        }
    }
}
