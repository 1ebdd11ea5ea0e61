//! Traces of web pages, chats and word processors in a text: invisible characters, typographic quotes and Markdown
//! fences. They are named and never repaired, because they may be part of the data.

use std::fmt;

/// Part of a text that a reader overlooks and a parser does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Artifact {
    Fence,
    Space(char),
    Invisible(char),
    Quote(char),
}

impl Artifact {
    pub(crate) fn of(character: char) -> Option<Self> {
        match character {
            '‘'..='‟' | '«' | '»' => Some(Self::Quote(character)),
            '\u{ad}'
            | '\u{200b}'..='\u{200f}'
            | '\u{202a}'..='\u{202e}'
            | '\u{2060}'..='\u{2069}'
            | '\u{feff}' => Some(Self::Invisible(character)),
            _ => (character.is_whitespace() && !character.is_ascii()).then_some(Self::Space(character)),
        }
    }

    /// Returns the first artifact that may break the syntax of a line: one outside of strings and comments.
    pub(crate) fn in_syntax(line: &str) -> Option<Self> {
        if is_fence(line) {
            return Some(Self::Fence);
        }
        if ["#", "//"].iter().any(|mark| line.trim_ascii_start().starts_with(mark)) {
            return None;
        }

        let mut is_in_string = false;
        let mut first_in_string = None;
        let mut characters = line.chars();
        while let Some(character) = characters.next() {
            match (character, Self::of(character)) {
                ('\\', _) if is_in_string => {
                    characters.next();
                }
                ('"', _) => is_in_string = !is_in_string,
                (_, Some(artifact)) if !is_in_string => return Some(artifact),
                (_, artifact) => first_in_string = first_in_string.or(artifact),
            }
        }
        // A string that stays open may have been closed with a typographic quote.
        first_in_string.filter(|_| is_in_string)
    }

    /// Returns an artifact at the edge of a key or value, where it was probably meant as syntax.
    pub(crate) fn around(text: &str) -> Option<Self> {
        let first = text.chars().next().and_then(Self::of);
        let last = text.chars().next_back().and_then(Self::of);
        match (first, last) {
            (Some(Self::Quote(_)), Some(Self::Quote(_))) => first,
            _ => first.into_iter().chain(last).find(|artifact| artifact.is_blank()),
        }
    }

    /// Returns whether it looks like a space, or like nothing.
    pub(crate) fn is_blank(self) -> bool {
        matches!(self, Self::Space(_) | Self::Invisible(_))
    }

    fn remedy(self) -> &'static str {
        match self {
            Self::Fence | Self::Invisible(_) => "remove it",
            Self::Space(_) => "use a plain space",
            Self::Quote(_) => "use straight quotes",
        }
    }
}

impl fmt::Display for Artifact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, character) = match *self {
            Self::Fence => return f.write_str("a Markdown code fence"),
            Self::Space(space @ ('\u{a0}' | '\u{2007}' | '\u{202f}')) => ("a no-break space", space),
            Self::Space(space) => ("a Unicode space", space),
            Self::Invisible(space @ '\u{200b}') => ("an invisible zero-width space", space),
            Self::Invisible(character) => ("an invisible character", character),
            Self::Quote(quote) => ("a typographic quote", quote),
        };
        write!(f, "{name} (U+{:04X})", u32::from(character))
    }
}

/// Returns whether a line begins or ends a block of code in Markdown.
pub(crate) fn is_fence(line: &str) -> bool {
    let line = line.trim();
    let language = line.trim_start_matches(['`', '~']).trim_start();
    (line.starts_with("```") || line.starts_with("~~~"))
        && language.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
}

/// Returns what to add to the error for a text that cannot be parsed. It is empty if the text has no artifact.
pub(crate) fn explanation(text: &str) -> String {
    let found =
        (1_usize..).zip(text.lines()).filter_map(|(number, line)| Some((number, Artifact::in_syntax(line)?)));
    let mut named = Vec::new();
    let mut explanation = String::new();
    for (number, artifact) in found {
        if !named.contains(&artifact) {
            named.push(artifact);
            explanation +=
                &format!("\n  line {number} has {artifact}: if it is not data, {}", artifact.remedy());
        }
    }
    explanation
}
