//! Why a session was revoked. The rules of the state machine depend on some reasons, so those are
//! variants, which a caller's text can't imitate.

use crate::codec::require_level;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ops::Deref;

/// Marks a caller's text that equals the text of a variant. A caller can't send control characters.
const ESCAPE: char = '\0';

/// A reason for a revocation. It is stored and shown as text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EndReason {
    /// The application deleted its stored session.
    Logout,
    /// The application saved the session without its user, or with a different one.
    Replaced,
    /// A newer login of the same browser took over, so the browser may already have a new cookie.
    NewLogin,
    /// The session's key became a non-session key, and kept its value.
    Converted,
    /// Any other reason, such as one that a caller supplied.
    Text(String),
}

impl EndReason {
    /// Interprets a reason in its stored form.
    pub fn from_stored(text: String) -> Self {
        match text.strip_prefix(ESCAPE).and_then(Self::variant_for) {
            Some(variant) => Self::Text(variant.to_string()),
            None => Self::variant_for(&text).unwrap_or(Self::Text(text)),
        }
    }

    fn variant_for(text: &str) -> Option<Self> {
        [
            Self::Logout,
            Self::Replaced,
            Self::NewLogin,
            Self::Converted,
        ]
        .into_iter()
        .find(|variant| **variant == *text)
    }
}

impl Deref for EndReason {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Logout => "logout",
            Self::Replaced => "the application has ended the login",
            Self::NewLogin => "new login in the same browser",
            Self::Converted => "its key is a plain key now, and keeps the value",
            Self::Text(text) => text,
        }
    }
}

impl From<&str> for EndReason {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl Serialize for EndReason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Text(text) if Self::variant_for(text).is_some() => {
                require_level(27);
                serializer.serialize_str(&format!("{ESCAPE}{text}"))
            }
            _ => serializer.serialize_str(self),
        }
    }
}

impl<'de> Deserialize<'de> for EndReason {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from_stored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode, encode};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn callers_text_stays_text(text in "logout|new login in the same browser|\\PC*") {
            let reason = EndReason::Text(text);
            prop_assert_eq!(decode::<EndReason>(&encode(&reason)).expect("a reason"), reason);
        }
    }

    #[test]
    fn variant_is_stored_as_its_text() {
        let stored = encode(&"logout".to_owned());
        assert_eq!(encode(&EndReason::Logout), stored);
        assert_eq!(
            decode::<EndReason>(&stored).expect("a reason"),
            EndReason::Logout
        );
    }
}
