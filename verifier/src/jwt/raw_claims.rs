//! Strictly parses a payload in one pass, and returns only the claims needed for validation.
//!
//! The rules are the same as for [`json::object`]: a single object, limited depth, and no duplicate
//! names regardless of escaping. This parser builds no values, so an uncached JWT costs little more
//! than its signature check.

use super::json::{self, ErrorState, JsonError};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::borrow::Cow;
use std::fmt;

/// A claim value that has not been validated yet.
#[derive(Default, PartialEq, Debug)]
pub(super) enum Claim<'a> {
    #[default]
    Absent,
    String(Cow<'a, str>),
    /// A non-negative integer without a fraction or exponent.
    Integer(u64),
    StringArray(Vec<Cow<'a, str>>),
    Other,
}

/// The claims needed for validation.
#[derive(Default, PartialEq, Debug)]
pub(super) struct RawClaims<'a> {
    pub(super) iss: Claim<'a>,
    pub(super) sub: Claim<'a>,
    pub(super) aud: Claim<'a>,
    pub(super) client_id: Claim<'a>,
    pub(super) exp: Claim<'a>,
    pub(super) iat: Claim<'a>,
    pub(super) nbf: Claim<'a>,
    pub(super) jti: Claim<'a>,
    pub(super) sid: Claim<'a>,
    pub(super) rev: Claim<'a>,
    pub(super) cnf: Claim<'a>,
}

impl<'a> RawClaims<'a> {
    /// Parses a payload nested at most `depth_max` levels deep, including the outer object.
    pub(super) fn parse(payload: &'a str, depth_max: usize) -> Result<Self, JsonError> {
        let errors = ErrorState::default();
        let mut reader = serde_json::Deserializer::from_str(payload);
        let raw = RootVisitor {
            depth_max,
            errors: &errors,
        }
        .deserialize(&mut reader)
        .map_err(|_| errors.get())?;
        reader.end().map_err(|_| JsonError::Malformed)?;
        if errors.has_possible_duplicate() {
            json::object(payload.as_bytes(), depth_max)?;
        }
        raw.ok_or(JsonError::NotAnObject)
    }

    fn claim_mut(&mut self, name: &str) -> Option<&mut Claim<'a>> {
        Some(match name {
            "iss" => &mut self.iss,
            "sub" => &mut self.sub,
            "aud" => &mut self.aud,
            "client_id" => &mut self.client_id,
            "exp" => &mut self.exp,
            "iat" => &mut self.iat,
            "nbf" => &mut self.nbf,
            "jti" => &mut self.jti,
            "sid" => &mut self.sid,
            "rev" => &mut self.rev,
            "cnf" => &mut self.cnf,
            _ => return None,
        })
    }
}

/// Validates an object using the rules of [`json::object`] without returning its contents.
pub(crate) fn check_object(bytes: &[u8], depth_max: usize) -> Result<(), JsonError> {
    let text = std::str::from_utf8(bytes).map_err(|_| JsonError::Malformed)?;
    RawClaims::parse(text, depth_max).map(drop)
}

/// Parses the outer object. Returns `None` for any other value.
#[derive(Clone, Copy)]
struct RootVisitor<'f> {
    depth_max: usize,
    errors: &'f ErrorState,
}

/// Parses any value inside the object.
#[derive(Clone, Copy)]
struct ValueVisitor<'f> {
    remaining_depth: usize,
    errors: &'f ErrorState,
}

impl<'f> ValueVisitor<'f> {
    fn descend<E: Error>(self) -> Result<Self, E> {
        let remaining_depth = self
            .remaining_depth
            .checked_sub(1)
            .ok_or_else(|| self.errors.record(JsonError::TooDeep))?;
        Ok(Self {
            remaining_depth,
            ..self
        })
    }
}

