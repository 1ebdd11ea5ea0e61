//! Messages of calls: bodies in CBOR with their schemas, errors, metadata and compression.
//!
//! This crate is pure data: it knows no calls and no peers. Its tests compare every format with
//! `PROTOCOL.md`.

/// Generates the methods of a deserializer for structs without named fields, which are encoded as what they
/// contain.
macro_rules! structs_without_names {
    () => {
        fn deserialize_unit_struct<V: Visitor<'de>>(
            self,
            _: &'static str,
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            self.deserialize_unit(visitor)
        }

        fn deserialize_newtype_struct<V: Visitor<'de>>(
            self,
            _: &'static str,
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            visitor.visit_newtype_struct(self)
        }

        fn deserialize_tuple_struct<V: Visitor<'de>>(
            self,
            _: &'static str,
            length: usize,
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            self.deserialize_tuple(length, visitor)
        }
    };
}

#[doc(hidden)]
pub mod call_tag;
pub mod codec;
pub mod envelope;
pub mod error;
mod error_body;
#[cfg(test)]
#[path = "../tests/it/hex.rs"]
mod hex;
pub mod meta;
pub mod path;
pub mod schema;
