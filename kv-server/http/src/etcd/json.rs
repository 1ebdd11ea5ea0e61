//! Fields of messages as JSON. Requests may write them in several ways; answers have one. The attributes of
//! `message` name these functions.

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::str::FromStr;

use base64::Engine;
use base64::alphabet::{Alphabet, STANDARD as STANDARD_ALPHABET, URL_SAFE};
use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serializer};

use super::message::alarm_member::AlarmType;
use super::message::alarm_request::AlarmAction;
use super::message::compare::{CompareResult, CompareTarget};
use super::message::event::EventType;
use super::message::health_check_response::ServingStatus;
use super::message::permission::Type;
use super::message::range_request::{SortOrder, SortTarget};
use super::message::watch_create_request::FilterType;

/// Writes a number of 64 bits as text.
pub(crate) fn text<T: Display, S: Serializer>(number: &T, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}

/// Writes bytes in base 64.
pub(crate) fn base64<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&Base64Display::new(bytes, &STANDARD))
}

/// Writes a list of bytes in base 64.
pub(crate) fn each_in_base64<S: Serializer>(all: &[Bytes], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(all.iter().map(|bytes| STANDARD.encode(bytes)))
}

/// Returns whether a field of an answer is left out.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads a value; null means the default.
pub(crate) fn nullable<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    T: Deserialize<'de> + Default,
    D: Deserializer<'de>,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Both alphabets are accepted, with and without padding.
const fn lenient(alphabet: &Alphabet) -> GeneralPurpose {
    let config = GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true);
    GeneralPurpose::new(alphabet, config)
}

const PLAIN: GeneralPurpose = lenient(&STANDARD_ALPHABET);
const URL: GeneralPurpose = lenient(&URL_SAFE);

/// Reads bytes in base 64.
pub(crate) fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    struct BytesVisitor;
    impl Visitor<'_> for BytesVisitor {
        type Value = Bytes;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("bytes in base 64")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<Bytes, E> {
            let engine = if text.contains(['-', '_']) { URL } else { PLAIN };
            // Some languages break lines, and etcd ignores that.
            let decoded = match text.contains(['\r', '\n']) {
                true => engine.decode(text.replace(['\r', '\n'], "")),
                false => engine.decode(text),
            };
            decoded.map(Into::into).map_err(|_| E::custom("expected bytes in base 64"))
        }

        fn visit_unit<E>(self) -> Result<Bytes, E> {
            Ok(Bytes::new())
        }
    }
    deserializer.deserialize_any(BytesVisitor)
}

/// Reads a whole number of 64 bits, with or without a sign: text or a number.
pub(crate) fn int<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: TryFrom<i128> + FromStr,
{
    struct IntVisitor<T>(PhantomData<T>);
    impl<T: TryFrom<i128> + FromStr> Visitor<'_> for IntVisitor<T> {
        type Value = T;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a whole number of 64 bits")
        }

        fn visit_i64<E: Error>(self, number: i64) -> Result<T, E> {
            self.visit_i128(number.into())
        }

        fn visit_u64<E: Error>(self, number: u64) -> Result<T, E> {
            self.visit_i128(number.into())
        }

        fn visit_i128<E: Error>(self, number: i128) -> Result<T, E> {
            T::try_from(number).map_err(|_| E::custom(NOT_AN_INTEGER))
        }

        /// Some languages write whole numbers with a fraction or an exponent.
        fn visit_f64<E: Error>(self, number: f64) -> Result<T, E> {
            if number.fract() == 0.0 && number.abs() <= EXACT_MAX {
                return self.visit_i128(number as i128);
            }
            Err(E::custom(NOT_AN_INTEGER))
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
            text.parse().map_err(|_| E::custom(NOT_AN_INTEGER))
        }

        fn visit_unit<E: Error>(self) -> Result<T, E> {
            self.visit_i128(0)
        }
    }
    deserializer.deserialize_any(IntVisitor(PhantomData))
}

const NOT_AN_INTEGER: &str = "expected a whole number of 64 bits";

/// Greatest whole number below which a floating-point number is exact: 2^53.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// Enumeration that requests write as a name or as a number. Answers have the name.
pub(crate) trait Choice: Copy + Into<i32> + TryFrom<i32> {
    fn named(name: &str) -> Option<Self>;
    fn name(&self) -> &'static str;
}

macro_rules! choice {
    ($($kind:ty),*) => {$(
        impl Choice for $kind {
            fn named(name: &str) -> Option<Self> {
                Self::from_str_name(name)
            }

            fn name(&self) -> &'static str {
                self.as_str_name()
            }
        }
    )*};
}
choice!(
    AlarmAction,
    AlarmType,
    CompareResult,
    CompareTarget,
    EventType,
    FilterType,
    ServingStatus,
    SortOrder,
    SortTarget,
    Type
);

/// Writes a value of an enumeration.
pub(crate) fn name<S: Serializer, T: Choice>(value: &i32, serializer: S) -> Result<S::Ok, S::Error> {
    match T::try_from(*value) {
        Ok(value) => serializer.serialize_str(value.name()),
        Err(_) => serializer.serialize_i32(*value),
    }
}

