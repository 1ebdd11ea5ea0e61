//! CBOR decoder for slices. A claimed length is checked against the remaining input before it is used.
//!
//! A generic function here is compiled again for each of several hundred types, so it leaves all that it can to
//! functions that are not generic.

use std::borrow::Cow;

use serde::de::value::SeqDeserializer;
use serde::de::{self, DeserializeSeed, Visitor};

use super::{
    ARRAY, BREAK, BYTES, CodecError, FALSE, INDEFINITE, MAP, NEGATIVE, NULL, TAG, TAG_BIG_NEGATIVE,
    TAG_BIG_POSITIVE, TEXT, TRUE, UNDEFINED, UNSIGNED, float,
};

/// Decoder of the items at the front of a slice.
pub(super) struct Reader<'de> {
    pub(super) remaining: &'de [u8],
    /// Number of further levels of nesting allowed.
    pub(super) depth: usize,
}

/// Head of an item. Lengths and counts are `None` if a break ends the item.
#[derive(Clone, Copy, Debug)]
pub(super) enum Head {
    Unsigned(u64),
    Negative(u64),
    Bytes(Option<u64>),
    Text(Option<u64>),
    Array(Option<u64>),
    Map(Option<u64>),
    Tag(u64),
    Simple(u8),
    Float(f64),
    Break,
}

impl Head {
    fn unexpected<T>(self, expected: &str) -> Result<T, CodecError> {
        Err(self.mismatch(expected))
    }

    /// Not generic, so that it is compiled once.
    fn mismatch(self, expected: &str) -> CodecError {
        CodecError::new(format_args!("expected {expected}, found {self:?}"))
    }
}

/// Returns the size of the head if `body` is exactly one byte string of known length.
pub(super) fn byte_string_head(body: &[u8]) -> Option<usize> {
    let mut reader = Reader { remaining: body, depth: 0 };
    match reader.head() {
        Ok(Head::Bytes(Some(length))) if length == reader.remaining.len() as u64 => {
            Some(body.len() - reader.remaining.len())
        }
        _ => None,
    }
}

