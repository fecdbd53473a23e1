//! Shared strings, which let a JWT's claims refer to slices of one buffer instead of copying them.

use serde::{Serialize, Serializer};
use std::fmt;
use std::ops::{Deref, Range};
use std::sync::Arc;

/// A cheaply cloneable string slice. It keeps the entire underlying buffer alive, so copy a claim
/// before storing it for a long time.
#[derive(Clone)]
pub struct Text {
    buffer: Arc<str>,
    start: usize,
    end: usize,
}

impl Text {
    pub(super) fn slice(buffer: &Arc<str>, range: Range<usize>) -> Self {
        Self {
            buffer: buffer.clone(),
            start: range.start,
            end: range.end,
        }
    }

    /// Returns the text as a string slice.
    pub fn as_str(&self) -> &str {
        self.buffer.get(self.start..self.end).unwrap_or_default()
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl AsRef<str> for Text {
    fn as_ref(&self) -> &str {
        self
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self {
            buffer: text.into(),
            start: 0,
            end: text.len(),
        }
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<&Text> for Text {
    fn from(text: &Text) -> Self {
        text.clone()
    }
}

impl From<Text> for String {
    fn from(text: Text) -> Self {
        text.as_str().to_owned()
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Text {}

impl PartialEq<str> for Text {
    fn eq(&self, other: &str) -> bool {
        self.as_str() == other
    }
}

impl PartialEq<&str> for Text {
    fn eq(&self, other: &&str) -> bool {
        self.as_str() == *other
    }
}

impl PartialEq<String> for Text {
    fn eq(&self, other: &String) -> bool {
        self.as_str() == other
    }
}

impl PartialEq<Text> for String {
    fn eq(&self, other: &Text) -> bool {
        self == other.as_str()
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

/// The values of `aud`, usually exactly one. Dereferences to a slice.
#[derive(Clone, PartialEq, Eq)]
pub struct Audience(OneOrMany);

#[derive(Clone, PartialEq, Eq)]
enum OneOrMany {
    One(Text),
    Many(Vec<Text>),
}

impl FromIterator<Text> for Audience {
    fn from_iter<I: IntoIterator<Item = Text>>(names: I) -> Self {
        let mut names = names.into_iter();
        match (names.next(), names.next()) {
            (Some(name), None) => Self(OneOrMany::One(name)),
            (first, second) => Self(OneOrMany::Many(
                first.into_iter().chain(second).chain(names).collect(),
            )),
        }
    }
}

impl Deref for Audience {
    type Target = [Text];

    fn deref(&self) -> &[Text] {
        match &self.0 {
            OneOrMany::One(name) => std::slice::from_ref(name),
            OneOrMany::Many(names) => names,
        }
    }
}

impl fmt::Debug for Audience {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slice_behaves_like_str() {
        let buffer = Arc::from("user-1 billing");
        let user = Text::slice(&buffer, 0..6);
        let out_of_range = Text::slice(&buffer, 20..21);
        assert_eq!((user.as_str(), &*out_of_range), ("user-1", ""));
        let same = Text::from("user-1");
        let other = Text::from("user-2");
        let owned = "user-1".to_owned();
        for equal in [user == "user-1", user == same, user == owned, owned == user] {
            assert!(equal);
        }
        assert_ne!(user, other);
        assert_eq!(format!("{user} {user:?}"), "user-1 \"user-1\"");
        assert_eq!(serde_json::to_string(&user).unwrap(), "\"user-1\"");
        assert_eq!(
            (String::from(user.clone()), user.len()),
            ("user-1".to_owned(), 6)
        );
    }

    #[test]
    fn audience_holds_any_number_of_names() {
        let audience =
            |names: &[&str]| -> Audience { names.iter().map(|name| Text::from(*name)).collect() };
        for names in [&["a"][..], &["a", "b"], &["a", "b", "c"], &[]] {
            let audience = audience(names);
            assert!(
                audience.iter().map(Text::as_str).eq(names.iter().copied()),
                "{audience:?}"
            );
        }
        assert_ne!(audience(&["a"]), audience(&["a", "a"]));
    }
}
