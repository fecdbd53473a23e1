//! Parses query strings strictly, rejecting unknown parameters, repeated parameters, and
//! credentials.

pub(crate) use super::percent::percent_decode;
use curfew_service::error::{Kind, Problem};
use curfew_service::json::{contains_credential, sanitize_name};

/// Parameter names that are always rejected, because they usually carry credentials.
const CREDENTIAL_NAMES: &[&str] = &[
    "access_token",
    "api_key",
    "apikey",
    "authorization",
    "bearer",
    "curfew_api_key",
    "jwt",
    "key",
    "session_jwt",
    "session_token",
    "token",
];

/// A parsed query string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Parses a query string that may contain only the `allowed` parameters.
    ///
    /// # Errors
    /// Fails on malformed encoding, credentials, and unknown or repeated parameters, checked in
    /// that order.
    pub fn parse(text: &str, allowed: &[&str]) -> Result<Self, Problem> {
        let mut pairs: Vec<(String, String)> = Vec::new();
        for part in text.split('&').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            let malformed = || {
                Problem::new(
                    Kind::InvalidRequest,
                    "the query string is not percent-encoded UTF-8",
                )
            };
            pairs.push((
                percent_decode(name, true).ok_or_else(malformed)?,
                percent_decode(value, true).ok_or_else(malformed)?,
            ));
        }
        if pairs.iter().any(|(name, value)| is_credential(name, value)) {
            let detail = "send credentials in the Authorization header or in the body. Replace this credential, because query strings end up in logs";
            return Err(Problem::new(Kind::CredentialInQuery, detail));
        }
        for (index, (name, _)) in pairs.iter().enumerate() {
            if !allowed.contains(&name.as_str()) {
                return Err(Problem::unknown_name(
                    "query parameter",
                    sanitize_name(name),
                    allowed,
                ));
            }
            if pairs.iter().take(index).any(|(key, _)| key == name) {
                return Err(Problem::invalid_field(format!(
                    "the parameter {name} occurs more than once; send it once"
                )));
            }
        }
        Ok(Self(pairs))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    }

    /// Parses an optional integer parameter, which must be within `range`.
    pub(crate) fn number(
        &self,
        name: &str,
        range: std::ops::RangeInclusive<u64>,
    ) -> Result<Option<u64>, Problem> {
        let Some(text) = self.get(name) else {
            return Ok(None);
        };
        let number = if text.bytes().all(|b| b.is_ascii_digit()) {
            text.parse().ok()
        } else {
            None
        };
        let invalid = || {
            Problem::invalid_field(format!(
                "{name} must be a whole number from {} to {}",
                range.start(),
                range.end()
            ))
        };
        number
            .filter(|number| range.contains(number))
            .map(Some)
            .ok_or_else(invalid)
    }
}

fn is_credential(name: &str, value: &str) -> bool {
    let has_credential_name = CREDENTIAL_NAMES
        .iter()
        .any(|known| name.eq_ignore_ascii_case(known));
    has_credential_name || contains_credential(name) || contains_credential(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_string_and_integer_parameters() {
        let query = Query::parse(
            "status=all&limit=10&cursor=a%2Bb+c",
            &["status", "limit", "cursor"],
        )
        .expect("well-formed");
        assert_eq!(
            (query.get("status"), query.get("cursor"), query.get("after")),
            (Some("all"), Some("a+b c"), None)
        );
        assert_eq!(query.number("limit", 1..=1000).expect("in range"), Some(10));
        assert!(
            query
                .number("limit", 1..=9)
                .expect_err("out of range")
                .detail()
                .contains("from 1 to 9")
        );
        assert_eq!(
            Query::parse("verbose", &["verbose"])
                .expect("a bare name")
                .get("verbose"),
            Some("")
        );
    }

    #[test]
    fn unknown_repeated_and_malformed_parameters_are_rejected() {
        let kind = |text: &str| Query::parse(text, &["limit"]).expect_err("rejected").kind();
        assert_eq!(kind("limt=1"), Kind::UnknownField);
        assert_eq!(kind("limit=1&limit=2"), Kind::InvalidField);
        assert_eq!(kind("limit=%f"), Kind::InvalidRequest);
        assert_eq!(kind("limit=%ff"), Kind::InvalidRequest);
        let is_rejected = |text: &str| {
            Query::parse(text, &["limit"])
                .expect("well-formed")
                .number("limit", 1..=1000)
                .is_err()
        };
        for invalid in [
            "limit=",
            "limit=+1",
            "limit=-1",
            "limit=0",
            "limit=1001",
            "limit=99999999999999999999",
            "limit=1.0",
            "limit=a",
        ] {
            assert!(is_rejected(invalid), "{invalid}");
        }
    }

    #[test]
    fn credentials_are_rejected_in_names_and_values() {
        for invalid in [
            "access_token=x",
            "Session_Token=x",
            "nonce=cft_abc",
            "limit=cft%5Fabc",
            "nonce=eyJh.eyJi.c",
            "nonce=Bearer%20x",
            "%74oken=1",
            "cft_abc",
            "x=1&cfk_abc=",
            "eyJh.eyJi.c",
        ] {
            let problem = Query::parse(invalid, &["nonce", "limit"]).expect_err("a credential");
            assert_eq!(problem.kind(), Kind::CredentialInQuery, "{invalid}");
            assert!(!problem.detail().contains("cft_"));
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in ".*") {
            let _ = Query::parse(&text, &["limit"]);
        }
    }
}