impl<'de> Reader<'de> {
    pub(super) fn take(&mut self, count: u64) -> Result<&'de [u8], CodecError> {
        let taken = usize::try_from(count).ok().and_then(|count| self.remaining.split_at_checked(count));
        let (front, remaining) = taken.ok_or_else(truncated)?;
        self.remaining = remaining;
        Ok(front)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], CodecError> {
        let (front, remaining) = self.remaining.split_first_chunk().ok_or_else(truncated)?;
        self.remaining = remaining;
        Ok(*front)
    }

    pub(super) fn head(&mut self) -> Result<Head, CodecError> {
        let [first] = self.array()?;
        let (major, info) = (first >> 5, first & 0x1f);
        let value = match info {
            0..=23 => Some(u64::from(info)),
            24 => Some(u64::from(self.array::<1>()?[0])),
            25 => Some(u64::from(u16::from_be_bytes(self.array()?))),
            26 => Some(u64::from(u32::from_be_bytes(self.array()?))),
            27 => Some(u64::from_be_bytes(self.array()?)),
            INDEFINITE => None,
            _ => return Err(CodecError::new(format_args!("byte {first:#04x} begins no item"))),
        };
        Ok(match (major, value) {
            (UNSIGNED, Some(value)) => Head::Unsigned(value),
            (NEGATIVE, Some(value)) => Head::Negative(value),
            (BYTES, length) => Head::Bytes(length),
            (TEXT, length) => Head::Text(length),
            (ARRAY, count) => Head::Array(count),
            (MAP, count) => Head::Map(count),
            (TAG, Some(tag)) => Head::Tag(tag),
            (UNSIGNED | NEGATIVE | TAG, None) => {
                return Err(CodecError::new(format_args!("byte {first:#04x} begins no item")));
            }
            (_, None) => Head::Break,
            (_, Some(value)) => match info {
                25 => Head::Float(float::from_half(value as u16)),
                26 => Head::Float(f64::from(f32::from_bits(value as u32))),
                27 => Head::Float(f64::from_bits(value)),
                24 if value < 32 => {
                    return Err(CodecError::new(format_args!("simple value {value} in two bytes")));
                }
                _ => Head::Simple(value as u8),
            },
        })
    }

    /// Reads the head of the next item and ignores all tags.
    fn untagged(&mut self) -> Result<Head, CodecError> {
        loop {
            match self.head()? {
                Head::Tag(_) => {}
                head => return Ok(head),
            }
        }
    }

    /// Reads the head of the next item, and returns it with the input from there on. All tags are ignored
    /// except those of big integers.
    fn tagged(&mut self) -> Result<(Head, &'de [u8]), CodecError> {
        loop {
            let start = self.remaining;
            match self.head()? {
                Head::Tag(tag) if tag != TAG_BIG_POSITIVE && tag != TAG_BIG_NEGATIVE => {}
                head => return Ok((head, start)),
            }
        }
    }

    /// Reads an integer with its sign. The magnitude is inverted (`!magnitude`) if it is negative.
    fn integer(&mut self) -> Result<(bool, u128), CodecError> {
        match self.tagged()?.0 {
            Head::Unsigned(value) => Ok((false, value.into())),
            Head::Negative(value) => Ok((true, value.into())),
            Head::Tag(tag) => Ok((tag == TAG_BIG_NEGATIVE, self.magnitude()?)),
            head => head.unexpected("an integer"),
        }
    }

    /// Reads the byte string of a big integer, with any number of leading zeros (RFC 8949, section 3.4.3).
    fn magnitude(&mut self) -> Result<u128, CodecError> {
        let bytes = match self.head()? {
            Head::Bytes(Some(length)) => Cow::Borrowed(self.take(length)?),
            Head::Bytes(None) => Cow::Owned(self.pieces(false)?),
            head => return head.unexpected("the bytes of an integer"),
        };
        let magnitude = bytes.iter().try_fold(0_u128, |magnitude, byte| {
            (magnitude <= u128::MAX >> 8).then_some(magnitude << 8 | u128::from(*byte))
        });
        magnitude.ok_or_else(|| CodecError::new("integer of more than 128 bits"))
    }

    fn visit_integer<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, CodecError> {
        match self.integer()? {
            (false, value) => match u64::try_from(value) {
                Ok(value) => visitor.visit_u64(value),
                Err(_) => visitor.visit_u128(value),
            },
            (true, value) => match (i64::try_from(value), i128::try_from(value)) {
                (Ok(value), _) => visitor.visit_i64(!value),
                (_, Ok(value)) => visitor.visit_i128(!value),
                _ => Err(CodecError::new("integer below -2^127")),
            },
        }
    }

    /// Reads and joins the pieces of a string of indefinite length.
    fn pieces(&mut self, text: bool) -> Result<Vec<u8>, CodecError> {
        let mut joined = Vec::new();
        loop {
            match self.head()? {
                Head::Break => return Ok(joined),
                Head::Text(Some(length)) if text => {
                    joined.extend_from_slice(utf8(self.take(length)?)?.as_bytes())
                }
                Head::Bytes(Some(length)) if !text => joined.extend_from_slice(self.take(length)?),
                head => return head.unexpected("a piece of the string"),
            }
        }
    }

    fn visit_text<V: Visitor<'de>>(
        &mut self,
        length: Option<u64>,
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        match length {
            Some(length) => visitor.visit_borrowed_str(utf8(self.take(length)?)?),
            None => visitor.visit_str(utf8(&self.pieces(true)?)?),
        }
    }

    fn visit_bytes<V: Visitor<'de>>(
        &mut self,
        length: Option<u64>,
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        match length {
            Some(length) => visitor.visit_byte_buf(self.take(length)?.to_vec()),
            None => visitor.visit_byte_buf(self.pieces(false)?),
        }
    }

    /// Reads the name of a field or a variant. If it comes in pieces, `joined` holds it.
    fn name<'a>(&mut self, joined: &'a mut Vec<u8>) -> Result<Name<'a, 'de>, CodecError> {
        match self.untagged()? {
            Head::Text(Some(length)) => Ok(Name::Text(utf8(self.take(length)?)?)),
            Head::Text(None) => {
                *joined = self.pieces(true)?;
                Ok(Name::Joined(utf8(joined)?))
            }
            Head::Bytes(Some(length)) => Ok(Name::Bytes(self.take(length)?)),
            head => head.unexpected("a name"),
        }
    }

    /// Goes one level deeper, into an array or a map whose head was read.
    #[inline]
    fn enter(&mut self, count: Option<u64>) -> Result<Elements<'_, 'de>, CodecError> {
        self.depth = self.depth.checked_sub(1).ok_or_else(|| CodecError::new("nested too deeply"))?;
        Ok(Elements { reader: self, left: count, ended: false })
    }

    fn enter_map(&mut self) -> Result<Elements<'_, 'de>, CodecError> {
        match self.untagged()? {
            Head::Map(count) => self.enter(count),
            head => head.unexpected("a map"),
        }
    }

    fn visit_array<V: Visitor<'de>>(
        &mut self,
        count: Option<u64>,
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        let mut elements = self.enter(count)?;
        let value = visitor.visit_seq(&mut elements);
        elements.leave(value.is_ok())?;
        value
    }

    /// Reads the head of a sequence, which is an array or a byte string.
    fn sequence(&mut self) -> Result<Sequence<'de>, CodecError> {
        match self.untagged()? {
            Head::Array(count) => Ok(Sequence::Array(count)),
            Head::Bytes(Some(length)) => Ok(Sequence::Bytes(Cow::Borrowed(self.take(length)?))),
            Head::Bytes(None) => Ok(Sequence::Bytes(Cow::Owned(self.pieces(false)?))),
            head => head.unexpected("an array"),
        }
    }

    /// Reads up to the name of a variant. Returns the map around it, or `None` if it has no content.
    fn enter_variant(&mut self) -> Result<Option<Elements<'_, 'de>>, CodecError> {
        let (head, start) = self.tagged()?;
        match head {
            Head::Map(count @ (Some(1) | None)) => {
                let mut entry = self.enter(count)?;
                if !entry.more()? {
                    entry.leave(false)?;
                    return Err(CodecError::new("empty map in place of a variant"));
                }
                Ok(Some(entry))
            }
            Head::Text(_) => {
                self.remaining = start;
                Ok(None)
            }
            head => head.unexpected("a variant"),
        }
    }

    /// Skips one item.
    fn skip(&mut self) -> Result<(), CodecError> {
        match self.untagged()? {
            Head::Bytes(Some(length)) | Head::Text(Some(length)) => self.take(length).map(drop),
            Head::Bytes(None) => self.pieces(false).map(drop),
            Head::Text(None) => self.pieces(true).map(drop),
            Head::Array(count) => self.skip_elements(count, 1),
            Head::Map(count) => self.skip_elements(count, 2),
            head @ Head::Break => head.unexpected("an item"),
            _ => Ok(()),
        }
    }

    fn skip_elements(&mut self, count: Option<u64>, items_each: usize) -> Result<(), CodecError> {
        let mut elements = self.enter(count)?;
        let skipped = elements.skip(items_each);
        elements.leave(skipped.is_ok())?;
        skipped
    }
}

