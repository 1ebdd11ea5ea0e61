//! CSV with a column of keys and a column of values.
//!
//! A spreadsheet runs a cell that begins like a formula. Such a cell is written with an apostrophe before it, which
//! the reader removes. Whatever would not come back exactly in this way is written in base 64, in a column of its own.

use std::borrow::Cow;

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use csv::{ReaderBuilder, StringRecord, Writer};

use super::content::{Content, Pair, quoted};
use super::text::is_fragile;
use crate::cli::io::lease_id::LeaseId;
use crate::cli::io::marks::{self, Mark, OpenExports};
use crate::cli::io::output::{base64, from_base64};

/// Way to find the keys and values in a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Columns {
    /// The header has `key` and `value`.
    #[default]
    Usual,
    /// The header has these names, and its other columns are left out.
    Named { key: String, value: String },
    /// There is no header, and each row has a key and a value.
    Unnamed,
}

/// Structure of a table.
struct Layout {
    delimiter: u8,
    /// Cells of the header, if there is one.
    header: Vec<String>,
    /// Number of lines above the header or the first row.
    lines_above: usize,
    /// Spaces follow the delimiters of the header, so they are not part of the values either.
    is_padded: bool,
    key: Column,
    value: Column,
    lease: Option<usize>,
    /// Column in which an export marks its last row. Its name in the header marks the start.
    mark: Option<usize>,
    /// The user has chosen the columns, and does not want the others.
    skips_other_columns: bool,
}

/// Indexes of the columns of a key or value.
#[derive(Clone, Copy)]
struct Column {
    text: usize,
    base64: Option<usize>,
}

pub(super) fn read(text: &str, columns: &Columns, content: &mut Content) -> anyhow::Result<()> {
    let layout = match columns {
        Columns::Usual => find_header(text, KEY_NAMES, &["value"]).context(
            "no row has the column names `key` and `value`; pass --columns KEY,VALUE with the names that \
             the file has, or --no-header if it has none",
        )?,
        Columns::Named { key, value } => find_header(text, &[key], &[value])
            .map(|layout| Layout { skips_other_columns: true, ..layout })
            .with_context(|| format!("no row has the column names {} and {}", quoted(key), quoted(value)))?,
        Columns::Unnamed => without_header(text)?,
    };
    layout.check_header()?;
    let mut lines = text.split_inclusive('\n');
    let above: Vec<_> = lines.by_ref().take(layout.lines_above).collect();
    if let Some(index) = above.iter().position(|line| layout.is_like_a_row(line)) {
        bail!(
            "line {}: this row is above the header; move it below, or begin it with `{COMMENT}` if it is a title",
            index + 1
        );
    }
    let header = if layout.header.is_empty() { "" } else { lines.next().unwrap_or_default() };
    ensure!(
        header.matches('"').count().is_multiple_of(2),
        "line {}: the header must fit on one line, but a quote in it is not closed",
        layout.lines_above + 1
    );
    let body = &text[above.iter().map(|line| line.len()).sum::<usize>() + header.len()..];
    let first_line = 1 + layout.lines_above + usize::from(!header.is_empty());
    read_rows(body, first_line, &layout, content)
}

fn read_rows(body: &str, mut line: usize, layout: &Layout, content: &mut Content) -> anyhow::Result<()> {
    let mut reader = reader(body, layout.delimiter);
    let mut row = StringRecord::new();
    let mut offset = 0;
    let mut open = OpenExports::default();
    if layout.mark.is_some() {
        open.add(Mark::Start);
    }
    while reader.read_record(&mut row)? {
        let end = usize::try_from(reader.position().byte())?;
        let source = body.get(offset..end).unwrap_or_default();
        offset = end;
        // The reader skips empty lines.
        let raw = source.trim_start_matches('\n');
        let row_line = line + source.len() - raw.len();
        line += source.matches('\n').count();
        check_quotes(raw, layout.delimiter).with_context(|| format!("line {row_line}"))?;
        if row.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        if raw.starts_with(COMMENT) || (row.len() == 1 && raw.starts_with('#')) {
            continue;
        }
        // Files that were joined repeat their header.
        if layout.is_header(&row) {
            if layout.mark.is_some() {
                open.add(Mark::Start);
            }
            continue;
        }

        let place = || format!("line {row_line}");
        if let Some(word) = filled_cell(&row, layout.mark) {
            open.add(Mark::parse(word).with_context(place)?);
        }
        content.add(layout.pair(&row, row_line).with_context(place)?)?;
    }
    // A table without rows has no place for the end mark, and is refused for having no keys.
    if content.pairs.is_empty() {
        return Ok(());
    }
    open.check(&format!("the column `{}`", marks::FIELD))
}

