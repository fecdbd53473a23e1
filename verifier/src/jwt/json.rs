//! A strict JSON parser. It requires a single object, limits the nesting depth, and rejects
//! duplicate names regardless of how they are escaped.
//!
//! Attackers can exploit a document that two parsers interpret differently, so ambiguous documents
//! are rejected (RFC 7515 section 4, RFC 8725 section 2.4).

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use std::cell::Cell;
use std::fmt;

/// An error from parsing a JSON object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    /// The input is not valid UTF-8 JSON, or has trailing data.
    #[error("not JSON")]
    Malformed,
    /// The bytes are JSON, but not an object.
    #[error("not a JSON object")]
    NotAnObject,
    /// A name occurs twice in one object.
    #[error("a field occurs twice")]
    Duplicate,
    /// Objects and arrays are nested too deep.
    #[error("nested too deeply")]
    TooDeep,
}

/// Parses a JSON object nested at most `depth_max` levels deep, including the outer object.
pub fn object(bytes: &[u8], depth_max: usize) -> Result<Map<String, Value>, JsonError> {
    let errors = ErrorState::default();
    let mut reader = serde_json::Deserializer::from_slice(bytes);
    let value = StrictVisitor {
        remaining_depth: depth_max,
        errors: &errors,
    }
    .deserialize(&mut reader)
    .map_err(|_| errors.get())?;
    reader.end().map_err(|_| JsonError::Malformed)?;
    match value {
        Value::Object(fields) => Ok(fields),
        _ => Err(JsonError::NotAnObject),
    }
}

/// Records which rule was violated, because serde errors carry only a message.
pub(super) struct ErrorState {
    error: Cell<JsonError>,
    possible_duplicate: Cell<bool>,
}

impl Default for ErrorState {
    fn default() -> Self {
        Self {
            error: Cell::new(JsonError::Malformed),
            possible_duplicate: Cell::new(false),
        }
    }
}

impl ErrorState {
    /// Returns the recorded error, which defaults to `Malformed`.
    pub(super) fn get(&self) -> JsonError {
        self.error.get()
    }

    pub(super) fn flag_possible_duplicate(&self) {
        self.possible_duplicate.set(true);
    }

    pub(super) fn has_possible_duplicate(&self) -> bool {
        self.possible_duplicate.get()
    }

    /// Records `error` and converts it to a serde error.
    pub(super) fn record<E: Error>(&self, error: JsonError) -> E {
        self.error.set(error);
        E::custom(error)
    }
}

/// Parses a JSON value, rejecting duplicate names and excessive nesting.
#[derive(Clone, Copy)]
struct StrictVisitor<'a> {
    remaining_depth: usize,
    errors: &'a ErrorState,
}

impl StrictVisitor<'_> {
    fn descend<E: Error>(self) -> Result<Self, E> {
        match self.remaining_depth.checked_sub(1) {
            Some(remaining_depth) => Ok(Self {
                remaining_depth,
                ..self
            }),
            None => Err(self.errors.record(JsonError::TooDeep)),
        }
    }
}

impl<'de> DeserializeSeed<'de> for StrictVisitor<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for StrictVisitor<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let inner = self.descend()?;
        let mut elements = Vec::new();
        while let Some(element) = seq.next_element_seed(inner)? {
            elements.push(element);
        }
        Ok(elements.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let inner = self.descend()?;
        let mut fields = Map::new();
        while let Some(name) = map.next_key::<String>()? {
            if fields.contains_key(&name) {
                return Err(self.errors.record(JsonError::Duplicate));
            }
            fields.insert(name, map.next_value_seed(inner)?);
        }
        Ok(fields.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn ambiguous_json_is_rejected() {
        let cases: &[(&[u8], JsonError)] = &[
            (b"", JsonError::Malformed),
            (b"{", JsonError::Malformed),
            (b"{} {}", JsonError::Malformed),
            (b"{}x", JsonError::Malformed),
            (b"\xef\xbb\xbf{}", JsonError::Malformed),
            (b"{\"a\":\"\xff\"}", JsonError::Malformed),
            (br#"{"a":"\ud800"}"#, JsonError::Malformed),
            (br#"{"a":1e400}"#, JsonError::Malformed),
            (br#"{"a":01}"#, JsonError::Malformed),
            (br#"{"a":1,}"#, JsonError::Malformed),
            (b"[]", JsonError::NotAnObject),
            (b"7", JsonError::NotAnObject),
            (br#"{"a":1,"a":1}"#, JsonError::Duplicate),
            (br#"{"a":1,"\u0061":2}"#, JsonError::Duplicate),
            (br#"{"x":[{"a":1,"a":2}]}"#, JsonError::Duplicate),
            (br#"{"a":[[[]]]}"#, JsonError::TooDeep),
            (br#"{"a":{"b":{"c":{}}}}"#, JsonError::TooDeep),
        ];
        for (bytes, expected) in cases {
            assert_eq!(
                object(bytes, 3),
                Err(*expected),
                "{}",
                String::from_utf8_lossy(bytes)
            );
        }
        assert!(object(br#" {"a":[[]],"b":{"a":{}}} "#, 3).is_ok());
    }

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        for (open, close) in [("[", "]"), ("{\"a\":", "}")] {
            let deep = format!("{{\"a\":{}1{}}}", open.repeat(10_000), close.repeat(10_000));
            assert_eq!(object(deep.as_bytes(), 16), Err(JsonError::TooDeep));
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(bytes: Vec<u8>) {
            let _ = object(&bytes, 4);
        }

        #[test]
        fn result_matches_serde_json(text in r#"\{"a":(-?[0-9]{1,20}|[0-9]\.[0-9]{1,3}|"[a-z\\/]{0,5}"|null|true|\[1,\{"b":2\}\])\}"#) {
            let expected = serde_json::from_str::<Value>(&text).ok();
            prop_assert_eq!(object(text.as_bytes(), 4).ok().map(Value::Object), expected);
        }
    }
}
