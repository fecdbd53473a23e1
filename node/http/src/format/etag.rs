//! Parses the entity tags in `If-Match` and `If-None-Match` (RFC 9110, sections 8.8.3 and 13.1).

use actix_web::http::header::{HeaderMap, HeaderName, IF_MATCH, IF_NONE_MATCH};
use curfew_service::error::Problem;
use curfew_service::sessions::versions::ExpectedVersions;

pub(crate) fn from_version(version: u64) -> String {
    format!("\"{version}\"")
}

/// Parses `If-Match`. Weak tags and tags that are not version numbers never match.
pub(crate) fn if_match(headers: &HeaderMap) -> Result<ExpectedVersions, Problem> {
    let malformed =
        || Problem::invalid_field("If-Match must contain versions in quotes, for example \"3\"");
    let mut versions = None;
    for text in header_values(headers, &IF_MATCH) {
        let text = text.ok_or_else(malformed)?;
        if text.trim() == "*" {
            return Ok(ExpectedVersions(None));
        }
        let tags = parse_tags(text).ok_or_else(malformed)?;
        versions
            .get_or_insert_with(Vec::new)
            .extend(tags.iter().filter_map(Tag::version));
    }
    Ok(ExpectedVersions(versions))
}

/// Like [`if_match`], but also accepts `If-None-Match: *`, which matches only a resource that
/// doesn't exist yet (version 0).
pub(crate) fn parse_preconditions(headers: &HeaderMap) -> Result<ExpectedVersions, Problem> {
    let Some(tags) = headers.get(IF_NONE_MATCH) else {
        return if_match(headers);
    };
    if tags.as_bytes() == b"*" && !headers.contains_key(IF_MATCH) {
        Ok(ExpectedVersions::only(0))
    } else {
        Err(Problem::invalid_field(
            "If-None-Match must be * and cannot be combined with If-Match; to replace a specific version, send it in If-Match",
        ))
    }
}

/// Returns whether `If-None-Match` matches `etag`, using weak comparison.
pub(crate) fn is_not_modified(headers: &HeaderMap, etag: &str) -> bool {
    let matches_etag = |text: &str| {
        text.trim() == "*"
            || parse_tags(text)
                .is_some_and(|tags| tags.iter().any(|tag| etag.trim_matches('"') == tag.text))
    };
    header_values(headers, &IF_NONE_MATCH)
        .flatten()
        .any(matches_etag)
}

fn header_values<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = Option<&'a str>> {
    headers.get_all(name).map(|value| value.to_str().ok())
}

#[derive(PartialEq, Eq, Debug)]
struct Tag<'a> {
    is_weak: bool,
    text: &'a str,
}

impl Tag<'_> {
    /// Returns the version if this is a strong tag in canonical form.
    fn version(&self) -> Option<u64> {
        let version = self.text.parse().ok().filter(|_| !self.is_weak)?;
        (u64::to_string(&version) == self.text).then_some(version)
    }
}

/// Parses a list of tags, which may contain commas. Returns `None` if it is malformed.
fn parse_tags(text: &str) -> Option<Vec<Tag<'_>>> {
    const WHITESPACE: [char; 2] = [' ', '\t'];
    let mut tags = Vec::new();
    let mut rest = text;
    loop {
        rest = rest.trim_start_matches([' ', '\t', ',']);
        if rest.is_empty() {
            return Some(tags).filter(|tags| !tags.is_empty());
        }
        let (is_weak, tag) = rest
            .strip_prefix("W/")
            .map_or((false, rest), |tag| (true, tag));
        let (text, after) = tag.strip_prefix('"')?.split_once('"')?;
        rest = after.trim_start_matches(WHITESPACE);
        if !rest.is_empty() && !rest.starts_with(',') {
            return None;
        }
        tags.push(Tag { is_weak, text });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::HeaderValue;
    use proptest::prelude::*;

    fn headers(name: &HeaderName, values: &[&str]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(
                name.clone(),
                HeaderValue::from_str(value).expect("a header value"),
            );
        }
        headers
    }

    #[test]
    fn if_match_is_parsed_into_versions() {
        let parse = |values: &[&str]| if_match(&headers(&IF_MATCH, values));
        let versions = |values: &[&str]| parse(values).expect("tags").0;
        assert_eq!(versions(&[]), None);
        assert_eq!((versions(&["*"]), versions(&["\"1\"", "*"])), (None, None));
        assert_eq!(versions(&["\"3\""]), Some(vec![3]));
        assert_eq!(versions(&["\"3\", \"4\",,\"a,b\""]), Some(vec![3, 4]));
        assert_eq!(versions(&["\"3\"", "\"4\""]), Some(vec![3, 4]));
        for unmatchable_tag in [
            "W/\"3\"",
            "\"\"",
            "\"+3\"",
            "\"03\"",
            "\"99999999999999999999\"",
            "\"abc\"",
        ] {
            let expected = parse(&[unmatchable_tag]).expect("a tag");
            assert!(
                expected.is_specified() && !expected.allows(3),
                "{unmatchable_tag}"
            );
        }
        for malformed in ["3", "\"3", "", ",", "\"3\" \"4\"", "w/\"3\"", "'3'"] {
            assert!(parse(&[malformed]).is_err(), "{malformed:?}");
        }
    }

    #[test]
    fn if_none_match_accepts_weak_and_listed_tags() {
        let matches =
            |values: &[&str]| is_not_modified(&headers(&IF_NONE_MATCH, values), "\"abc\"");
        assert!(
            matches(&["\"abc\""])
                && matches(&["W/\"abc\""])
                && matches(&["\"x\", \"abc\""])
                && matches(&["*"])
                && matches(&["\"x\"", "\"abc\""])
        );
        assert!(!matches(&["\"abcd\""]) && !matches(&["abc"]) && !matches(&[""]) && !matches(&[]));
    }

    proptest! {
        #[test]
        fn tag_list_round_trips(texts in proptest::collection::vec("[!#-~]{0,6}", 1..5), weak: bool) {
            let prefix = if weak { "W/" } else { "" };
            let list = texts.iter().map(|text| format!("{prefix}\"{text}\"")).collect::<Vec<_>>().join(" , ");
            let expected: Vec<Tag<'_>> = texts.iter().map(|text| Tag { is_weak: weak, text }).collect();
            prop_assert_eq!(parse_tags(&list), Some(expected));
        }

        #[test]
        fn parsing_never_panics(text in ".*") {
            let _ = parse_tags(&text);
        }
    }
}
