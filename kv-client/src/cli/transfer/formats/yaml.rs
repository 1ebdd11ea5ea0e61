//! One YAML mapping. The names of nested mappings form paths, and scalars keep their spelling: `no` and `010` stay
//! as they are.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::rc::Rc;

use anyhow::{Context as _, anyhow, bail, ensure};
use granit_parser::{ErrorKind, Event, Parser, ScalarStyle, StrInput, Tag};
use indicatif::HumanBytes;

use super::budget::Budget;
use super::content::{Content, Pair};
use super::documents::{self, Document};
use super::json_parser::is_literal;
use super::nesting::{Entry, Level};
use super::text::is_fragile;
use super::tree::{self, DEPTH_MAX, Kind, Member, Node};
use crate::cli::io::output::{base64, from_base64};
use crate::cli::io::pasted::Artifact;

/// Reads the documents with these numbers.
pub(super) fn read(text: &str, chosen: &[usize], content: &mut Content) -> anyhow::Result<()> {
    let documents = documents_of(text, &mut content.budget)?;
    documents::read(&documents, chosen, content, |document, content| {
        document.body.iter().try_for_each(|member| tree::flatten("", member, content))
    })
}

/// Returns the documents that are not empty.
fn documents_of<'a>(text: &'a str, budget: &mut Budget) -> anyhow::Result<Vec<Document<Rc<[Member<'a>]>>>> {
    // As in libyaml, from which the readers of etcd and PyYAML descend.
    let options = granit_parser::options! { block_scalar_eof_without_line_feed: true };
    let mut loader = Loader {
        parser: Parser::new_from_str_with_options(text, options),
        budget,
        line: 1,
        anchors: BTreeMap::new(),
        aliased_size: 0,
        aliased_size_max: ALIASED_SIZE_MIN.max(text.len().saturating_mul(ALIASED_SIZE_FACTOR)),
    };
    let mut documents = Vec::new();
    loop {
        let Node { line, kind } = match loader.next()? {
            Event::StreamEnd { .. } => return Ok(documents),
            Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. } => continue,
            event => loader.load(event, 0)?.node,
        };
        match kind {
            Kind::Null => {}
            Kind::Map(members) => documents.push(Document { first_line: line, body: members }),
            _ => bail!("line {line}: expected a YAML mapping, with lines such as `name: value`"),
        }
    }
}

/// Builder of nodes from the events of the parser.
struct Loader<'a, 'b> {
    parser: Parser<'a, StrInput<'a>>,
    budget: &'b mut Budget,
    /// Line of the last event.
    line: usize,
    anchors: BTreeMap<usize, Loaded<'a>>,
    /// Sum of the sizes of all aliases so far.
    aliased_size: usize,
    aliased_size_max: usize,
}

/// Node, and its measures with all aliases expanded.
#[derive(Clone)]
struct Loaded<'a> {
    node: Node<'a>,
    /// Approximate size in bytes.
    size: usize,
    /// Number of levels below the node.
    height: usize,
}

