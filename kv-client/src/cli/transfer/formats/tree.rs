//! Document of JSON or YAML, and its conversion to keys.

use std::borrow::Cow;
use std::rc::Rc;

use anyhow::{bail, ensure};
use bytes::Bytes;
use kv_client::api::KEY_SIZE_MAX;

use super::content::{Content, Pair, quoted};

/// Part of a document. Clones share their children, as YAML aliases do.
#[derive(Clone, Debug)]
pub(super) struct Node<'a> {
    pub(super) line: usize,
    pub(super) kind: Kind<'a>,
}

#[derive(Clone, Debug)]
pub(super) enum Kind<'a> {
    Null,
    Text(Cow<'a, str>),
    /// Number or boolean, exactly as it is spelled: `1.10` is a version as often as a number.
    Literal(Cow<'a, str>),
    Binary(Bytes),
    List(Rc<[Node<'a>]>),
    Map(Rc<[Member<'a>]>),
}

#[derive(Clone, Debug)]
pub(super) struct Member<'a> {
    pub(super) name: Cow<'a, str>,
    pub(super) node: Node<'a>,
}

impl Node<'_> {
    /// Returns the node as one value. Null is empty, and lists and maps are JSON text.
    pub(super) fn value(&self) -> anyhow::Result<Bytes> {
        match &self.kind {
            Kind::Null => Ok(Bytes::new()),
            Kind::Text(text) | Kind::Literal(text) => Ok(Bytes::copy_from_slice(text.as_bytes())),
            Kind::Binary(bytes) => Ok(bytes.clone()),
            Kind::List(_) | Kind::Map(_) => {
                let mut json = Vec::new();
                self.write_json(&mut json)?;
                Ok(json.into())
            }
        }
    }

    fn write_json(&self, json: &mut Vec<u8>) -> anyhow::Result<()> {
        match &self.kind {
            Kind::Null => json.extend_from_slice(b"null"),
            Kind::Text(text) => serde_json::to_writer(json, text.as_ref())?,
            Kind::Literal(text) => json.extend_from_slice(text.as_bytes()),
            Kind::Binary(_) => bail!("line {}: a list cannot hold binary data", self.line),
            Kind::List(nodes) => {
                json.push(b'[');
                for (index, node) in nodes.iter().enumerate() {
                    if index > 0 {
                        json.push(b',');
                    }
                    node.write_json(json)?;
                }
                json.push(b']');
            }
            Kind::Map(members) => {
                json.push(b'{');
                for (index, Member { name, node }) in members.iter().enumerate() {
                    if index > 0 {
                        json.push(b',');
                    }
                    serde_json::to_writer(&mut *json, name.as_ref())?;
                    json.push(b':');
                    node.write_json(json)?;
                }
                json.push(b'}');
            }
        }
        Ok(())
    }
}

/// Adds the keys of a member. `path` has the names of the maps around it, each followed by `/`.
pub(super) fn flatten(path: &str, member: &Member<'_>, content: &mut Content) -> anyhow::Result<()> {
    let Member { name, node } = member;
    let mut key = key(path, name, node.line)?;
    match &node.kind {
        Kind::Map(members) if !members.is_empty() => {
            key.push('/');
            members.iter().try_for_each(|member| flatten(&key, member, content))
        }
        Kind::List(items) if content.splits_lists && !items.is_empty() => {
            key.push('/');
            content.add_list(key.as_bytes())?;
            for (index, item) in items.iter().enumerate() {
                flatten(&key, &Member { name: index.to_string().into(), node: item.clone() }, content)?;
            }
            Ok(())
        }
        _ => content.add(Pair::new(node.line, key, node.value()?)),
    }
}

/// Returns the key of the member `name`, which is in this line.
pub(super) fn key(path: &str, name: &str, line: usize) -> anyhow::Result<String> {
    let key = [path, name].concat();
    ensure!(
        key.len() <= KEY_SIZE_MAX,
        "line {line}: the key {} is larger than the limit of {KEY_SIZE_MAX} bytes",
        quoted(&key)
    );
    Ok(key)
}

/// Maximum depth of lists and maps. The functions on nodes are recursive.
pub(super) const DEPTH_MAX: usize = 100;
