//! The JSON of an increment in `txn`: a number, or an object with bounds.

use std::fmt;

use kv_client::api::Increment;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};

/// Increment without its key.
#[derive(Debug, Default)]
pub(crate) struct Addend(Fields);

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    by: i64,
    min: Option<i64>,
    max: Option<i64>,
}

impl Addend {
    pub(crate) fn has_bounds(&self) -> bool {
        self.0.min.is_some() || self.0.max.is_some()
    }

    pub(crate) fn to_increment(&self, key: &str) -> Increment {
        Increment::new(key.to_owned(), self.0.by).min(self.0.min).max(self.0.max)
    }
}

// An untagged enum would hide which field is wrong.
impl<'de> Deserialize<'de> for Addend {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(FieldsVisitor).map(Self)
    }
}

struct FieldsVisitor;

impl<'de> Visitor<'de> for FieldsVisitor {
    type Value = Fields;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"a signed 64-bit integer, or an object like {"by":1,"min":0,"max":20}"#)
    }

    fn visit_i64<E: Error>(self, by: i64) -> Result<Fields, E> {
        Ok(Fields { by, ..Fields::default() })
    }

    fn visit_u64<E: Error>(self, by: u64) -> Result<Fields, E> {
        let by = i64::try_from(by).map_err(|_| E::invalid_value(Unexpected::Unsigned(by), &self))?;
        self.visit_i64(by)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Fields, A::Error> {
        Fields::deserialize(MapAccessDeserializer::new(map))
    }
}
