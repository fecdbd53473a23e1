//! Deserializes a JSON object into a request type.
//!
//! An error includes the path of the invalid field, such as `factors[0].method`. It never quotes a
//! string value from the caller.

use super::sanitize::format_path;
use crate::error::Problem;
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Expected, IntoDeserializer, Unexpected, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Map, Value};
use serde_path_to_error::Segment;
use std::borrow::Cow;
use std::fmt;

/// 2^53. An `f64` represents every integer below this exactly.
const SAFE_INTEGER_LIMIT: f64 = 9_007_199_254_740_992.0;

/// Deserializes `fields` into a request type.
pub(super) fn from_fields<T: DeserializeOwned>(fields: Map<String, Value>) -> Result<T, Problem> {
    serde_path_to_error::deserialize(RedactingDeserializer(Value::Object(fields)))
        .map_err(into_problem)
}

/// A deserialization error. Its message is appended to the value's path.
#[derive(Debug, thiserror::Error)]
enum BodyError {
    #[error("is not recognized")]
    Unknown(String, &'static [&'static str]),
    #[error("is required")]
    Missing(String),
    #[error("{0}")]
    Invalid(String),
}

fn into_problem(error: serde_path_to_error::Error<BodyError>) -> Problem {
    let mut path: Vec<Segment> = error.path().iter().cloned().collect();
    let cause = error.into_inner();
    match (&cause, path.last()) {
        // Most types reject an unknown field while reading its name, so the path already includes
        // it.
        (BodyError::Unknown(name, _), Some(Segment::Map { key })) if key == name => {}
        (BodyError::Unknown(name, _) | BodyError::Missing(name), _) => {
            path.push(Segment::Map { key: name.clone() })
        }
        (BodyError::Invalid(_), _) => {}
    }
    let path = format_path(&path);
    match cause {
        BodyError::Unknown(_, accepted) => Problem::unknown_name("field", path, accepted),
        _ if path.is_empty() => Problem::invalid_field(format!("the body {cause}")),
        _ => Problem::invalid_field(format!("{path} {cause}")),
    }
}

impl serde::de::Error for BodyError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::Invalid(message.to_string())
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        if found == Unexpected::Unit {
            return Self::Invalid("must not be null".to_owned());
        }
        Self::Invalid(format!(
            "must be {}, not {}",
            describe_expected(&expected.to_string()),
            describe_unexpected(&found)
        ))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(found, expected)
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        let (last, others) = expected
            .split_last()
            .expect("the enum has at least one variant");
        let prefix = if others.is_empty() {
            String::new()
        } else {
            format!("{} or ", others.join(", "))
        };
        Self::Invalid(format!("must be {prefix}{last}"))
    }

    fn unknown_field(field: &str, accepted: &'static [&'static str]) -> Self {
        Self::Unknown(field.to_owned(), accepted)
    }

    fn missing_field(field: &'static str) -> Self {
        Self::Missing(field.to_owned())
    }
}

/// Translates serde's type names into JSON terms.
fn describe_expected(expected: &str) -> &str {
    match expected {
        "u64" => "a whole number, 0 or more",
        "a boolean" => "true or false",
        "a sequence" => "an array",
        "a map" => "an object",
        name if name.starts_with("struct ") => "an object",
        other => other,
    }
}

fn describe_unexpected(found: &Unexpected<'_>) -> Cow<'static, str> {
    match found {
        Unexpected::Unsigned(number) => number.to_string().into(),
        Unexpected::Signed(number) => number.to_string().into(),
        Unexpected::Float(number) => number.to_string().into(),
        Unexpected::Bool(_) => "true or false".into(),
        Unexpected::Str(_) | Unexpected::Char(_) => "that string".into(),
        Unexpected::Seq => "an array".into(),
        Unexpected::Map => "an object".into(),
        Unexpected::Unit | Unexpected::Option => "null".into(),
        _ => "that".into(),
    }
}

/// Describes a value without quoting caller-supplied strings.
pub(super) fn describe_value(value: &Value) -> Cow<'static, str> {
    describe_unexpected(&match value {
        Value::Null => Unexpected::Unit,
        Value::Bool(bool) => Unexpected::Bool(*bool),
        Value::Number(number) => return number.to_string().into(),
        Value::String(_) => Unexpected::Str(""),
        Value::Array(_) => Unexpected::Seq,
        Value::Object(_) => Unexpected::Map,
    })
}

