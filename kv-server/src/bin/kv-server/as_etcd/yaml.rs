//! etcd's YAML file. Its keys are the names of flags, except in a few sections.
//!
//! Errors continue a sentence that begins with the name of the file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;

use anyhow::{Context as _, anyhow, bail};
use granit_parser::{ErrorKind, Event, Parser, ScalarStyle, StrInput};

use super::table;
use crate::credentials::text_file::{self, Content};

/// Maximum depth of lists and mappings. etcd's file needs 3.
const DEPTH_MAX: usize = 16;
/// Maximum number of keys that all merges (`<<`) of a file may copy.
const MERGED_KEYS_MAX: usize = 10_000;

/// Key with a value.
pub(super) struct Entry {
    /// Key as the user wrote it, after the name of its section.
    pub(super) key: String,
    /// Name of the flag that it stands for, if that exists.
    pub(super) flag: String,
    /// Value, with commas between the items of a list. Empty if it is null.
    pub(super) text: String,
    pub(super) line: usize,
}

/// Value in the file. An alias shares the value of its anchor.
enum Node {
    Text(String),
    List(Vec<Rc<Self>>),
    Mapping(Vec<Pair>),
}

#[derive(Clone)]
struct Pair {
    key: Rc<str>,
    value: Rc<Node>,
    line: usize,
}

/// Reads the keys of a file.
pub(super) fn read(path: &Path) -> anyhow::Result<Vec<Entry>> {
    let text = text_file::read(path, Content::Public)?;
    // As in libyaml, from which etcd's reader descends.
    let options = granit_parser::options! { block_scalar_eof_without_line_feed: true };
    let parser = Parser::new_from_str_with_options(&text, options);
    let mut reader = Reader { parser, anchors: BTreeMap::new(), merged_count: 0 };
    let Some(root) = reader.node(0)? else { return Ok(Vec::new()) };
    let pairs = match &*root {
        Node::Mapping(pairs) => pairs,
        Node::Text(text) if text.is_empty() => return Ok(Vec::new()),
        _ => bail!("must have keys with values, as in `name: node1`"),
    };
    let mut entries = Vec::new();
    for pair in pairs {
        match (&*pair.value, prefix_of_section(&pair.key)) {
            (Node::Mapping(section), Some(prefix)) => {
                for inner in section {
                    let key = format!("{}.{}", pair.key, inner.key);
                    entries.push(entry(key, format!("{prefix}{}", inner.key), inner)?);
                }
            }
            (Node::Text(text), Some(_)) if text.is_empty() => {}
            (_, Some(_)) => bail!("must have keys with values under `{}` in line {}", pair.key, pair.line),
            (_, None) => entries.push(entry(pair.key.to_string(), pair.key.to_string(), pair)?),
        }
    }
    Ok(entries)
}

/// Returns what the flags of a section have before its keys, or `None` if there is no such section.
fn prefix_of_section(key: &str) -> Option<&'static str> {
    match key {
        "client-transport-security" | "discovery-config" => Some(""),
        "peer-transport-security" => Some("peer-"),
        "socket-options" => Some("socket-"),
        _ => None,
    }
}

