//! Parses JSON bodies strictly. An unknown, duplicate, or mistyped field is rejected by name.
//!
//! This module limits the nesting depth, while `http/src/request/body.rs` limits the size and the
//! time. Integers are either preserved exactly or rejected. This module does not interpret the
//! fields.

mod deserializer;
mod memory;
mod numbers;
mod sanitize;

pub use memory::structure_bytes;
pub use sanitize::{contains_credential, is_jwt, sanitize_name};

use crate::error::{Kind, Problem};
use curfew_model::domain::Timestamp;
pub use curfew_model::domain::to_canonical_string;
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Unexpected,
    Visitor,
};
use serde::{Serialize, Serializer};
use serde_json::{Map, Number, Value};
use std::collections::BTreeMap;
use std::fmt;

/// Maximum nesting depth of arrays and objects.
const BODY_DEPTH_MAX: usize = 32;

/// Some clients prepend a byte-order mark, which RFC 8259, section 8.1, forbids.
const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// Parses any JSON value, rejecting duplicate fields and nesting deeper than `BODY_DEPTH_MAX`.
pub fn parse_value(bytes: &[u8]) -> serde_json::Result<Value> {
    let mut reader = serde_json::Deserializer::from_slice(bytes);
    let value = StrictValue { depth: 0 }.deserialize(&mut reader)?;
    reader.end().map(|()| value)
}

/// Parses a body as a JSON object.
///
/// # Errors
/// [`Kind::InvalidJson`] unless the body is a single object without duplicate fields.
pub fn parse_object(bytes: &[u8]) -> Result<JsonObject, Problem> {
    if bytes.starts_with(BYTE_ORDER_MARK) {
        return Err(Problem::new(
            Kind::InvalidJson,
            "the body begins with a byte-order mark; send UTF-8 without one",
        ));
    }
    if bytes.is_empty() {
        return Err(Problem::new(
            Kind::InvalidJson,
            "the body is empty; this request needs a JSON object",
        ));
    }
    let value = parse_value(bytes).map_err(|error| {
        Problem::new(
            Kind::InvalidJson,
            format!("the body cannot be read: {error}"),
        )
    })?;
    let rounding_error = numbers::find_rounding_error(&value, bytes);
    match value {
        Value::Object(fields) => Ok(JsonObject {
            fields,
            rounding_error,
        }),
        other => Err(Problem::new(
            Kind::InvalidJson,
            format!(
                "the body must be a JSON object, not {}",
                deserializer::describe_value(&other)
            ),
        )),
    }
}

/// Parses a body into a request type. Most bodies are valid and flat, and take a single-pass fast
/// path. The rest go through the strict parser, which also produces the error message.
pub fn parse_request<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    // Avoid short-circuiting so that the compiler can vectorize the scan.
    let has_nested = |rest: &[u8]| {
        rest.iter()
            .fold(false, |found, byte| found | matches!(byte, b'{' | b'['))
    };
    let is_flat = bytes
        .split_first()
        .is_some_and(|(first, rest)| *first == b'{' && !has_nested(rest));
    match is_flat.then(|| serde_json::from_slice(bytes)) {
        Some(Ok(request)) => Ok(request),
        _ => parse_object(bytes)?.deserialize(),
    }
}

/// A parsed but untyped JSON object.
#[derive(Debug)]
pub struct JsonObject {
    fields: Map<String, Value>,
    /// The error for an integer that lost precision. Any other error takes precedence.
    rounding_error: Option<Problem>,
}

impl From<Map<String, Value>> for JsonObject {
    fn from(fields: Map<String, Value>) -> Self {
        Self {
            fields,
            rounding_error: None,
        }
    }
}

impl JsonObject {
    pub fn empty() -> Self {
        Self {
            fields: Map::new(),
            rounding_error: None,
        }
    }

    pub fn has_field(&self, field: &str) -> bool {
        self.fields.contains_key(field)
    }

    /// Removes a field that the request type doesn't have, and deserializes it.
    pub fn take_field<T: DeserializeOwned>(&mut self, field: &str) -> Result<Option<T>, Problem> {
        let only = self.fields.remove_entry(field).into_iter().collect();
        let mut values: BTreeMap<String, Option<T>> = deserializer::from_fields(only)?;
        Ok(values.remove(field).flatten())
    }

    /// Returns the byte length of a string field, or 0 if it is missing or not a string.
    pub fn string_len(&self, field: &str) -> usize {
        let text = self.fields.get(field).and_then(Value::as_str);
        text.map_or(0, str::len)
    }

    /// Takes the rounding error, so that the caller can report its own validation errors first.
    pub fn take_rounding_error(&mut self) -> Option<Problem> {
        self.rounding_error.take()
    }

    /// Deserializes the object into a request type.
    pub fn deserialize<T: DeserializeOwned>(self) -> Result<T, Problem> {
        let request = deserializer::from_fields(self.fields)?;
        self.rounding_error.map_or(Ok(request), Err)
    }
}

/// A request with no fields.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Nothing")]
pub struct EmptyRequest {}

/// A date and time in RFC 3339, such as `2026-01-01T10:00:00.000Z`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, JsonSchema)]
#[schemars(transparent, rename = "At")]
pub struct DateTime(#[schemars(with = "String", extend("format" = "date-time"))] pub Timestamp);

impl Serialize for DateTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for DateTime {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let expected = &"an RFC 3339 time such as 2026-01-01T10:00:00.000Z";
        let text = String::deserialize(deserializer)?;
        Timestamp::from_rfc3339(&text)
            .map(Self)
            .ok_or_else(|| D::Error::invalid_value(Unexpected::Str(&text), expected))
    }
}

