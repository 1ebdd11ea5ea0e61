//! etcd's YAML file. Its keys are the names of flags, except in a few sections.
//!
//! Errors continue a sentence that begins with the name of the file.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use anyhow::{Context as _, anyhow, bail};
use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};

use super::table;
use crate::credentials::text_file::{self, Content};

/// Maximum depth of lists and mappings. etcd's file needs 3.
const DEPTH_MAX: usize = 16;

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

struct Pair {
    key: String,
    value: Rc<Node>,
    line: usize,
}

/// Reads the keys of a file.
pub(super) fn read(path: &Path) -> anyhow::Result<Vec<Entry>> {
    let text = text_file::read(path, Content::Public)?;
    let mut reader = Reader { parser: Parser::new_from_str(&text), anchors: BTreeMap::new() };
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
            (_, None) => entries.push(entry(pair.key.clone(), pair.key.clone(), pair)?),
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
}

impl<'a> Reader<'a> {
    /// Returns the next event, and its line.
    fn event(&mut self) -> anyhow::Result<(Event<'a>, usize)> {
        match self.parser.next() {
            Some(Ok((event, span))) => Ok((event, span.start.line())),
            Some(Err(error)) => Err(anyhow!("is not YAML: line {}: {}", error.marker().line(), error.info())),
            None => Ok((Event::StreamEnd, 0)),
        }
    }

    /// Reads the next value. Returns `None` at the end of the list, mapping or file around it.
    fn node(&mut self, depth: usize) -> anyhow::Result<Option<Rc<Node>>> {
        let (event, line) = self.event()?;
        if depth > DEPTH_MAX {
            bail!("is nested too deeply in line {line}");
        }
        let (node, anchor) = match event {
            Event::Nothing | Event::StreamStart | Event::DocumentStart(_) => return self.node(depth),
            Event::SequenceEnd | Event::MappingEnd | Event::DocumentEnd | Event::StreamEnd => {
                return Ok(None);
            }
            Event::Alias(anchor) => {
                let node = self.anchors.get(&anchor).cloned();
                return node.map(Some).with_context(|| format!("has an alias of itself in line {line}"));
            }
            Event::Scalar(text, style, anchor, _) => {
                let is_null = style == ScalarStyle::Plain && matches!(&*text, "~" | "null" | "Null" | "NULL");
                (Node::Text(if is_null { String::new() } else { text.into_owned() }), anchor)
            }
            Event::SequenceStart(anchor, _) => {
                let mut items = Vec::new();
                while let Some(item) = self.node(depth + 1)? {
                    items.push(item);
                }
                (Node::List(items), anchor)
            }
            Event::MappingStart(anchor, _) => (Node::Mapping(self.pairs(depth + 1)?), anchor),
        };
        let node = Rc::new(node);
        self.anchors.insert(anchor, Rc::clone(&node));
        Ok(Some(node))
    }

    /// Reads the rest of a mapping.
    fn pairs(&mut self, depth: usize) -> anyhow::Result<Vec<Pair>> {
        let mut pairs = Vec::new();
        loop {
            let (key, line) = match self.event()? {
                (Event::MappingEnd, _) => return Ok(pairs),
                // To pass over a merge would drop settings, such as those of TLS.
                (Event::Scalar(key, ..), line) if key == "<<" => {
                    bail!("has a merge (`<<`) in line {line}: write the keys out")
                }
                (Event::Scalar(key, ..), line) => (key.into_owned(), line),
                (_, line) => bail!("has a key that is not a word in line {line}"),
            };
            let value = self.node(depth)?.with_context(|| format!("has no value in line {line}"))?;
            pairs.push(Pair { key, value, line });
        }
    }
}
