//! Marks at the start and at the end of an export, by which `import` recognizes one that was cut off.
//!
//! A start without its end is refused. The marks hold no count and no checksum, so an export can be edited, and joined
//! with others. A format with comments has them in its first and last line. JSON lines and CSV have them in the field
//! [`FIELD`], so that other programs still find a key in each record. A JSON document ends with its bracket, and needs none.

use anyhow::{bail, ensure};

/// Name of the field or column that holds a mark.
pub(crate) const FIELD: &str = "kv_export";

/// End of the output of an export that has failed. It also shows a failure before the first key, among the outputs of
/// several exports. To a shell, which drops the NUL byte, the rest is a syntax error.
pub(crate) const FAILURE_MARK: &str = "\0) the export has failed, and this output is incomplete\n";

const START_COMMENT: &str = "# start of kv-client export";
const END_COMMENT: &str = "# end of kv-client export";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    Start,
    End,
}

impl Mark {
    pub(crate) fn parse(word: &str) -> anyhow::Result<Self> {
        match word {
            "start" => Ok(Self::Start),
            "end" => Ok(Self::End),
            _ => bail!("`{FIELD}` must be `start` or `end`; is the export cut off here?"),
        }
    }

    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::End => "end",
        }
    }
}

/// Number of exports in an input that have started, and have not ended yet.
#[derive(Debug, Default)]
pub(crate) struct OpenExports(usize);

impl OpenExports {
    pub(crate) fn add(&mut self, mark: Mark) {
        match mark {
            Mark::Start => self.0 += 1,
            // A failure never takes the start away. A filter does, on purpose.
            Mark::End => self.0 = self.0.saturating_sub(1),
        }
    }

    /// Fails if an export has no end. `start` tells the user where its start is marked.
    pub(crate) fn check(&self, start: &str) -> anyhow::Result<()> {
        ensure!(self.0 == 0, "the export is cut off; if you removed its end on purpose, also remove {start}");
        Ok(())
    }
}

/// Returns `body` between the comments that mark an export. The first one names the format.
pub(crate) fn between_comments(format: &str, body: &[u8]) -> anyhow::Result<Vec<u8>> {
    // A value may be a whole export. Half of one would make this export look cut off, or hide that it is.
    let text = String::from_utf8_lossy(body);
    let is_balanced = text.matches(START_COMMENT).count() == text.matches(END_COMMENT).count();
    ensure!(
        is_balanced && check_comments(&text).is_ok(),
        "a key or value contains `{START_COMMENT}` or `{END_COMMENT}` without the other"
    );

    let start = format!("{START_COMMENT} ({format})\n");
    Ok([start.as_bytes(), body, END_COMMENT.as_bytes(), b"\n"].concat())
}

/// Fails if a text has the first comment of an export, but not the last one.
pub(crate) fn check_comments(text: &str) -> anyhow::Result<()> {
    let mut open = OpenExports::default();
    // After a cut inside a line, `cat` puts the start of the next export into that line.
    for (offset, _) in text.match_indices('#') {
        if text[offset..].starts_with(START_COMMENT) {
            open.add(Mark::Start);
        } else if text[offset..].starts_with(END_COMMENT) {
            open.add(Mark::End);
        }
    }
    open.check(&format!("the line `{START_COMMENT}`"))
}

/// Returns the name of the format, if the text begins with the comment of an export.
pub(crate) fn format_name(text: &str) -> Option<&str> {
    text.lines().next()?.strip_prefix(START_COMMENT)?.trim().strip_circumfix('(', ')')
}

/// Returns whether a value is the output of an export that has failed, or was cut off.
pub(crate) fn is_incomplete_export(value: &[u8]) -> bool {
    let text = String::from_utf8_lossy(value);
    let field = |mark: Mark| format!("\"{FIELD}\":\"{}\"", mark.word());
    let first_line = text.lines().next().unwrap_or_default();
    let is_cut_json = first_line.contains(&field(Mark::Start)) && !text.contains(&field(Mark::End));
    let is_cut_text = first_line.starts_with(START_COMMENT) && check_comments(&text).is_err();
    text.ends_with(FAILURE_MARK) || is_cut_json || is_cut_text
}