impl<'de> DeserializeSeed<'de> for RootVisitor<'_> {
    type Value = Option<RawClaims<'de>>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for RootVisitor<'_> {
    type Value = Option<RawClaims<'de>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let inner = ValueVisitor {
            remaining_depth: self.depth_max,
            errors: self.errors,
        }
        .descend()?;
        let mut raw = RawClaims::default();
        let mut names = DuplicateDetector::new(self.errors);
        while let Some(name) = map.next_key_seed(FieldNameVisitor)? {
            names.push(&name);
            let claim = map.next_value_seed(inner)?;
            if let Some(slot) = raw.claim_mut(&name) {
                *slot = claim;
            }
        }
        Ok(Some(raw))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<Self::Value, A::Error> {
        ValueVisitor {
            remaining_depth: self.depth_max,
            errors: self.errors,
        }
        .visit_seq(seq)
        .map(|_| None)
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self::Value, E> {
        Ok(None)
    }
}

impl<'de> DeserializeSeed<'de> for ValueVisitor<'_> {
    type Value = Claim<'de>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Claim<'de>, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueVisitor<'_> {
    type Value = Claim<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Claim<'de>, E> {
        Ok(Claim::Other)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Claim<'de>, E> {
        Ok(Claim::Other)
    }

    fn visit_u64<E>(self, value: u64) -> Result<Claim<'de>, E> {
        Ok(Claim::Integer(value))
    }

    fn visit_i64<E>(self, _: i64) -> Result<Claim<'de>, E> {
        Ok(Claim::Other)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Claim<'de>, E> {
        Ok(Claim::Other)
    }

    fn visit_borrowed_str<E>(self, value: &'de str) -> Result<Claim<'de>, E> {
        Ok(Claim::String(Cow::Borrowed(value)))
    }

    fn visit_str<E>(self, value: &str) -> Result<Claim<'de>, E> {
        Ok(Claim::String(Cow::Owned(value.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Claim<'de>, A::Error> {
        let inner = self.descend()?;
        let mut strings = Vec::new();
        let mut has_non_string = false;
        while let Some(element) = seq.next_element_seed(inner)? {
            match element {
                Claim::String(text) => strings.push(text),
                _ => has_non_string = true,
            }
        }
        Ok(if has_non_string {
            Claim::Other
        } else {
            Claim::StringArray(strings)
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Claim<'de>, A::Error> {
        let inner = self.descend()?;
        let mut names = DuplicateDetector::new(self.errors);
        while let Some(name) = map.next_key_seed(FieldNameVisitor)? {
            names.push(&name);
            map.next_value_seed(inner)?;
        }
        Ok(Claim::Other)
    }
}

/// Detects possible duplicate names in an object by comparing fingerprints. If two fingerprints
/// match or there are too many names, [`json::object`] performs an exact check.
struct DuplicateDetector<'f> {
    fingerprints: [u64; FINGERPRINTS_MAX],
    count: usize,
    errors: &'f ErrorState,
}

const FINGERPRINTS_MAX: usize = 24;

impl<'f> DuplicateDetector<'f> {
    fn new(errors: &'f ErrorState) -> Self {
        Self {
            fingerprints: [0; FINGERPRINTS_MAX],
            count: 0,
            errors,
        }
    }

    fn push(&mut self, name: &str) {
        let fingerprint = name_fingerprint(name.as_bytes());
        match self.fingerprints.get_mut(self.count) {
            Some(slot) => *slot = fingerprint,
            None => self.errors.flag_possible_duplicate(),
        }
        if self.fingerprints[..self.count.min(FINGERPRINTS_MAX)].contains(&fingerprint) {
            self.errors.flag_possible_duplicate();
        }
        self.count += 1;
    }
}

/// Combines a name's length and first 8 bytes, which nearly always distinguish it.
fn name_fingerprint(name: &[u8]) -> u64 {
    let prefix = name.first_chunk().copied().unwrap_or_else(|| {
        let mut prefix = [0; 8];
        prefix[..name.len()].copy_from_slice(name);
        prefix
    });
    u64::from_le_bytes(prefix) ^ ((name.len() as u64) << 56)
}

/// Parses a field name, borrowing it if it has no escapes.
struct FieldNameVisitor;

impl<'de> DeserializeSeed<'de> for FieldNameVisitor {
    type Value = Cow<'de, str>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Cow<'de, str>, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'de> Visitor<'de> for FieldNameVisitor {
    type Value = Cow<'de, str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_borrowed_str<E>(self, name: &'de str) -> Result<Cow<'de, str>, E> {
        Ok(Cow::Borrowed(name))
    }

    fn visit_str<E>(self, name: &str) -> Result<Cow<'de, str>, E> {
        Ok(Cow::Owned(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::Value;

    /// Checks that both parsers return the same result. Errors are not compared, because an input
    /// can have several.
    fn compare_parsers(bytes: &[u8], depth_max: usize) -> Result<(), String> {
        let values = json::object(bytes, depth_max);
        let raw = parse_raw_claims(bytes, depth_max);
        match (values, raw) {
            (Err(_), Err(_)) => Ok(()),
            (Ok(values), Ok(mut raw)) => {
                let names = [
                    "iss",
                    "sub",
                    "aud",
                    "client_id",
                    "exp",
                    "iat",
                    "nbf",
                    "jti",
                    "sid",
                    "rev",
                    "cnf",
                ];
                match names.iter().find(|name| {
                    raw.claim_mut(name)
                        .is_some_and(|claim| !claim_matches(claim, values.get(**name)))
                }) {
                    None => Ok(()),
                    Some(name) => Err(format!(
                        "{name}: {:?} {:?}",
                        values.get(*name),
                        raw.claim_mut(name)
                    )),
                }
            }
            (values, raw) => Err(format!("{values:?} {raw:?}")),
        }
    }

    fn parse_raw_claims(bytes: &[u8], depth_max: usize) -> Result<RawClaims<'_>, JsonError> {
        RawClaims::parse(
            std::str::from_utf8(bytes).map_err(|_| JsonError::Malformed)?,
            depth_max,
        )
    }

    fn claim_matches(claim: &Claim<'_>, value: Option<&Value>) -> bool {
        match (claim, value) {
            (Claim::Absent, None) => true,
            (Claim::String(text), Some(Value::String(value))) => text == value,
            (Claim::Integer(integer), Some(value)) => value.as_u64() == Some(*integer),
            (Claim::StringArray(strings), Some(Value::Array(values))) => strings
                .iter()
                .map(|text| Some(text.as_ref()))
                .eq(values.iter().map(Value::as_str)),
            (Claim::Other, Some(value)) => {
                let is_string_array = value
                    .as_array()
                    .is_some_and(|values| values.iter().all(Value::is_string));
                !is_string_array && !value.is_string() && value.as_u64().is_none()
            }
            _ => false,
        }
    }

    #[test]
    fn parsers_agree_on_ambiguous_json() {
        let cases: [&[u8]; 30] = [
            b"",
            b"{",
            b"{}",
            b"{} {}",
            b"{}x",
            b"\xef\xbb\xbf{}",
            b"{\"a\":\"\xff\"}",
            br#"{"a":"\ud800"}"#,
            br#"{"sub":"\ud83d\ude00","a\n":1}"#,
            br#"{"exp":1e400}"#,
            br#"{"exp":01}"#,
            br#"{"exp":1.0,"iat":-0,"nbf":18446744073709551616,"rev":18446744073709551615}"#,
            br#"{"exp":1,}"#,
            b"[]",
            b"[[[[]]]]",
            br#"[{"a":1,"a":2}]"#,
            b"7",
            b"-7",
            b"7.5",
            b"null",
            b"true",
            b"\"x\"",
            br#"{"exp":1,"exp":1}"#,
            br#"{"exp":1,"e\u0078p":2}"#,
            br#"{"x":[{"a":1,"a":2}]}"#,
            br#"{"x":{"a":1,"\u0061":2}}"#,
            br#"{"a":[[[]]]}"#,
            br#"{"aud":["a","b"],"iss":["a",1],"sub":[]}"#,
            br#"{"a":{"b":{"c":{}}}}"#,
            br#"{"cnf":null}"#,
        ];
        for bytes in cases {
            assert_eq!(
                compare_parsers(bytes, 3),
                Ok(()),
                "{}",
                String::from_utf8_lossy(bytes)
            );
            assert_eq!(
                parse_raw_claims(bytes, 3).err(),
                json::object(bytes, 3).err(),
                "{}",
                String::from_utf8_lossy(bytes)
            );
        }
        for (open, close) in [("[", "]"), ("{\"a\":", "}")] {
            let deep = format!("{{\"a\":{}1{}}}", open.repeat(10_000), close.repeat(10_000));
            assert_eq!(RawClaims::parse(&deep, 16), Err(JsonError::TooDeep));
        }
    }

    #[test]
    fn duplicate_name_is_detected_in_large_objects() {
        for count in [
            2,
            FINGERPRINTS_MAX - 1,
            FINGERPRINTS_MAX,
            FINGERPRINTS_MAX + 1,
            500,
        ] {
            let build_object = |last: &str| {
                let mut fields: Vec<String> = (1..count)
                    .map(|n| format!("\"one-long-name-{n}\":{n}"))
                    .collect();
                fields.push(format!("\"{last}\":0"));
                format!("{{{}}}", fields.join(","))
            };
            assert!(
                RawClaims::parse(&build_object("one-long-name-0"), 1).is_ok(),
                "{count}"
            );
            for last in [1, count / 2, count - 1].map(|n| format!("one-long-name-{}", n.max(1))) {
                assert_eq!(
                    RawClaims::parse(&build_object(&last), 1),
                    Err(JsonError::Duplicate),
                    "{count} {last}"
                );
            }
        }
        assert!(RawClaims::parse(r#"{"":1,"a":1,"a\u0000":1,"ab":1,"ba":1}"#, 1).is_ok());
    }

    /// Generates valid and nearly valid JSON that uses claim names.
    fn any_json() -> impl Strategy<Value = String> {
        let leaf = prop_oneof![
            "[0-9]{1,20}",
            "-?[0-9]{1,3}(\\.[0-9]{1,2})?(e[0-9])?",
            r#""[a-b\\nu00-61"]{0,4}""#,
            Just("null".to_owned()),
            Just("true".to_owned()),
            Just(r#""\u0061""#.to_owned()),
        ];
        let name = prop_oneof![
            Just("exp"),
            Just("e\\u0078p"),
            Just("aud"),
            Just("sub"),
            Just("x"),
            Just("cnf")
        ];
        leaf.prop_recursive(4, 24, 4, move |inner| {
            let object =
                prop::collection::vec((name.clone(), inner.clone()), 0..4).prop_map(|fields| {
                    let fields: Vec<String> = fields
                        .into_iter()
                        .map(|(name, value)| format!("\"{name}\":{value}"))
                        .collect();
                    format!("{{{}}}", fields.join(","))
                });
            let array = prop::collection::vec(inner, 0..4)
                .prop_map(|values| format!("[{}]", values.join(",")));
            prop_oneof![3 => object, 1 => array]
        })
    }

    proptest! {
        #[test]
        fn parsers_agree_on_generated_json(text in any_json(), depth_max in 0usize..5) {
            prop_assert_eq!(compare_parsers(text.as_bytes(), depth_max), Ok(()), "{}", text);
        }

        #[test]
        fn parsers_agree_on_arbitrary_bytes(bytes: Vec<u8>) {
            prop_assert_eq!(compare_parsers(&bytes, 4), Ok(()));
        }
    }
}