/// Returns a cell without the spaces around it, unless it is missing or empty.
fn filled_cell(row: &StringRecord, column: Option<usize>) -> Option<&str> {
    Some(row.get(column?)?.trim()).filter(|cell| !cell.is_empty())
}

fn reader(text: &str, delimiter: u8) -> csv::Reader<&[u8]> {
    ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(text.as_bytes())
}

/// Checks the quotes of a row. The reader accepts any text, and after a missing quote would take the next rows as a
/// part of the value.
fn check_quotes(row: &str, delimiter: u8) -> anyhow::Result<()> {
    let mut bytes = row.bytes().peekable();
    while bytes.peek().is_some() {
        if bytes.next_if_eq(&b'"').is_some() {
            loop {
                bytes.find(|byte| *byte == b'"').context("a quote is not closed")?;
                if bytes.next_if_eq(&b'"').is_none() {
                    break;
                }
            }
            ensure!(
                bytes.peek().is_none_or(|next| [delimiter, b'\n', b'\r'].contains(next)),
                "text follows a closing quote; a quote inside a cell must be doubled, as in \"a \"\"b\"\"\""
            );
        }
        bytes.find(|byte| *byte == delimiter);
    }
    Ok(())
}

/// Returns whether one of the first lines is a header with the usual names.
pub(super) fn has_header(text: &str) -> bool {
    find_header(text, KEY_NAMES, &["value"]).is_some()
}

fn find_header(text: &str, key_names: &[&str], value_names: &[&str]) -> Option<Layout> {
    for (lines_above, line) in text.lines().take(LINES_ABOVE_MAX + 1).enumerate() {
        for delimiter in DELIMITERS {
            let cells = cells(line, delimiter);
            let header: Vec<_> = cells.iter().map(|cell| unpadded(cell).to_owned()).collect();
            let find = |name: &str| header.iter().position(|cell| cell.eq_ignore_ascii_case(name));
            let key = key_names.iter().find_map(|name| find(name));
            let value = value_names.iter().find_map(|name| find(name));
            if let (Some(key), Some(value)) = (key, value) {
                return Some(Layout {
                    delimiter,
                    lines_above,
                    is_padded: cells.iter().any(|cell| cell.trim() != cell),
                    key: Column { text: key, base64: find("key_b64") },
                    value: Column { text: value, base64: find("value_b64") },
                    lease: find("lease"),
                    mark: find(marks::FIELD),
                    skips_other_columns: false,
                    header,
                });
            }
        }
    }
    None
}

/// Returns the layout of a table without a header. Its delimiter is the one that gives two cells in each row.
fn without_header(text: &str) -> anyhow::Result<Layout> {
    let hint = text.lines().next().filter(|line| is_hint(line));
    let pairs = |delimiter: &u8| {
        let rows = reader(text, *delimiter).into_records().take(LINES_ABOVE_MAX).flatten();
        // Spreadsheets add empty cells at the end of rows.
        rows.filter(|row| row.len() >= 2 && row.iter().skip(2).all(|cell| cell.trim().is_empty())).count()
    };
    let most = DELIMITERS.iter().map(pairs).max().unwrap_or(0);
    let best: Vec<_> = DELIMITERS.into_iter().filter(|delimiter| pairs(delimiter) == most).collect();
    let delimiter = match (hint, best.as_slice()) {
        (Some(hint), _) => hint.as_bytes()[HINT.len()],
        _ if most == 0 => bail!("with --no-header, each row must have two cells: a key and a value"),
        (None, [delimiter]) => *delimiter,
        (None, _) => bail!("the rows can be split at several characters; add a header such as `key;value`"),
    };
    Ok(Layout {
        delimiter,
        header: Vec::new(),
        lines_above: usize::from(hint.is_some()),
        is_padded: false,
        key: Column { text: 0, base64: None },
        value: Column { text: 1, base64: None },
        lease: None,
        mark: None,
        skips_other_columns: false,
    })
}