/// A `Value` deserializer whose errors never quote caller-supplied strings.
struct RedactingDeserializer(Value);

impl<'de> Deserializer<'de> for RedactingDeserializer {
    type Error = BodyError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, BodyError> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            Value::Bool(bool) => visitor.visit_bool(bool),
            Value::String(text) => visitor.visit_string(text),
            Value::Array(items) => {
                visitor.visit_seq(SeqDeserializer::new(items.into_iter().map(Self)))
            }
            Value::Object(fields) => {
                let fields = fields.into_iter().map(|(name, value)| (name, Self(value)));
                visitor.visit_map(MapDeserializer::new(fields))
            }
            Value::Number(number) => match (number.as_u64(), number.as_i64(), number.as_f64()) {
                (Some(number), ..) => visitor.visit_u64(number),
                (_, Some(number), _) => visitor.visit_i64(number),
                (.., number) => visitor.visit_f64(number.unwrap_or(f64::NAN)),
            },
        }
    }

    /// Also accepts whole-number floats such as `600.0`.
    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, BodyError> {
        let float = self.0.as_f64().filter(|number| {
            self.0.is_f64() && number.fract() == 0.0 && (0.0..SAFE_INTEGER_LIMIT).contains(number)
        });
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the number is an integer in range"
        )]
        match float {
            Some(number) => visitor.visit_u64(number as u64),
            None => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, BodyError> {
        if self.0.is_null() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, BodyError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, BodyError> {
        if self.0.is_string() {
            let fields = fields.join(", ");
            return Err(BodyError::Invalid(format!(
                "must be an object, not a string; its fields are {fields}"
            )));
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, BodyError> {
        match self.0 {
            Value::String(text) => visitor.visit_enum(text.into_deserializer()),
            other => Err(BodyError::Invalid(format!(
                "must be a string, not {}; the accepted values are {}",
                describe_value(&other),
                variants.join(", ")
            ))),
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map identifier
        ignored_any
    }
}

impl IntoDeserializer<'_, BodyError> for RedactingDeserializer {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::super::{DateTime, parse_object};
    use super::*;
    use crate::error::Kind;
    use proptest::prelude::*;
    use serde::Deserialize;

    #[derive(Deserialize, Debug, PartialEq)]
    #[serde(deny_unknown_fields)]
    struct SampleBody {
        name: String,
        number: Option<u64>,
        flag: Option<bool>,
        at: Option<DateTime>,
        mode: Option<SampleConfirmLevel>,
        #[serde(default)]
        items: Vec<SampleItem>,
        free: Option<Map<String, Value>>,
    }

    #[derive(Deserialize, Debug, PartialEq)]
    #[serde(rename_all = "snake_case")]
    enum SampleConfirmLevel {
        Quorum,
        Everywhere,
    }

    #[derive(Deserialize, Debug, PartialEq)]
    #[serde(deny_unknown_fields)]
    struct SampleItem {
        method: String,
    }

    fn parse_body(text: &str) -> Result<SampleBody, (Kind, String)> {
        parse_object(text.as_bytes())
            .and_then(super::super::JsonObject::deserialize)
            .map_err(|problem| (problem.kind(), problem.detail().to_owned()))
    }

    #[test]
    fn deserializes_fields_and_treats_null_as_absent() {
        let text = r#"{"name":"a","number":7,"flag":null,"at":"2026-01-01T10:00:00.000Z","mode":"everywhere","items":[{"method":"pwd"}],"free":{"x":[1]}}"#;
        let body = parse_body(text).expect("valid body");
        assert_eq!(
            (body.name.as_str(), body.number, body.flag, body.mode),
            ("a", Some(7), None, Some(SampleConfirmLevel::Everywhere))
        );
        assert_eq!(
            parse_body(r#"{"name":"a","number":600.0}"#)
                .expect("valid body")
                .number,
            Some(600)
        );
        assert!(
            body.at.is_some()
                && body.items[0].method == "pwd"
                && body.free.is_some_and(|free| free["x"][0] == 1)
        );
    }

    #[test]
    fn invalid_field_error_includes_its_path() {
        for (text, expected) in [
            (r#"{"name":7}"#, "name must be a string, not 7"),
            (r#"{}"#, "name is required"),
            (r#"{"name":null}"#, "name must not be null"),
            (
                r#"{"name":"a","number":-1}"#,
                "number must be a whole number, 0 or more, not -1",
            ),
            (
                r#"{"name":"a","number":1.5}"#,
                "number must be a whole number, 0 or more, not 1.5",
            ),
            (
                r#"{"name":"a","flag":"secret"}"#,
                "flag must be true or false, not that string",
            ),
            (
                r#"{"name":"a","at":"secret"}"#,
                "at must be an RFC 3339 time such as 2026-01-01T10:00:00.000Z, not that string",
            ),
            (
                r#"{"name":"a","mode":"secret"}"#,
                "mode must be quorum or everywhere",
            ),
            (
                r#"{"name":"a","mode":[]}"#,
                "mode must be a string, not an array; the accepted values are quorum, everywhere",
            ),
            (
                r#"{"name":"a","items":{}}"#,
                "items must be an array, not an object",
            ),
            (
                r#"{"name":"a","items":[{"method":"pwd"},{"method":1}]}"#,
                "items[1].method must be a string, not 1",
            ),
            (
                r#"{"name":"a","items":[7]}"#,
                "items[0] must be an object, not 7",
            ),
            (r#"{"name":"a","free":1}"#, "free must be an object, not 1"),
        ] {
            assert_eq!(
                parse_body(text).expect_err(text),
                (Kind::InvalidField, expected.to_owned()),
                "{text}"
            );
        }
    }

    #[test]
    fn unknown_field_is_reported_before_missing_field() {
        let parse_error = |text: &str| parse_body(text).expect_err(text);
        assert_eq!(
            parse_error(r#"{"nam":"a"}"#),
            (
                Kind::UnknownField,
                "the field nam is not recognized; the accepted fields are name, number, flag, at, mode, items, free".to_owned()
            )
        );
        assert_eq!(
            parse_error(r#"{"name":"a","items":[{"x":1}]}"#),
            (
                Kind::UnknownField,
                "the field items[0].x is not recognized; the only accepted field is method"
                    .to_owned()
            )
        );
        assert!(!parse_error(r#"{"cft_secret":1}"#).1.contains("secret"));
    }

    #[derive(Deserialize, Debug, PartialEq)]
    #[serde(deny_unknown_fields)]
    struct FlatBody {
        name: String,
        number: Option<u64>,
        mode: Option<SampleConfirmLevel>,
    }

    proptest! {
        /// Covers extra whitespace, wrong types, oversized integers, and duplicate, unknown, or
        /// missing fields.
        #[test]
        fn fast_and_strict_parsers_agree(
            fields in prop::collection::vec("(\"(name|number|mode|n\\\\u0061me|x)\":([0-9]{1,21}|1e2|1.0|-1|null|\"(quorum|a|\\[|\\{)\"|\\{\"quorum\":null\\}))", 0..4),
            delimiters in prop::sample::select(vec![("{", "}"), ("{ ", " }\n"), (" {", "}"), ("[", "]"), ("{", "}x"), ("{", ",}")]),
        ) {
            let text = format!("{}{}{}", delimiters.0, fields.join(","), delimiters.1);
            let fast = super::super::parse_request::<FlatBody>(text.as_bytes());
            let strict = parse_object(text.as_bytes()).and_then(super::super::JsonObject::deserialize::<FlatBody>);
            let normalize = |result: Result<FlatBody, Problem>| result.map_err(|problem| (problem.kind(), problem.detail().to_owned()));
            prop_assert_eq!(normalize(fast), normalize(strict), "{}", text);
        }

        #[test]
        fn deserialization_never_panics(text in "\\{(\"(name|number|items|free|at)\":([0-9]{1,3}|\"[a-z]{0,3}\"|\\[[0-9]?\\]|null|\\{\\}),?){0,4}\\}") {
            let _ = parse_body(&text);
        }
    }
}
