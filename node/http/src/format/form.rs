//! Parses the forms that OAuth clients send (RFC 6749, section 3.2).

use super::query::decode;
use curfew_service::error::{Kind, Problem};

pub(crate) const FORM: &str = "application/x-www-form-urlencoded";

/// A parsed form. Unknown and empty fields are ignored.
#[derive(Clone, Debug, Default)]
pub(crate) struct Form(Vec<(String, String)>);

impl Form {
    /// Parses a request body.
    ///
    /// # Errors
    /// Returns [`Kind::InvalidRequest`] if the form is malformed or repeats a known field.
    pub(crate) fn parse(body: &[u8]) -> Result<Self, Problem> {
        let malformed = || {
            Problem::new(
                Kind::InvalidRequest,
                "the body must be a form in percent-encoded UTF-8",
            )
        };
        let text = std::str::from_utf8(body).map_err(|_| malformed())?;
        let mut members: Vec<(String, String)> = Vec::new();
        for part in text.split('&').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            let (name, value) = (
                decode(name, true).ok_or_else(malformed)?,
                decode(value, true).ok_or_else(malformed)?,
            );
            if !KNOWN.contains(&name.as_str()) || value.is_empty() {
                continue;
            }
            if members.iter().any(|(earlier, _)| *earlier == name) {
                return Err(Problem::new(
                    Kind::InvalidRequest,
                    format!("{name} occurs more than once in the form; send it once"),
                ));
            }
            members.push((name, value));
        }
        Ok(Self(members))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        debug_assert!(KNOWN.contains(&name), "{name} would be ignored");
        self.0
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, value)| value.as_str())
    }
}

const KNOWN: &[&str] = &["token", "client_id", "client_secret", "logout_token"];

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn repeated_field_is_refused_and_unknown_ignored() {
        let form = Form::parse(b"token=a%2Bb+c&token_type_hint=access_token&client_id=&x=1&x=2")
            .expect("a form");
        assert_eq!(
            (form.get("token"), form.get("client_id")),
            (Some("a+b c"), None)
        );
        for wrong in [&b"token=a&token=b"[..], b"token=%f", b"token=%ff", b"\xff"] {
            assert_eq!(
                Form::parse(wrong).expect_err("malformed").kind(),
                Kind::InvalidRequest
            );
        }
        let twice = Form::parse(b"token=cft_secret&token=x").expect_err("twice");
        assert!(!twice.detail().contains("secret"));
    }

    proptest! {
        #[test]
        fn no_body_makes_reading_panic(body: Vec<u8>) {
            let _ = Form::parse(&body);
        }
    }
}