/// Returns whether a line names the delimiter for Excel, as `sep=;` does.
fn is_hint(line: &str) -> bool {
    line.trim_end_matches('\n').strip_prefix(HINT).is_some_and(|delimiter| delimiter.len() == 1)
}

fn cells(line: &str, delimiter: u8) -> StringRecord {
    reader(line, delimiter).into_records().flatten().next().unwrap_or_default()
}

/// Returns a cell without the spaces around it. After a space, the reader has left its quotes in place.
fn unpadded(cell: &str) -> &str {
    let trimmed = cell.trim();
    let inner = trimmed.strip_circumfix('"', '"');
    inner.filter(|inner| cell.starts_with(' ') && !inner.contains('"')).unwrap_or(trimmed)
}

impl Layout {
    /// Returns the indexes of the columns that are read.
    fn used_columns(&self) -> impl Iterator<Item = usize> {
        let optional = [self.key.base64, self.value.base64, self.lease, self.mark];
        [self.key.text, self.value.text].into_iter().chain(optional.into_iter().flatten())
    }

    fn is_used(&self, column: usize) -> bool {
        self.used_columns().any(|used| used == column)
    }

    /// Refuses columns that repeat a name, or are meant to have an effect.
    fn check_header(&self) -> anyhow::Result<()> {
        let line = self.lines_above + 1;
        for (index, name) in self.header.iter().enumerate() {
            if self.is_used(index) {
                continue;
            }
            if self.used_columns().any(|used| self.header[used].eq_ignore_ascii_case(name)) {
                bail!("line {line}: two columns are named {}", quoted(name));
            }
            if REFUSED_NAMES.iter().any(|refused| refused.eq_ignore_ascii_case(name)) {
                bail!(
                    "line {line}: the column `{name}` would have no effect; `import` sets only keys and values"
                );
            }
        }
        Ok(())
    }

    /// Returns whether a line above the header has a key and a value, which a title has not.
    fn is_like_a_row(&self, line: &str) -> bool {
        let row = cells(line, self.delimiter);
        let is_filled = |column: Column| filled_cell(&row, Some(column.text)).is_some();
        !line.starts_with(COMMENT) && is_filled(self.key) && is_filled(self.value)
    }

    fn is_header(&self, row: &StringRecord) -> bool {
        let mut cells = row.iter().zip(&self.header);
        row.len() == self.header.len() && cells.all(|(cell, name)| cell.trim().eq_ignore_ascii_case(name))
    }

    fn pair(&self, row: &StringRecord, line: usize) -> anyhow::Result<Pair> {
        // The reader has taken such a quote for text, and may have split the cell at a delimiter or a line end.
        let is_misread = |cell: &str| cell.starts_with(' ') && unpadded(cell).starts_with('"');
        ensure!(
            !self.is_padded || !row.iter().any(is_misread),
            "remove the space before the quote, because the end of that cell is not clear"
        );
        // Spreadsheets add empty cells at the end of rows, also of the header.
        let width = self.header.iter().rposition(|name| !name.is_empty()).map_or(2, |last| last + 1);
        ensure!(
            row.iter().skip(width).all(|cell| cell.trim().is_empty()),
            "the row has more than {width} cells; put a value that contains {} in double quotes",
            quoted([self.delimiter])
        );
        let is_left_out =
            |column: &usize| !self.is_used(*column) && filled_cell(row, Some(*column)).is_some();
        if !self.skips_other_columns
            && let Some(column) = (0..width).find(is_left_out)
        {
            bail!(
                "column {} would be left out; if you mean that, pass --columns {},{}",
                column + 1,
                self.header[self.key.text],
                self.header[self.value.text]
            );
        }

        let key = self.key.read(row, unpadded).context("the key")?;
        let value =
            if self.is_padded { self.value.read(row, unpadded) } else { self.value.read(row, |it| it) };
        let lease =
            filled_cell(row, self.lease).map(str::parse::<LeaseId>).transpose()?.map(|LeaseId(id)| id);
        Ok(Pair { key, value: value.context("the value")?, lease: lease.filter(|id| *id != 0), line })
    }
}

