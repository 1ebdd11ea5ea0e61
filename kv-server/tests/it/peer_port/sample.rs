//! A small value of any type of the protocol.

use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, VariantAccess, Visitor,
};

/// Returns a value with 1 for each number, `k` for each text, no items, and the first variant of each enum.
pub(crate) fn sample<T: DeserializeOwned>() -> T {
    T::deserialize(Sample).unwrap_or_else(|error| panic!("{}: {error}", std::any::type_name::<T>()))
}

#[derive(Clone)]
struct Sample;

impl IntoDeserializer<'_> for Sample {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! visit {
    ($($method:ident($($name:tt: $type:ty),*) => $visit:ident($($value:expr)?),)*) => {
        $(fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, Error> {
            visitor.$visit($($value)?)
        })*
    };
}

fn items(count: usize) -> SeqDeserializer<impl Iterator<Item = Sample>, Error> {
    SeqDeserializer::new(std::iter::repeat_n(Sample, count))
}

type Names = &'static [&'static str];

fn entries<'de>(names: Names) -> MapDeserializer<'de, impl Iterator<Item = (&'static str, Sample)>, Error> {
    MapDeserializer::new(names.iter().map(|name| (*name, Sample)))
}

impl<'de> Deserializer<'de> for Sample {
    type Error = Error;

    visit! {
        deserialize_any() => visit_u64(1),
        deserialize_bool() => visit_bool(false),
        deserialize_string() => visit_str("k"),
        deserialize_bytes() => visit_bytes(b"k"),
        deserialize_byte_buf() => visit_bytes(b"k"),
        deserialize_option() => visit_none(),
        deserialize_unit() => visit_unit(),
        deserialize_seq() => visit_seq(items(0)),
        deserialize_tuple(count: usize) => visit_seq(items(count)),
        deserialize_struct(_: &'static str, fields: Names) => visit_map(entries(fields)),
        deserialize_enum(_: &'static str, variants: Names) => visit_enum(First(variants[0])),
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str unit_struct newtype_struct tuple_struct map identifier
        ignored_any
    }
}

/// First variant of an enum, by its name.
struct First(&'static str);

impl<'de> EnumAccess<'de> for First {
    type Error = Error;
    type Variant = Sample;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Sample), Error> {
        seed.deserialize(self.0.into_deserializer()).map(|variant| (variant, Sample))
    }
}

impl<'de> VariantAccess<'de> for Sample {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    visit! {
        tuple_variant(count: usize) => visit_seq(items(count)),
        struct_variant(fields: Names) => visit_map(entries(fields)),
    }
}