/// Checks that a list has at most `max` entries.
pub fn check_count(name: &str, count: usize, max: usize) -> Result<(), Problem> {
    if count > max {
        Err(Problem::invalid_field(format!(
            "{name} may have at most {max} entries"
        )))
    } else {
        Ok(())
    }
}

/// Returns an object's nesting depth, which is 1 for a flat object.
pub(crate) fn object_depth(fields: &Map<String, Value>) -> usize {
    1 + fields.values().map(value_depth).max().unwrap_or(0)
}

fn value_depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(value_depth).max().unwrap_or(0),
        Value::Object(fields) => object_depth(fields),
        _ => 0,
    }
}

/// A visitor that rejects duplicate fields and excessive nesting.
struct StrictValue {
    depth: usize,
}

impl StrictValue {
    fn child_depth<E: serde::de::Error>(&self) -> Result<usize, E> {
        if self.depth >= BODY_DEPTH_MAX {
            Err(E::custom(format_args!(
                "more than {BODY_DEPTH_MAX} nested levels"
            )))
        } else {
            Ok(self.depth + 1)
        }
    }
}

impl<'de> DeserializeSeed<'de> for StrictValue {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for StrictValue {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::from(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(Value::from(value))
    }

    fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<Value, E> {
        Number::from_f64(value)
            .map(Value::Number)
            .ok_or_else(|| E::custom("a number is out of range"))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(Value::from(value))
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(Value::String(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let depth = self.child_depth()?;
        let mut items = Vec::new();
        while let Some(item) = seq.next_element_seed(StrictValue { depth })? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let depth = self.child_depth()?;
        let mut fields = Map::new();
        while let Some(name) = map.next_key::<String>()? {
            if fields.contains_key(&name) {
                return Err(A::Error::custom(format_args!(
                    "the field {} occurs more than once",
                    sanitize_name(&name)
                )));
            }
            let value = map.next_value_seed(StrictValue { depth })?;
            fields.insert(name, value);
        }
        Ok(Value::Object(fields))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn object(text: &str) -> JsonObject {
        parse_object(text.as_bytes()).expect("a well-formed object")
    }

    fn parse_error(text: &str) -> String {
        let problem = parse_object(text.as_bytes()).expect_err("a malformed object");
        assert_eq!(problem.kind(), Kind::InvalidJson);
        problem.detail().to_owned()
    }

    #[test]
    fn body_must_be_a_single_json_object() {
        for body in [
            "",
            " ",
            "[]",
            "7",
            "null",
            "{",
            "{}x",
            "{\"a\":1}{}",
            "{\"a\":}",
            "{\"a\":1e400}",
            "{\"a\":\"\\ud800\"}",
            "\u{feff}{}",
        ] {
            parse_error(body);
        }
        assert!(parse_object(b"{\"a\":\"\xff\"}").is_err());
    }

    #[test]
    fn duplicate_field_is_rejected() {
        assert!(parse_error(r#"{"user_id":"a","user_id":"b"}"#).contains("user_id"));
        assert!(parse_error(r#"{"user_id":"a","\u0075ser_id":"b"}"#).contains("user_id"));
        assert!(parse_error(r#"{"claims":{"a":[{"b":1,"b":2}]}}"#).contains('b'));
    }

    #[test]
    fn nesting_is_bounded() {
        let nested = |depth: usize| format!("{{\"a\":{}{}}}", "[".repeat(depth), "]".repeat(depth));
        assert!(parse_object(nested(BODY_DEPTH_MAX - 1).as_bytes()).is_ok());
        parse_error(&nested(BODY_DEPTH_MAX));
        parse_error(&nested(100_000));
    }

    #[test]
    fn credential_in_field_name_is_redacted() {
        for secret in [
            "cft_secret",
            "x cfk_secret",
            "eyJsecret.x.y",
            "Bearer secret",
        ] {
            let problem = object(&format!("{{\"{secret}\":1}}"))
                .deserialize::<EmptyRequest>()
                .err()
                .expect("unknown field");
            assert_eq!(
                problem.detail(),
                "the field (a credential) is not recognized; this request takes no fields"
            );
            assert!(!parse_error(&format!("{{\"{secret}\":1,\"{secret}\":1}}")).contains("secret"));
        }
    }

    #[test]
    fn canonical_json_sorts_fields() {
        let object = object(r#"{"b":1,"a":{"z":[{"y":1,"x":"\u00e9"}],"k":null}}"#).fields;
        assert_eq!(
            to_canonical_string(&object),
            r#"{"a":{"k":null,"z":[{"x":"é","y":1}]},"b":1}"#
        );
        assert_eq!(object_depth(&object), 4);
    }

    proptest! {
        #[test]
        fn parsing_never_panics(bytes: Vec<u8>, text in "[\\[\\]{}\",:0-9a-z\\\\ ]{0,64}") {
            let _ = parse_object(&bytes);
            let _ = parse_object(text.as_bytes());
        }

        #[test]
        fn canonical_json_round_trips(names in proptest::collection::btree_map(".{0,6}", ".{0,6}", 0..6)) {
            let object: Map<String, Value> = names.into_iter().map(|(name, value)| (name, Value::from(value))).collect();
            let text = to_canonical_string(&object);
            prop_assert_eq!(to_canonical_string(&super::tests::object(&text).fields), text);
        }
    }
}