impl Column {
    fn read(self, row: &StringRecord, trim: fn(&str) -> &str) -> anyhow::Result<Bytes> {
        let text = trim(row.get(self.text).context("its cell is missing")?);
        match self.base64.and_then(|index| row.get(index)).map(str::trim) {
            None | Some("") => Ok(Bytes::copy_from_slice(unguarded(text).as_bytes())),
            Some(_) if !text.is_empty() => bail!("it is given both as text and in base 64"),
            Some(encoded) => {
                Ok(from_base64(unguarded(encoded)).map_err(|_| anyhow!("it is not base 64"))?.into())
            }
        }
    }
}

pub(super) fn write(pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
    let needs_base64 = |pair: &Pair| key_cell(&pair.key).is_none() || text_cell(&pair.value).is_none();
    let width = if pairs.iter().any(needs_base64) { 4 } else { 2 };
    let mut writer = Writer::from_writer(Vec::new());
    writer.write_record(["key", "value", "key_b64", "value_b64"][..width].iter().chain([&marks::FIELD]))?;
    for (number, Pair { key, value, .. }) in (1..).zip(pairs) {
        let mut row: [Cow<'_, str>; 4] = Default::default();
        match key_cell(key) {
            Some(cell) => row[0] = cell,
            None => row[2] = guarded(base64(key).into()),
        }
        match text_cell(value) {
            Some(cell) => row[1] = cell,
            None => row[3] = guarded(base64(value).into()),
        }

        let mark = if number == pairs.len() { Mark::End.word() } else { "" };
        writer.write_record(row[..width].iter().map(|cell| cell.as_bytes()).chain([mark.as_bytes()]))?;
    }
    Ok(writer.into_inner().map_err(|error| error.into_error())?)
}

/// As [`text_cell`]. The reader also trims keys, and skips comments.
fn key_cell(key: &[u8]) -> Option<Cow<'_, str>> {
    text_cell(key)
        .filter(|_| str::from_utf8(key).is_ok_and(|key| key.trim() == key && !key.starts_with(COMMENT)))
}

/// Returns the cell for some bytes, or `None` if they need base 64.
fn text_cell(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let text = str::from_utf8(bytes).ok().filter(|text| !text.contains(is_fragile))?;
    // A spreadsheet that expects another delimiter begins cells in the middle of the text, and ignores our quotes.
    let mut parts = text.split([',', ';', '\t', '\n', '|']).skip(1);
    if parts.any(is_formula) {
        return None;
    }
    Some(guarded(text.into())).filter(|cell| unguarded(cell) == text)
}

fn guarded(text: Cow<'_, str>) -> Cow<'_, str> {
    if is_formula(&text) { format!("'{text}").into() } else { text }
}

/// Removes the apostrophe of [`guarded`]. A text such as `'-x'` is in quotes, and stays as it is.
fn unguarded(cell: &str) -> &str {
    cell.strip_prefix('\'').filter(|text| is_formula(text) && !text.ends_with('\'')).unwrap_or(cell)
}

/// Returns whether a spreadsheet may take a cell for a formula. Some of them trim it first.
fn is_formula(cell: &str) -> bool {
    let trimmed = cell.trim_start_matches(|first: char| first.is_whitespace() || first == '"');
    cell.starts_with('\t') || trimmed.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

const DELIMITERS: [u8; 4] = *b",;\t|";
/// Names of the column of keys. The first one that the header has counts.
const KEY_NAMES: &[&str] = &["key", "name"];
const REFUSED_NAMES: [&str; 4] = ["ttl", "ttl_ms", "if_rev", "op"];
/// Maximum number of lines above the header.
const LINES_ABOVE_MAX: usize = 50;
const COMMENT: &str = "# ";
const HINT: &str = "sep=";