fn entry(key: String, flag: String, pair: &Pair) -> anyhow::Result<Entry> {
    let flag = match flag.as_str() {
        // etcd has no flag for the common names of clients.
        "allowed-cn" => "client-cert-allowed-cn".to_owned(),
        "allowed-hostname" => "client-cert-allowed-hostname".to_owned(),
        "peer-allowed-cn" => "peer-cert-allowed-cn".to_owned(),
        "peer-allowed-hostname" => "peer-cert-allowed-hostname".to_owned(),
        _ => flag,
    };
    let line = pair.line;
    let item = |node: &Node| match node {
        Node::Text(text) => Some(text.clone()),
        Node::List(_) | Node::Mapping(_) => None,
    };
    let text = match &*pair.value {
        Node::List(items) => {
            items.iter().map(|node| item(node)).collect::<Option<Vec<_>>>().map(|it| it.join(","))
        }
        node => item(node),
    };
    match text {
        Some(text) => Ok(Entry { key, flag, text, line }),
        // Tools keep their own sections in the file, and etcd passes over them.
        None if table::find(&flag).is_none() => Ok(Entry { key, flag, text: String::new(), line }),
        None => bail!("must have a value or a list of values for `{key}` in line {line}"),
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Rc<Node>>,
    /// Number of keys that merges have copied.
    merged_count: usize,
}

impl<'a> Reader<'a> {
    /// Returns the next event, and its line.
    fn event(&mut self) -> anyhow::Result<(Event<'a>, usize)> {
        let (event, span) = self.parser.next().context("is not YAML: it ends early")?.map_err(|error| {
            let line = error.marker().line();
            match error.kind() {
                // The parser's message would show the character, which may be part of a secret.
                ErrorKind::UnexpectedCharacter { .. } => {
                    anyhow!("is not YAML: line {line}: unexpected character")
                }
                kind => anyhow!("is not YAML: line {line}: {kind}"),
            }
        })?;
        Ok((event, span.start.line()))
    }

    /// Reads the next value. Returns `None` at the end of the list, mapping or file around it.
    fn node(&mut self, depth: usize) -> anyhow::Result<Option<Rc<Node>>> {
        let (event, line) = self.event()?;
        if depth > DEPTH_MAX {
            bail!("is nested too deeply in line {line}");
        }
        let (node, anchor) = match event {
            Event::StreamStart { .. } | Event::DocumentStart { .. } => return self.node(depth),
            Event::Alias { anchor_id, .. } => {
                let node = self.anchors.get(&anchor_id).cloned();
                return node.map(Some).with_context(|| format!("has an alias of itself in line {line}"));
            }
            Event::Scalar { value, style, anchor_id, .. } => {
                let is_null = matches!(style, ScalarStyle::Plain { .. })
                    && matches!(&*value, "~" | "null" | "Null" | "NULL");
                (Node::Text(if is_null { String::new() } else { value.into_owned() }), anchor_id)
            }
            Event::SequenceStart { anchor_id, .. } => {
                let mut items = Vec::new();
                while let Some(item) = self.node(depth + 1)? {
                    items.push(item);
                }
                (Node::List(items), anchor_id)
            }
            Event::MappingStart { anchor_id, .. } => (Node::Mapping(self.pairs(depth + 1)?), anchor_id),
            Event::SequenceEnd { .. } | Event::StreamEnd { .. } => return Ok(None),
            _ => bail!("has no value in line {line}"),
        };
        let node = Rc::new(node);
        self.anchors.insert(anchor, Rc::clone(&node));
        Ok(Some(node))
    }

    /// Reads the rest of a mapping. As in etcd, the last value of a key counts.
    fn pairs(&mut self, depth: usize) -> anyhow::Result<Vec<Pair>> {
        let mut pairs = Vec::new();
        loop {
            let (key, line) = match self.event()? {
                (Event::MappingEnd { .. }, _) => break,
                (Event::Scalar { value, .. }, line) => (value, line),
                (_, line) => bail!("has a key that is not a word in line {line}"),
            };
            let value = self.node(depth)?.with_context(|| format!("has no value in line {line}"))?;
            if key == "<<" {
                self.merge(&value, line, &mut pairs)?;
            } else {
                pairs.push(Pair { key: key.into(), value, line });
            }
        }

        let mut keys = BTreeSet::new();
        pairs.reverse();
        pairs.retain(|pair| keys.insert(Rc::clone(&pair.key)));
        pairs.reverse();
        Ok(pairs)
    }

    /// Adds the keys of the mappings after `<<`. As in etcd, they override the keys above them, and the first
    /// mapping of a list wins.
    fn merge(&mut self, value: &Rc<Node>, line: usize, pairs: &mut Vec<Pair>) -> anyhow::Result<()> {
        let mappings =
            if let Node::List(items) = &**value { &items[..] } else { std::slice::from_ref(value) };
        for mapping in mappings.iter().rev() {
            let Node::Mapping(others) = &**mapping else {
                bail!("must have a mapping after `<<` in line {line}");
            };
            self.merged_count += others.len();
            if self.merged_count > MERGED_KEYS_MAX {
                bail!("merges more than {MERGED_KEYS_MAX} keys with `<<` in line {line}");
            }
            pairs.extend_from_slice(others);
        }
        Ok(())
    }
}
