//! Parses the forms that OAuth clients send (RFC 6749, section 3.2).

use super::percent::percent_decode;
use curfew_service::error::{Kind, Problem};

pub(crate) const FORM_CONTENT_TYPE: &str = "application/x-www-form-urlencoded";

/// A parsed form. Unknown and empty fields are ignored.
#[derive(Clone, Debug, Default)]
pub(crate) struct Form(Vec<(String, String)>);

impl Form {
    /// Parses a request body.
    pub(crate) fn parse(body: &[u8]) -> Result<Self, Problem> {
        let malformed = || {
            Problem::new(
                Kind::InvalidRequest,
                "the body must be a form in percent-encoded UTF-8",
            )
        };
        let text = std::str::from_utf8(body).map_err(|_| malformed())?;
        let mut fields: Vec<(String, String)> = Vec::new();
        for part in text.split('&').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            let name = percent_decode(name, true).ok_or_else(malformed)?;
            let value = percent_decode(value, true).ok_or_else(malformed)?;
            if !KNOWN_FIELDS.contains(&name.as_str()) || value.is_empty() {
                continue;
            }
            if fields.iter().any(|(key, _)| *key == name) {
                return Err(Problem::new(
                    Kind::InvalidRequest,
                    format!("{name} occurs more than once in the form; send it once"),
                ));
            }
            fields.push((name, value));
        }
        Ok(Self(fields))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        debug_assert!(KNOWN_FIELDS.contains(&name), "{name} would be ignored");
        self.0
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    }
}

const KNOWN_FIELDS: &[&str] = &["token", "client_id", "client_secret", "logout_token"];

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn rejects_duplicate_fields_and_ignores_unknown_fields() {
        let form = Form::parse(b"token=a%2Bb+c&token_type_hint=access_token&client_id=&x=1&x=2")
            .expect("a form");
        assert_eq!(
            (form.get("token"), form.get("client_id")),
            (Some("a+b c"), None)
        );
        for invalid in [&b"token=a&token=b"[..], b"token=%f", b"token=%ff", b"\xff"] {
            assert_eq!(
                Form::parse(invalid).expect_err("malformed").kind(),
                Kind::InvalidRequest
            );
        }
        let error = Form::parse(b"token=cft_secret&token=x").expect_err("duplicate field");
        assert!(!error.detail().contains("secret"));
    }

    proptest! {
        #[test]
        fn parsing_never_panics(body: Vec<u8>) {
            let _ = Form::parse(&body);
        }
    }
}
