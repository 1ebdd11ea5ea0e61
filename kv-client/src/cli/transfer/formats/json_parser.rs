//! Parser for large JSON files (RFC 8259), which reads one member or element at a time. It also accepts comments
//! and trailing commas, as .NET and VS Code do in their settings.
//!
//! The tokens come from jsonc-parser. Its tree would not fit the memory budget, and serde_json changes the spelling of
//! numbers and does not tell the line of a value.

use std::borrow::Cow;

use anyhow::anyhow;
use jsonc_parser::errors::ParseError;
use jsonc_parser::tokens::Token;
use jsonc_parser::{Scanner, ScannerOptions};
use kv_client::api::VALUE_SIZE_MAX;
use serde::de::IgnoredAny;

use super::budget::TooLarge;
use super::tree::{DEPTH_MAX, Kind, Member, Node};

pub(super) struct Parser<'a> {
    text: &'a str,
    scanner: Scanner<'a>,
    /// Token that was scanned and not yet taken.
    next: Option<Result<Token<'a>, ParseError>>,
    /// Offset and line of the last token that was scanned.
    offset: usize,
    line: usize,
    depth: usize,
}

impl<'a> Parser<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, scanner: Scanner::new(text, &STRICT), next: None, offset: 0, line: 1, depth: 0 }
    }

    /// Skips white space and comments, and returns the first byte of the next token.
    pub(super) fn peek(&mut self) -> Option<u8> {
        let text = self.text.as_bytes();
        while matches!(self.next, None | Some(Ok(Token::CommentLine(_) | Token::CommentBlock(_)))) {
            self.next = self.scanner.scan().transpose();
            let start = self.scanner.token_start();
            self.line += text[self.offset..start].iter().filter(|byte| **byte == b'\n').count();
            self.offset = start;
            self.next.as_ref()?;
        }
        text.get(self.offset).copied()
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
            _ => self.scalar()?,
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
            parser.peek();
            let Some(Ok(Token::String(name))) =
                parser.next.take_if(|next| matches!(next, Ok(Token::String(_))))
            else {
                return Err(parser.expected("a name in double quotes"));
            };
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

    /// Reads the token that [`Self::peek`] has scanned as a value.
    fn scalar(&mut self) -> anyhow::Result<Kind<'a>> {
        let kind = match &mut self.next {
            Some(Ok(Token::String(text))) => Kind::Text(std::mem::take(text)),
            Some(Ok(Token::Number(number))) => Kind::Literal(Cow::Borrowed(number)),
            Some(Ok(Token::Boolean(is_true))) => {
                Kind::Literal(if *is_true { "true" } else { "false" }.into())
            }
            Some(Ok(Token::Null)) => Kind::Null,
            _ => return Err(self.expected("a value")),
        };
        self.next = None;
        Ok(kind)
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        if is_next {
            self.next = None;
        }
        is_next
    }

    /// Returns the error for the next token. It does not show the token, which may be a secret.
    fn expected(&mut self, what: &str) -> anyhow::Error {
        let first = self.peek();
        let line = self.line;
        match (first, &self.next) {
            (None, _) => anyhow!("line {line}: expected {what}, but the file ends; is it complete?"),
            (Some(b'#'), _) => anyhow!("line {line}: a comment in JSON begins with `//`, not with `#`"),
            (Some(b'"'), Some(Err(_))) => anyhow!(
                "line {line}: invalid JSON: a string is not closed, or has an invalid escape or a control character"
            ),
            (Some(b'/'), Some(Err(error))) => anyhow!("line {line}: invalid JSON: {}", error.kind()),
            _ => anyhow!("line {line}: expected {what} in JSON"),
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
/// Turns off the extensions of JSON5.
const STRICT: ScannerOptions = ScannerOptions {
    allow_single_quoted_strings: false,
    allow_hexadecimal_numbers: false,
    allow_unary_plus_numbers: false,
    allow_bare_decimal_point_numbers: false,
    allow_non_finite_numbers: false,
    allow_extended_string_escapes: false,
};
