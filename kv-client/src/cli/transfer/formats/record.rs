//! JSON object that describes one key, as in JSON lines and in the files of Consul and etcd.

use std::rc::Rc;

use anyhow::{Context as _, bail};
use bytes::Bytes;

use super::content::quoted;
use super::json_parser::Parser;
use super::tree::{Kind, Member, Node};
use crate::cli::io::output::from_base64;

pub(super) struct Record<'a> {
    pub(super) line: usize,
    members: Rc<[Member<'a>]>,
}

impl<'a> Record<'a> {
    /// Reads an object. It may have only the `known` fields: any other one may be meant to have an effect.
    pub(super) fn read(parser: &mut Parser<'a>, known: &[&str]) -> anyhow::Result<Self> {
        let Node { line, kind } = parser.node()?;
        let Kind::Map(members) = kind else {
            bail!("line {line}: expected an object with `key` and `value`");
        };
        for (index, Member { name, node }) in members.iter().enumerate() {
            if !known.contains(&name.as_ref()) {
                let name = quoted(name.as_bytes());
                bail!("line {}: unknown field {name}; `import` sets only `key` and `value`", node.line);
            }
            if members[..index].iter().any(|earlier| earlier.name == *name) {
                bail!("line {}: the field `{name}` is given twice", node.line);
            }
        }
        Ok(Self { line, members })
    }

    /// Returns whether the object has a field, which may be null.
    pub(super) fn has(&self, name: &str) -> bool {
        self.members.iter().any(|member| member.name == name)
    }

    /// Returns a field, unless it is missing or null.
    pub(super) fn field(&self, name: &str) -> Option<&Node<'a>> {
        let member = self.members.iter().find(|member| member.name == name)?;
        Some(&member.node).filter(|node| !matches!(node.kind, Kind::Null))
    }

    /// Returns a field that is a string, a number or a boolean.
    pub(super) fn text(&self, name: &str) -> anyhow::Result<Option<&str>> {
        match self.field(name) {
            None => Ok(None),
            Some(Node { kind: Kind::Text(text) | Kind::Literal(text), .. }) => Ok(Some(text)),
            Some(node) => bail!("line {}: `{name}` must be a string", node.line),
        }
    }

    /// Returns the bytes of a field in base 64.
    pub(super) fn base64(&self, name: &str) -> anyhow::Result<Option<Bytes>> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let bytes = from_base64(text).ok();
        let bytes = bytes.with_context(|| format!("line {}: `{name}` is not base 64", self.line))?;
        Ok(Some(bytes.into()))
    }

    /// Returns the error for a field that is required.
    pub(super) fn missing(&self, name: &str) -> String {
        format!("line {}: `{name}` is missing or null", self.line)
    }
}
