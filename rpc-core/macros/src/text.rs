//! Formats types and options in the usual style, independent of the spacing in the source.

use quote::ToTokens;
use syn::{Attribute, Expr, ExprLit, Lit, Meta};

/// Formats the tokens of `part` with the usual spacing.
pub(crate) fn of(part: &impl ToTokens) -> String {
    let spaced = part.to_token_stream().to_string();
    let mut text = String::with_capacity(spaced.len());
    let mut remaining = spaced.chars().peekable();
    while let Some(c) = remaining.next() {
        let between_words = text.ends_with(is_word) && remaining.peek().copied().is_some_and(is_word);
        let around_operator = text.ends_with(SPACED)
            || text.ends_with(';')
            || (text.ends_with(',') && remaining.peek() != Some(&')'))
            || remaining.peek().is_some_and(|c| SPACED.contains(c));
        if c != ' ' || between_words || around_operator {
            text.push(c);
        }
    }
    text
}

/// Returns the documentation in `attributes`, with one line per attribute and without the space after `///`.
pub(crate) fn docs<'a>(attributes: impl Iterator<Item = &'a Attribute>) -> String {
    let lines = attributes.filter_map(|attribute| match &attribute.meta {
        Meta::NameValue(doc) if doc.path.is_ident("doc") => match &doc.value {
            Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) => Some(text.value()),
            _ => None,
        },
        _ => None,
    });
    let lines: Vec<_> = lines.map(|line| line.trim_prefix(' ').to_owned()).collect();
    lines.join("\n").trim().to_owned()
}

/// Characters with a space on either side.
const SPACED: [char; 3] = ['=', '+', '-'];

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '"' | '\'')
}

#[cfg(test)]
mod tests {
    use syn::{Meta, Type, parse_str};

    use super::of;

    #[test]
    fn types_and_options_read_as_written() {
        for text in [
            "i64",
            "Vec<u8>",
            "BTreeMap<String, Vec<(u64, Option<bytes::Bytes>)>>",
            "[u8; 32]",
            "()",
            "(u8,)",
            "<Store as Table>::Key",
            "Box<dyn Any + Send>",
        ] {
            assert_eq!(of(&parse_str::<Type>(text).unwrap()), text);
        }
        for text in
            ["idempotent", "timeout = \"300ms\"", "lane = control", "max_concurrent = 8", "cost(a, b)"]
        {
            assert_eq!(of(&parse_str::<Meta>(text).unwrap()), text);
        }
    }
}