/// Name of a field or a variant.
enum Name<'a, 'de> {
    Text(&'de str),
    Joined(&'a str),
    Bytes(&'de [u8]),
}

/// Encoding of a sequence.
enum Sequence<'de> {
    /// An array with this number of elements, which follow.
    Array(Option<u64>),
    Bytes(Cow<'de, [u8]>),
}

macro_rules! integers {
    ($($name:ident)*) => {
        $(fn $name<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
            self.visit_integer(visitor)
        })*
    };
}

impl<'de> de::Deserializer<'de> for &mut Reader<'de> {
    type Error = CodecError;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        let (head, start) = self.tagged()?;
        match head {
            Head::Unsigned(value) => visitor.visit_u64(value),
            Head::Negative(_) | Head::Tag(_) => {
                self.remaining = start;
                self.visit_integer(visitor)
            }
            Head::Bytes(length) => self.visit_bytes(length, visitor),
            Head::Text(length) => self.visit_text(length, visitor),
            Head::Array(count) => self.visit_array(count, visitor),
            Head::Map(_) => {
                self.remaining = start;
                self.deserialize_map(visitor)
            }
            Head::Float(value) => visitor.visit_f64(value),
            Head::Simple(FALSE) => visitor.visit_bool(false),
            Head::Simple(TRUE) => visitor.visit_bool(true),
            Head::Simple(NULL | UNDEFINED) => visitor.visit_none(),
            head => head.unexpected("a value"),
        }
    }

