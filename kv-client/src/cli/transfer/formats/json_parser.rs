//! Parser for large JSON files (RFC 8259), which reads one member or element at a time. It also accepts comments
//! and trailing commas, as .NET and VS Code do in their settings.
//!
//! serde_json decodes the strings. It cannot read the whole file, because it changes the spelling of numbers, rounds
//! long ones, and does not tell the line of a value.

use std::borrow::Cow;

use anyhow::anyhow;
use kv_client::api::VALUE_SIZE_MAX;
use serde::de::IgnoredAny;

use super::budget::TooLarge;
use super::content::quoted;
use super::tree::{DEPTH_MAX, Kind, Member, Node};

pub(super) struct Parser<'a> {
    rest: &'a str,
    line: usize,
    depth: usize,
}

impl<'a> Parser<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { rest: text, line: 1, depth: 0 }
    }

    /// Skips white space and comments, and returns the next byte.
    pub(super) fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.rest.as_bytes().first()? {
                b'\n' => self.line += 1,
                b' ' | b'\t' | b'\r' => {}
                b'/' if self.skip_comment() => continue,
                byte => return Some(byte),
            }
            self.rest = &self.rest[1..];
        }
    }

    /// Skips a comment, and returns whether a complete one was next.
    fn skip_comment(&mut self) -> bool {
        if self.rest.starts_with("//") {
            self.rest = self.rest.trim_start_matches(|character| character != '\n');
            return true;
        }
        let Some((comment, rest)) = self.rest.strip_prefix("/*").and_then(|rest| rest.split_once("*/"))
        else {
            return false;
        };
        self.line += comment.matches('\n').count();
        self.rest = rest;
        true
    }

    /// Returns the number of the current line, from 1.
    pub(super) fn line(&self) -> usize {
        self.line
    }

    /// Fails unless only white space is left.
    pub(super) fn end(&mut self) -> anyhow::Result<()> {
        if self.peek().is_none() { Ok(()) } else { Err(self.expected("the end of the file")) }
    }

    /// Reads the next value.
    pub(super) fn node(&mut self) -> anyhow::Result<Node<'a>> {
        self.counted_node(&mut 0)
    }

    /// As [`Self::node`], for a part of a value of which `count` nodes were read.
    fn counted_node(&mut self, count: &mut usize) -> anyhow::Result<Node<'a>> {
        let first = self.peek();
        let line = self.line;
        *count += 1;
        if *count > NODE_COUNT_MAX {
            return Err(TooLarge::Value { line }.into());
        }

        let kind = match first {
            Some(b'"') => Kind::Text(self.string()?),
            Some(b'{') => {
                let mut members = Vec::new();
                self.members(|parser, name| {
                    members.push(Member { name, node: parser.counted_node(count)? });
                    Ok(())
                })?;
                Kind::Map(members.into())
            }
            Some(b'[') => {
                let mut nodes = Vec::new();
                self.elements(|parser| {
                    nodes.push(parser.counted_node(count)?);
                    Ok(())
                })?;
                Kind::List(nodes.into())
            }
            _ => self.literal()?,
        };
        Ok(Node { line, kind })
    }

    /// Checks the next value without keeping it in memory.
    pub(super) fn skip(&mut self) -> anyhow::Result<()> {
        match self.peek() {
            Some(b'{') => self.members(|parser, _| parser.skip()),
            Some(b'[') => self.elements(Self::skip),
            _ => self.node().map(drop),
        }
    }

    /// Reads an object. `each` receives the name of each member, and must read its value.
    pub(super) fn members(
        &mut self,
        mut each: impl FnMut(&mut Self, Cow<'a, str>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if !self.take(b'{') {
            return Err(self.expected("an object {..}"));
        }
        self.items(b'}', &mut |parser| {
            if parser.peek() != Some(b'"') {
                return Err(parser.expected("a name in double quotes"));
            }
            let name = parser.string()?;
            if !parser.take(b':') {
                return Err(parser.expected("`:`"));
            }
            each(parser, name)
        })
    }

    /// Reads an array. `each` must read one element.
    pub(super) fn elements(
        &mut self,
        mut each: impl FnMut(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if !self.take(b'[') {
            return Err(self.expected("an array [..]"));
        }
        self.items(b']', &mut each)
    }

    /// Reads items with commas between them, and the bracket that closes them.
    fn items(
        &mut self,
        close: u8,
        each: &mut dyn FnMut(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if self.depth == DEPTH_MAX {
            return Err(anyhow!("line {}: more than {DEPTH_MAX} levels are nested", self.line));
        }
        self.depth += 1;
        while !self.take(close) {
            each(self)?;
            if !self.take(b',') && self.peek() != Some(close) {
                return Err(self.expected(&format!("`,` or `{}`", char::from(close))));
            }
        }
        self.depth -= 1;
        Ok(())
    }

    /// Reads a string, whose quote is the next byte.
    fn string(&mut self) -> anyhow::Result<Cow<'a, str>> {
        let bytes = self.rest.as_bytes();
        let mut end = 1;
        let mut is_plain = true;
        loop {
            match bytes.get(end) {
                Some(b'"') => break,
                None | Some(b'\n') => return Err(anyhow!("line {}: a quote is not closed", self.line)),
                Some(b'\\') => {
                    is_plain = false;
                    end += 1;
                }
                Some(byte) => is_plain &= *byte >= b' ',
            }
            end += 1;
        }
        let (string, rest) = self.rest.split_at(end + 1);
        self.rest = rest;
        if is_plain {
            return Ok(Cow::Borrowed(&string[1..end]));
        }
        serde_json::from_str(string).map(Cow::Owned).map_err(|_| {
            anyhow!("line {}: {} has an invalid escape or a control character", self.line, quoted(string))
        })
    }

    fn literal(&mut self) -> anyhow::Result<Kind<'a>> {
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
        let (word, rest) = self.rest.split_at(self.rest.bytes().take_while(is_part).count());
        let kind = match word {
            "null" => Kind::Null,
            word if is_literal(word) => Kind::Literal(word.into()),
            _ => return Err(self.expected("a value")),
        };
        self.rest = rest;
        Ok(kind)
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        if is_next {
            self.rest = &self.rest[1..];
        }
        is_next
    }

    fn expected(&self, what: &str) -> anyhow::Error {
        let line = self.line;
        if self.rest.starts_with("/*") {
            return anyhow!("line {line}: a comment is not closed with `*/`");
        }
        if self.rest.starts_with('#') {
            return anyhow!("line {line}: a comment in JSON begins with `//`, not with `#`");
        }
        match self.rest.lines().next() {
            None => anyhow!("line {line}: expected {what}, but the file ends; is it complete?"),
            Some(found) => {
                let found: String = found.chars().take(FOUND_CHARACTERS_MAX).collect();
                anyhow!("line {line}: expected {what} in JSON, not {}", quoted(found))
            }
        }
    }
}

/// Returns whether a word is a number or a boolean in JSON.
pub(super) fn is_literal(word: &str) -> bool {
    let may_be_number = word.starts_with(|first: char| first == '-' || first.is_ascii_digit());
    matches!(word, "true" | "false") || (may_be_number && serde_json::from_str::<IgnoredAny>(word).is_ok())
}

/// Each item takes two bytes in the text of a value, at least. The addition is for the fields of a record around it.
const NODE_COUNT_MAX: usize = VALUE_SIZE_MAX / 2 + 100;
const FOUND_CHARACTERS_MAX: usize = 20;