impl<'a> Loader<'a, '_> {
    fn next(&mut self) -> anyhow::Result<Event<'a>> {
        let next = self.parser.next_event().context("invalid YAML: it ends early")?;
        let (event, span) = next.map_err(|error| {
            let line = error.marker().line();
            match error.kind() {
                // The parser's message would show the character, which may be part of a password.
                ErrorKind::UnexpectedCharacter { .. } => {
                    anyhow!("line {line}: invalid YAML: unexpected character; put the value in quotes")
                }
                kind => anyhow!("line {line}: invalid YAML: {kind}"),
            }
        })?;
        self.line = span.start.line();
        Ok(event)
    }

    /// Loads the node that begins with `event`.
    fn load(&mut self, event: Event<'a>, depth: usize) -> anyhow::Result<Loaded<'a>> {
        let line = self.line;
        ensure!(depth <= DEPTH_MAX, "line {line}: more than {DEPTH_MAX} levels are nested");
        self.budget.charge(NODE_MEMORY)?;
        let (anchor, loaded) = match event {
            Event::Alias { anchor_id, .. } => return self.alias(anchor_id, depth),
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                self.budget.charge(text.len())?;
                let size = NODE_SIZE + text.len();
                let kind = scalar(text, style, self.standard(tag.as_deref())?);
                let kind = kind.with_context(|| format!("line {line}: the binary value is not base 64"))?;
                (anchor, Loaded { node: Node { line, kind }, size, height: 0 })
            }
            Event::SequenceStart { anchor_id: anchor, tag, .. } => {
                self.standard(tag.as_deref())?;
                (anchor, self.list(depth)?)
            }
            Event::MappingStart { anchor_id: anchor, tag, .. } => {
                self.standard(tag.as_deref())?;
                (anchor, self.map(depth)?)
            }
            _ => bail!("line {line}: invalid YAML: a value is missing"),
        };
        // The parser numbers anchors from 1.
        if anchor != 0 {
            self.budget.charge(ANCHOR_MEMORY)?;
            self.anchors.insert(anchor, loaded.clone());
        }
        Ok(loaded)
    }

    fn alias(&mut self, anchor: usize, depth: usize) -> anyhow::Result<Loaded<'a>> {
        let line = self.line;
        let loaded = self.anchors.get(&anchor);
        let loaded = loaded.with_context(|| format!("line {line}: an alias is inside its own anchor"))?;
        // Aliases of aliases grow exponentially: ten short lines can describe a billion keys.
        self.aliased_size += loaded.size;
        ensure!(
            self.aliased_size <= self.aliased_size_max,
            "line {line}: the aliases expand to more than {}",
            HumanBytes(self.aliased_size_max as u64)
        );
        ensure!(depth + loaded.height <= DEPTH_MAX, "line {line}: more than {DEPTH_MAX} levels are nested");
        let mut loaded = loaded.clone();
        loaded.node.line = line;
        Ok(loaded)
    }

    fn list(&mut self, depth: usize) -> anyhow::Result<Loaded<'a>> {
        let mut list = Loaded::empty(self.line);
        let mut nodes = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd { .. } => break,
                event => nodes.push(list.count(self.load(event, depth + 1)?)),
            }
        }
        list.node.kind = Kind::List(nodes.into());
        Ok(list)
    }

    fn map(&mut self, depth: usize) -> anyhow::Result<Loaded<'a>> {
        let mut map = Loaded::empty(self.line);
        let mut members = Vec::new();
        let mut merged = Vec::new();
        loop {
            let event = self.next()?;
            if matches!(event, Event::MappingEnd { .. }) {
                break;
            }
            let line = self.line;
            // YAML reads such an indentation as part of the name, which moves the key out of its mapping.
            if let Event::Scalar { value: name, style: ScalarStyle::Plain { .. }, .. } = &event
                && let Some(Artifact::Space(_)) = name.chars().next().and_then(Artifact::of)
            {
                bail!("line {line}: indent with plain spaces, or put the name in quotes");
            }
            let is_merge = matches!(&event, Event::Scalar { value: name, style: ScalarStyle::Plain { .. }, .. } if name == "<<");
            // As a name, `null` is a word like any other.
            let word = if let Event::Scalar { value: word, .. } = &event { Some(word.clone()) } else { None };
            let name = match map.count(self.load(event, depth + 1)?).kind {
                Kind::Text(name) | Kind::Literal(name) => Some(name),
                Kind::Null => word,
                _ => None,
            };
            let name = name.with_context(|| format!("line {line}: a name must be text; put it in quotes"))?;
            let event = self.next()?;
            let node = Node { line, ..map.count(self.load(event, depth + 1)?) };
            if is_merge {
                merged.push(node);
            } else {
                members.push(Member { name, node });
            }
        }
        if !merged.is_empty() {
            merge(&merged, &mut members)?;
        }
        map.node.kind = Kind::Map(members.into());
        Ok(map)
    }

    /// Returns the name of a standard tag, such as `str`. Other tags ask a program to compute or decrypt the value.
    fn standard(&self, tag: Option<&Tag>) -> anyhow::Result<Option<&'static str>> {
        let Some(tag) = tag else { return Ok(None) };
        // A lone `!` only turns off the guessing of types.
        if tag.parts() == ("", "!") {
            return Ok(Some("str"));
        }
        let name = tag.suffix_in_namespace("tag:yaml.org,2002:");
        match STANDARD_TAGS.into_iter().find(|standard| name.as_deref() == Some(standard)) {
            Some(standard) => Ok(Some(standard)),
            // The message does not name the tag, which may be a password that begins with `!`.
            None => bail!(
                "line {}: the tag is unknown; if the `!` is part of the value, put the value in quotes",
                self.line
            ),
        }
    }
}

impl<'a> Loaded<'a> {
    fn empty(line: usize) -> Self {
        Self { node: Node { line, kind: Kind::Null }, size: NODE_SIZE, height: 0 }
    }