/// Reads a value of an enumeration.
pub(crate) fn choice<'de, D: Deserializer<'de>, T: Choice>(deserializer: D) -> Result<i32, D::Error> {
    struct ChoiceVisitor<T>(PhantomData<T>);
    impl<T: Choice> Visitor<'_> for ChoiceVisitor<T> {
        type Value = i32;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("one of")?;
            let all = (0..).map_while(|number| T::try_from(number).ok());
            all.into_iter().try_for_each(|value| write!(f, " {}", value.name()))
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<i32, E> {
            let value = T::named(text).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))?;
            Ok(value.into())
        }

        fn visit_u64<E: Error>(self, number: u64) -> Result<i32, E> {
            let value = i32::try_from(number).ok().and_then(|number| T::try_from(number).ok());
            let value = value.ok_or_else(|| E::invalid_value(Unexpected::Unsigned(number), &self))?;
            Ok(value.into())
        }

        fn visit_unit<E>(self) -> Result<i32, E> {
            Ok(0)
        }
    }
    deserializer.deserialize_any(ChoiceVisitor(PhantomData::<T>))
}

/// Reads a list of values of an enumeration.
pub(crate) fn choices<'de, D: Deserializer<'de>, T: Choice>(deserializer: D) -> Result<Vec<i32>, D::Error> {
    struct One<T>(i32, PhantomData<T>);
    impl<'de, T: Choice> Deserialize<'de> for One<T> {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            Ok(Self(choice::<D, T>(deserializer)?, PhantomData))
        }
    }
    let all: Vec<One<T>> = nullable(deserializer)?;
    Ok(all.into_iter().map(|one| one.0).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::message::{LeaseRequest, MoveLeaderRequest, RangeRequest, ResponseHeader};
    use super::*;

    fn range(field: &str, value: &str) -> Result<RangeRequest, serde_json::Error> {
        serde_json::from_str(&format!("{{\"{field}\": {value}}}"))
    }

    #[test]
    fn fields_have_two_names_and_may_be_missing_or_null() {
        for text in ["{}", r#"{"key": null, "limit": null, "sort_order": null, "keysOnly": null, "x": 1}"#] {
            assert_eq!(serde_json::from_str::<RangeRequest>(text).unwrap(), RangeRequest::default());
        }
        for (name, value) in [("min_mod_revision", "3"), ("minModRevision", "\"3\"")] {
            assert_eq!(range(name, value).unwrap().min_mod_revision, 3);
        }
        let lease: LeaseRequest = serde_json::from_str(r#"{"ID": "7"}"#).unwrap();
        assert_eq!(lease.id, 7);
    }

    #[test]
    fn bytes_are_read_in_all_forms_of_base_64() {
        for (text, bytes) in [
            ("\"\"", &b""[..]),
            ("\"Zm9v\"", b"foo"),
            ("\"Zm8=\"", b"fo"),
            ("\"Zm8\"", b"fo"),
            ("\"+/8=\"", b"\xfb\xff"),
            ("\"-_8\"", b"\xfb\xff"),
            (r#""Zm9v\r\nZm8=\n""#, b"foofo"),
        ] {
            assert_eq!(range("key", text).unwrap().key, bytes, "{text}");
        }
        for text in ["\"Z\"", "\"Zm9v!\"", "5", "[1]"] {
            assert!(range("key", text).is_err(), "{text}");
        }
        let mut written = Vec::new();
        base64(&Bytes::from_static(b"\xfb\xff"), &mut serde_json::Serializer::new(&mut written)).unwrap();
        assert_eq!(written, b"\"+/8=\"");
    }

    #[test]
    fn numbers_are_read_as_text_and_as_numbers() {
        for (text, number) in [
            ("0", 0),
            ("\"-1\"", -1),
            ("-1", -1),
            ("3.0", 3),
            ("1e3", 1_000),
            ("\"9223372036854775807\"", i64::MAX),
            ("9223372036854775807", i64::MAX),
        ] {
            assert_eq!(range("limit", text).unwrap().limit, number, "{text}");
        }
        for text in
            ["9223372036854775808", "\"9223372036854775808\"", "1.5", "1e300", "\"\"", "\"a\"", "true"]
        {
            assert!(range("limit", text).is_err(), "{text}");
        }
        let header = ResponseHeader { cluster_id: u64::MAX, revision: -7, ..ResponseHeader::default() };
        let expected: Value = json!({"cluster_id": "18446744073709551615", "revision": "-7"});
        assert_eq!(serde_json::to_value(header).unwrap(), expected);
    }

    #[test]
    fn ids_are_read_as_answers_have_them() {
        for text in ["\"18446744073709551615\"", "18446744073709551615"] {
            let request: MoveLeaderRequest =
                serde_json::from_str(&format!("{{\"targetID\": {text}}}")).unwrap();
            assert_eq!(request.target_id, u64::MAX);
        }
        assert!(serde_json::from_str::<MoveLeaderRequest>(r#"{"targetID": -1}"#).is_err());
    }

    #[test]
    fn choices_are_read_as_names_and_as_numbers() {
        for (text, order) in [
            ("\"DESCEND\"", SortOrder::Descend),
            ("2", SortOrder::Descend),
            ("0", SortOrder::None),
            ("null", SortOrder::None),
        ] {
            assert_eq!(range("sort_order", text).unwrap().sort_order(), order, "{text}");
        }
        let error = range("sort_order", "\"UP\"").unwrap_err().to_string();
        let expected = "invalid value: string \"UP\", expected one of NONE ASCEND DESCEND";
        assert!(error.contains(expected), "{error}");
        assert!(range("sort_order", "3").is_err());
    }
}
