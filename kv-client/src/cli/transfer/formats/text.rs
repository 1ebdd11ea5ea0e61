//! Text as editors, shells and spreadsheets save it.

use std::borrow::Cow;
use std::str::FromStr;

use anyhow::{anyhow, ensure};
use rpc_core::driver::text_file;

use super::budget::Budget;

/// Value of `--encoding`: a label of the WHATWG Encoding Standard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Encoding(&'static text_file::Encoding);

impl FromStr for Encoding {
    type Err = &'static str;

    fn from_str(label: &str) -> Result<Self, Self::Err> {
        text_file::Encoding::for_label_no_replacement(label.as_bytes())
            .map(Self)
            .ok_or("must name an encoding, such as windows-1252, utf-16le, shift_jis or gbk")
    }
}

/// Returns the text of a file, with `\n` at the end of each line.
pub(super) fn decode<'a>(
    bytes: &'a [u8],
    encoding: Option<Encoding>,
    budget: &mut Budget,
) -> anyhow::Result<Cow<'a, str>> {
    // Only UTF-8 is read in place. A byte of another encoding can become three.
    if encoding.is_some() || str::from_utf8(bytes).is_err() {
        budget.charge(bytes.len().saturating_mul(3))?;
    }
    let mut text = text_file::decode(bytes, encoding.map(|encoding| encoding.0))
        .map_err(|error| anyhow!("{error}, or name its encoding with --encoding"))?;

    if text.contains('\r') {
        budget.charge(text.len().saturating_mul(2))?;
        // A file may have been converted twice, or have got further lines on another system.
        text = text.replace("\r\r\n", "\n").replace("\r\n", "\n").replace('\r', "\n").into();
    }

    // Some formats would take these characters for part of a key, where no reader sees them.
    for (number, line) in (1_usize..).zip(text.lines()) {
        ensure!(
            !line.contains('\0'),
            "line {number} has a NUL byte: save the file as UTF-8 text, or name its encoding with --encoding"
        );
        ensure!(
            !line.starts_with('\u{feff}'),
            "line {number} begins with an invisible character (U+FEFF): remove it"
        );
    }
    Ok(text)
}

/// Returns whether [`decode`] or an editor may change this character, or a reader cannot see it.
pub(super) fn is_fragile(character: char) -> bool {
    (character.is_control() && !matches!(character, '\n' | '\t'))
        || matches!(character, '\u{feff}' | '\u{2028}' | '\u{2029}' | '\u{fffe}' | '\u{ffff}')
}
