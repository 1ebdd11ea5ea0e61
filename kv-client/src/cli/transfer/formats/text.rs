//! Text as editors, shells and spreadsheets save it.

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::ValueEnum;
use rpc_core::driver::text_file::is_utf16;

use super::budget::Budget;

/// Encoding that cannot be told from the bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Encoding {
    /// Western European text, as Excel saves CSV on Windows. Includes ISO 8859-1
    #[value(name = "windows-1252", aliases = ["cp1252", "latin1", "iso-8859-1"])]
    Windows1252,
}

/// Returns the text of a file without its byte-order mark, and with `\n` at the end of each line.
pub(super) fn decode(
    bytes: Vec<u8>,
    encoding: Option<Encoding>,
    budget: &mut Budget,
) -> anyhow::Result<String> {
    // Other encodings and line endings are converted in copies.
    if encoding.is_some() || is_utf16(&bytes) || bytes.contains(&b'\r') {
        budget.charge(bytes.len().saturating_mul(2))?;
    }

    let mut text = match bytes.as_slice() {
        // Windows PowerShell writes this for `>`, and Excel for "Unicode text".
        [0xff, 0xfe, rest @ ..] => from_utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => from_utf16(rest, u16::from_be_bytes)?,
        [0x1f, 0x8b, ..] => bail!("it is packed with gzip: unpack it, as in `zcat FILE | kv-client import`"),
        [b'P', b'K', 3, 4, ..] => bail!("it is a zip file or a workbook: unpack it, or save it as CSV"),
        other if is_utf16(other) => bail!("it is UTF-16 without a byte-order mark: save it as UTF-8"),
        other if encoding == Some(Encoding::Windows1252) => {
            let is_utf8 = !other.is_ascii() && str::from_utf8(other).is_ok();
            ensure!(!is_utf8, "it is UTF-8: leave --encoding out");
            other.iter().copied().map(from_windows_1252).collect()
        }
        _ => String::from_utf8(bytes).map_err(|error| {
            let line = line_at(error.as_bytes(), error.utf8_error().valid_up_to());
            anyhow!(
                "line {line} is not text in UTF-8: save the file as UTF-8, or pass --encoding windows-1252"
            )
        })?,
    };
    if let Some(offset) = text.find('\0') {
        bail!("line {} has a NUL byte, so this is not a text file", line_at(text.as_bytes(), offset));
    }
    let marks = text.len() - text.trim_start_matches(BYTE_ORDER_MARK).len();
    text.drain(..marks);
    if text.contains('\r') {
        // A file may have been converted twice, or have got further lines on another system.
        text = text.replace("\r\r\n", "\n").replace("\r\n", "\n").replace('\r', "\n");
    }
    // Files that were joined with `cat` have a mark at the beginning of each part.
    if text.contains("\n\u{feff}") {
        text = text.replace("\n\u{feff}", "\n");
    }
    Ok(text)
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> anyhow::Result<String> {
    let (units, rest) = bytes.as_chunks();
    ensure!(rest.is_empty(), "its UTF-16 text ends in the middle of a character");
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(unit)).collect();
    text.context("its UTF-16 text is damaged")
}

fn from_windows_1252(byte: u8) -> char {
    // Bytes 0x80 to 0x9f. All others are their own code points, and so are the five without a character.
    const SPECIAL: [char; 32] = [
        '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8d}', 'Ž', '\u{8f}',
        '\u{90}', '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9d}', 'ž', 'Ÿ',
    ];
    SPECIAL.get(usize::from(byte.wrapping_sub(0x80))).copied().unwrap_or_else(|| char::from(byte))
}

/// Returns the number of the line that has the byte at `offset`, from 1.
fn line_at(bytes: &[u8], offset: usize) -> usize {
    1 + bytes[..offset].iter().filter(|byte| **byte == b'\n').count()
}

/// Returns whether [`decode`] or an editor may change this character, or a reader cannot see it.
pub(super) fn is_fragile(character: char) -> bool {
    (character.is_control() && !matches!(character, '\n' | '\t'))
        || matches!(character, BYTE_ORDER_MARK | '\u{2028}' | '\u{2029}' | '\u{fffe}' | '\u{ffff}')
}

const BYTE_ORDER_MARK: char = '\u{feff}';