    integers!(
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    );

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        match self.untagged()? {
            Head::Simple(FALSE) => visitor.visit_bool(false),
            Head::Simple(TRUE) => visitor.visit_bool(true),
            head => head.unexpected("a bool"),
        }
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        self.deserialize_f64(visitor)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        match self.untagged()? {
            Head::Float(value) => visitor.visit_f64(value),
            // Languages with a single number type write 2.0 as 2.
            Head::Unsigned(value) => visitor.visit_f64(value as f64),
            Head::Negative(value) => visitor.visit_f64(-1.0 - value as f64),
            head => head.unexpected("a float"),
        }
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        match self.untagged()? {
            Head::Text(length) => self.visit_text(length, visitor),
            head => head.unexpected("a text"),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        match self.untagged()? {
            Head::Bytes(Some(length)) => visitor.visit_borrowed_bytes(self.take(length)?),
            Head::Bytes(None) => self.visit_bytes(None, visitor),
            Head::Array(count) => self.visit_array(count, visitor),
            head => head.unexpected("a byte string"),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        match self.untagged()? {
            Head::Bytes(length) => self.visit_bytes(length, visitor),
            Head::Array(count) => self.visit_array(count, visitor),
            head => head.unexpected("a byte string"),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        match self.tagged()? {
            (Head::Simple(NULL | UNDEFINED), _) => visitor.visit_none(),
            (_, start) => {
                self.remaining = start;
                visitor.visit_some(self)
            }
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        match self.untagged()? {
            Head::Simple(NULL | UNDEFINED) => visitor.visit_unit(),
            head => head.unexpected("null"),
        }
    }

    structs_without_names!();

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        match self.sequence()? {
            Sequence::Array(count) => self.visit_array(count, visitor),
            Sequence::Bytes(bytes) => visitor.visit_seq(SeqDeserializer::new(bytes.iter().copied())),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, CodecError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        let mut entries = self.enter_map()?;
        let value = visitor.visit_map(&mut entries);
        entries.leave(value.is_ok())?;
        value
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        self.deserialize_map(visitor)
    }

    /// Reads a variant: its name if it has no content, otherwise a map of one entry from its name to its
    /// content.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        let Some(entry) = self.enter_variant()? else {
            return visitor.visit_enum(Variant { reader: self, content: false });
        };
        let value = visitor.visit_enum(Variant { reader: entry.reader, content: true });
        entry.leave(value.is_ok())?;
        value
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        match self.name(&mut Vec::new())? {
            Name::Text(name) => visitor.visit_borrowed_str(name),
            Name::Joined(name) => visitor.visit_str(name),
            Name::Bytes(name) => visitor.visit_borrowed_bytes(name),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        self.skip()?;
        visitor.visit_unit()
    }
}

/// Remaining elements of an array or a map.
struct Elements<'a, 'de> {
    reader: &'a mut Reader<'de>,
    /// Number of elements left; `None` if a break ends them.
    left: Option<u64>,
    /// Set after the break was read.
    ended: bool,
}

impl Elements<'_, '_> {
    /// Returns whether another element follows. It must then be read.
    fn more(&mut self) -> Result<bool, CodecError> {
        match &mut self.left {
            Some(0) => return Ok(false),
            Some(left) => *left -= 1,
            None if self.ended => return Ok(false),
            None if self.reader.remaining.first() == Some(&BREAK) => {
                self.reader.array::<1>()?;
                self.ended = true;
                return Ok(false);
            }
            None => {}
        }
        Ok(true)
    }

    /// Goes one level up again. If the reading has succeeded, it must have taken all elements.
    fn leave(mut self, has_succeeded: bool) -> Result<(), CodecError> {
        self.reader.depth += 1;
        if has_succeeded && self.more()? {
            return Err(CodecError::new("more elements than expected"));
        }
        Ok(())
    }

    /// Skips the remaining elements. Those of a map have two items.
    fn skip(&mut self, items_each: usize) -> Result<(), CodecError> {
        while self.more()? {
            for _ in 0..items_each {
                self.reader.skip()?;
            }
        }
        Ok(())
    }

    /// Returns the number of elements, limited by the remaining input: each element takes at least one byte,
    /// so a false count cannot cause a large allocation.
    fn hint(&self) -> Option<usize> {
        let left = self.left.and_then(|left| usize::try_from(left).ok())?;
        Some(left.min(self.reader.remaining.len()))
    }
}

impl<'de> de::SeqAccess<'de> for &mut Elements<'_, 'de> {
    type Error = CodecError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, CodecError> {
        if !self.more()? {
            return Ok(None);
        }
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        self.hint()
    }
}

impl<'de> de::MapAccess<'de> for &mut Elements<'_, 'de> {
    type Error = CodecError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, CodecError> {
        if !self.more()? {
            return Ok(None);
        }
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, CodecError> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        self.hint()
    }
}

/// Variant of an enum.
struct Variant<'a, 'de> {
    reader: &'a mut Reader<'de>,
    content: bool,
}

impl Variant<'_, '_> {
    fn expect_content(&self) -> Result<(), CodecError> {
        if self.content { Ok(()) } else { Err(CodecError::new("variant without its content")) }
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = CodecError;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), CodecError> {
        Ok((seed.deserialize(&mut *self.reader)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = CodecError;

    fn unit_variant(self) -> Result<(), CodecError> {
        if self.content {
            return <() as de::Deserialize>::deserialize(self.reader);
        }
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, CodecError> {
        self.expect_content()?;
        seed.deserialize(self.reader)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, CodecError> {
        self.expect_content()?;
        de::Deserializer::deserialize_seq(self.reader, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        self.expect_content()?;
        de::Deserializer::deserialize_map(self.reader, visitor)
    }
}

fn truncated() -> CodecError {
    CodecError::new("truncated")
}

fn utf8(bytes: &[u8]) -> Result<&str, CodecError> {
    std::str::from_utf8(bytes).map_err(CodecError::new)
}