    /// Adds the measures of a child, and returns its node.
    fn count(&mut self, child: Self) -> Node<'a> {
        self.size += child.size;
        self.height = self.height.max(child.height + 1);
        child.node
    }
}

/// Returns `None` if a binary value is not base 64.
fn scalar<'a>(text: Cow<'a, str>, style: ScalarStyle, tag: Option<&str>) -> Option<Kind<'a>> {
    if tag == Some("binary") {
        let text: String = text.split_whitespace().collect();
        return Some(Kind::Binary(from_base64(&text).ok()?.into()));
    }
    let is_typed = matches!(style, ScalarStyle::Plain { .. }) && tag != Some("str");
    Some(match text.as_ref() {
        "" | "~" | "null" | "Null" | "NULL" if is_typed => Kind::Null,
        word if is_typed && is_literal(word) => Kind::Literal(text),
        _ => Kind::Text(text),
    })
}

/// Adds the members of the mappings after `<<`. A mapping's own members win, and then the earlier mappings.
fn merge<'a>(merged: &[Node<'a>], members: &mut Vec<Member<'a>>) -> anyhow::Result<()> {
    let mut names: BTreeSet<_> = members.iter().map(|member| member.name.clone()).collect();
    for node in merged {
        let maps = if let Kind::List(maps) = &node.kind { &maps[..] } else { std::slice::from_ref(node) };
        for map in maps {
            let Kind::Map(others) = &map.kind else { bail!("line {}: `<<` needs a mapping", node.line) };
            members.extend(others.iter().filter(|other| names.insert(other.name.clone())).cloned());
        }
    }
    Ok(())
}

pub(super) fn write(pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
    // The marker tells the format when the file has no name.
    let mut text = if pairs.is_empty() { "--- {}\n" } else { "---\n" }.to_owned();
    write_map(Level::top(pairs), &mut text)?;
    Ok(text.into_bytes())
}

fn write_map(level: Level<'_>, text: &mut String) -> anyhow::Result<()> {
    let indent = "  ".repeat(level.depth);
    for entry in level.entries()? {
        let (Entry::Value { name, .. } | Entry::Map { name, .. }) = entry;
        let name = spelled(name);
        if name.len() < IMPLICIT_NAME_SIZE_MAX {
            write!(text, "{indent}{name}:")?;
        } else {
            write!(text, "{indent}? {name}\n{indent}:")?;
        }
        match entry {
            Entry::Value { pair, .. } => match str::from_utf8(&pair.value) {
                Ok(value) => writeln!(text, " {}", spelled(value))?,
                Err(_) => writeln!(text, " !!binary \"{}\"", base64(&pair.value))?,
            },
            Entry::Map { level, .. } => {
                text.push('\n');
                write_map(level, text)?;
            }
        }
    }
    Ok(())
}

/// Returns a scalar that YAML 1.1 and 1.2 both read as this string.
fn spelled(text: &str) -> Cow<'_, str> {
    let is_word = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-./".contains(&byte));
    if is_word && !TYPED_WORDS.iter().any(|word| word.eq_ignore_ascii_case(text)) {
        return text.into();
    }
    let mut spelled = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => spelled.extend(['\\', character]),
            '\n' => spelled.push_str("\\n"),
            '\t' => spelled.push_str("\\t"),
            _ if is_fragile(character) => spelled.push_str(&format!("\\u{:04x}", u32::from(character))),
            _ => spelled.push(character),
        }
    }
    spelled.push('"');
    spelled.into()
}

const STANDARD_TAGS: [&str; 13] = [
    "binary",
    "bool",
    "float",
    "int",
    "map",
    "merge",
    "null",
    "omap",
    "pairs",
    "seq",
    "set",
    "str",
    "timestamp",
];
const TYPED_WORDS: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
/// YAML limits a name without `?` to 1,024 characters.
const IMPLICIT_NAME_SIZE_MAX: usize = 1_000;
/// Bytes that a node counts besides its text.
const NODE_SIZE: usize = 32;
/// Memory of a node besides its text.
const NODE_MEMORY: usize = 192;
/// Memory of an anchor, in our table and in the parser's.
const ANCHOR_MEMORY: usize = 384;
/// Aliases may expand to this many bytes, or to [`ALIASED_SIZE_FACTOR`] times the size of the file if that is more.
const ALIASED_SIZE_MIN: usize = 16 << 20;
const ALIASED_SIZE_FACTOR: usize = 20;
