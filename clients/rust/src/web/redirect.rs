//! Sends a browser to the login page, and back again.

use crate::Error;
use percent_encoding::{
    AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode,
};
use serde::{Deserialize, Serialize};

/// Characters that browsers strip from a URL or treat as a slash, or that end an HTML attribute.
const UNSAFE: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'\\')
    .add(b'"')
    .add(b'\'')
    .add(b'<')
    .add(b'>')
    .add(b'`');

/// A path on your own site, to which it is safe to redirect after a login.
///
/// As a handler's argument, it contains the `next` query parameter. You can also deserialize it
/// from a form field. A missing value, or one that could lead to another site, becomes `/`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(from = "String")]
pub struct ReturnPath(String);

impl ReturnPath {
    /// Returns the path, including its query string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn from_query(query: &str) -> Self {
        let value = query.split('&').find_map(|pair| pair.strip_prefix("next="));
        percent_decode_str(value.unwrap_or_default())
            .decode_utf8_lossy()
            .into_owned()
            .into()
    }
}

impl Default for ReturnPath {
    fn default() -> Self {
        Self("/".to_owned())
    }
}

impl From<String> for ReturnPath {
    fn from(text: String) -> Self {
        // A proxy can normalize `/.//host` to `//host`, so no segment may be empty.
        let path = text.split(['?', '#']).next().unwrap_or_default();
        if !path.starts_with('/')
            || path.contains("//")
            || path.contains(|c: char| c == '\\' || c.is_control())
        {
            return Self::default();
        }
        Self(utf8_percent_encode(&text, UNSAFE).to_string())
    }
}

/// Lets you pass the path to actix-web's `Redirect::to`.
impl From<ReturnPath> for std::borrow::Cow<'static, str> {
    fn from(path: ReturnPath) -> Self {
        path.0.into()
    }
}

#[derive(Clone)]
pub(crate) struct LoginUrl(String);

impl LoginUrl {
    pub(crate) fn parse(url: &str) -> Result<Self, Error> {
        let is_absolute = ["/", "https://", "http://"]
            .iter()
            .any(|prefix| url.starts_with(prefix));
        if !is_absolute
            || !url
                .bytes()
                .all(|byte| byte.is_ascii_graphic() && byte != b'#')
        {
            return Err(Error::settings(
                "the login URL must have the form /login or https://example.com/login",
            ));
        }
        Ok(Self(url.to_owned()))
    }

    /// Returns `None` for the login page itself, which would redirect forever.
    pub(super) fn location(&self, page: &str) -> Option<String> {
        let Self(url) = self;
        let separator = if url.contains('?') { '&' } else { '?' };
        let next = ReturnPath::from(page.to_owned());
        let next = utf8_percent_encode(next.as_str(), NON_ALPHANUMERIC);
        (page.split('?').next() != url.split('?').next())
            .then(|| format!("{url}{separator}next={next}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn return_path_stays_on_the_site() {
        for next in [
            "",
            "https://a.example",
            "//a.example",
            "/%5Ca.example",
            "/%09/a.example",
            "/.//a.example",
            "%20//a.example",
            "javascript:x",
        ] {
            assert_eq!(
                ReturnPath::from_query(&format!("next={next}")).as_str(),
                "/",
                "{next}"
            );
        }
        assert_eq!(
            ReturnPath::from("/é?\"\r\n".to_owned()).as_str(),
            "/%C3%A9?%22%0D%0A"
        );
    }

    #[test]
    fn page_survives_the_round_trip() {
        let login = LoginUrl::parse("/login?lang=en").unwrap();
        let page = "/a%20b?c=d+e&next=https://f.example";
        assert_eq!(
            ReturnPath::from_query(&login.location(page).unwrap()).as_str(),
            page
        );
        assert_eq!(login.location("/login?next=x"), None);
        assert!(
            ["", "login", "/a\n", "/#a"]
                .iter()
                .all(|url| LoginUrl::parse(url).is_err())
        );
    }
}
