//! Terminal of a command: text that is safe to show there, its colours, and SIGHUP, which it sends to its
//! programs when it is closed.
//!
//! Keys, values and names from the network may contain control characters. A terminal would obey them: move
//! the cursor, set its title, or answer as if the user had typed. The functions of this module replace them by
//! escapes such as `\n` and `\u001b`, and bytes that are not UTF-8 by escapes such as `\xff`.

use std::borrow::Cow;
use std::env;
use std::io::IsTerminal;

/// Returns text without control characters, except for newlines and tabs.
pub fn text(bytes: &[u8]) -> Cow<'_, str> {
    shown(bytes, |c| matches!(c, '\n' | '\t') || !c.is_control())
}

/// Returns text for a part of a line, without any control characters, also of the writing direction.
pub fn line(bytes: &[u8]) -> Cow<'_, str> {
    shown(bytes, is_safe_in_line)
}

/// Returns a key, a value or a name as a part of a line. It remains as it is if it has no control characters.
/// Anything else is in quotes, so that two different fields never look the same.
pub fn field(bytes: &[u8]) -> Cow<'_, str> {
    match line(bytes) {
        Cow::Borrowed(text) if !(text.starts_with('"') && text.contains('\\')) => Cow::Borrowed(text),
        _ => {
            let escaped = shown(bytes, |c| is_safe_in_line(c) && !matches!(c, '"' | '\\'));
            Cow::Owned(format!("\"{escaped}\""))
        }
    }
}

/// Returns whether a character leaves the rest of its line alone. Embeddings, overrides and isolates of Unicode's
/// bidirectional algorithm hold until the end of the line, and could reverse the figures beside a key.
fn is_safe_in_line(c: char) -> bool {
    !c.is_control() && !matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces invalid bytes, and the characters that are not `plain`, by escapes.
fn shown(bytes: &[u8], plain: impl Fn(char) -> bool) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(bytes)
        && text.chars().all(&plain)
    {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(bytes.len() + bytes.len() / 8);
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                c if plain(c) => shown.push(c),
                '\n' => shown.push_str("\\n"),
                '\t' => shown.push_str("\\t"),
                '\r' => shown.push_str("\\r"),
                '"' | '\\' => shown.extend(['\\', c]),
                // Valid JSON, because all these characters have four digits at most.
                c => shown += &format!("\\u{:04x}", u32::from(c)),
            }
        }
        chunk.invalid().iter().for_each(|byte| shown += &format!("\\x{byte:02x}"));
    }
    Cow::Owned(shown)
}

/// Returns whether a stream shows colours: a terminal does, unless `TERM` is `dumb` or `NO_COLOR` is set.
pub fn has_colours(stream: &impl IsTerminal) -> bool {
    let is_refused = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    stream.is_terminal() && !is_refused && env::var_os("TERM").is_none_or(|name| name != "dumb")
}

/// Returns whether this process ignores SIGHUP, because `nohup` started it. A handler changes the answer.
pub fn is_hangup_ignored() -> bool {
    super::platform::is_hangup_ignored()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_shown_and_not_sent() {
        let table: [(&[u8], &str, &str); 9] = [
            (b"plain \\n", "plain \\n", "plain \\n"),
            ("größe ✓".as_bytes(), "größe ✓", "größe ✓"),
            (b"a\nb\tc", "a\nb\tc", r#""a\nb\tc""#),
            (b"\x1b[31mred\x07", r"\u001b[31mred\u0007", r#""\u001b[31mred\u0007""#),
            ("\u{9b}2J\u{7f}".as_bytes(), r"\u009b2J\u007f", r#""\u009b2J\u007f""#),
            (b"caf\xe9\r", r"caf\xe9\r", r#""caf\xe9\r""#),
            (b"a\\\x1b", r"a\\u001b", r#""a\\\u001b""#),
            (br#""json""#, r#""json""#, r#""json""#),
            // The field of the line above would look the same.
            (br#""a\nb\tc""#, r#""a\nb\tc""#, r#""\"a\\nb\\tc\"""#),
        ];
        for (bytes, as_text, as_field) in table {
            assert_eq!((&*text(bytes), &*field(bytes)), (as_text, as_field), "{bytes:?}");
        }
    }

    #[test]
    fn a_key_cannot_reverse_the_rest_of_its_row() {
        assert_eq!(field("a\u{202e}b\u{2067}".as_bytes()), r#""a\u202eb\u2067""#);
        assert_eq!(field("שלום".as_bytes()), "שלום");
    }
}
