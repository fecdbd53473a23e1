//! Prevents shared caches from serving one user's response to other users.

/// Directives that explicitly allow or forbid shared caching.
const EXPLICIT_DIRECTIVES: [&str; 4] = ["public", "s-maxage", "private", "no-store"];

/// Returns the headers to append to a response, given the `Cache-Control` values that the service
/// set.
pub(super) fn headers<'a>(
    has_user: bool,
    cache_control: impl Iterator<Item = &'a [u8]>,
) -> &'static [(&'static str, &'static str)] {
    const VARY: (&str, &str) = ("vary", "Cookie, Authorization");
    let is_explicit = cache_control
        .flat_map(|value| value.split(|byte| *byte == b','))
        .filter_map(|directive| directive.split(|byte| *byte == b'=').next())
        .any(|name| {
            let matches_name =
                |directive: &&str| name.trim_ascii().eq_ignore_ascii_case(directive.as_bytes());
            EXPLICIT_DIRECTIVES.iter().any(matches_name)
        });
    if has_user && !is_explicit {
        &[VARY, ("cache-control", "private")]
    } else {
        &[VARY]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authenticated_response_is_private_by_default() {
        for (has_user, cache_control, is_private) in [
            (true, "", true),
            (true, "max-age=60", true),
            (true, "max-age=60, Public", false),
            (true, "s-maxage=5", false),
            (true, "no-store", false),
            (false, "", false),
        ] {
            let extra_headers = headers(has_user, [cache_control.as_bytes()].into_iter());
            assert_eq!(extra_headers[0].0, "vary");
            assert_eq!(extra_headers.len() == 2, is_private, "{cache_control}");
        }
    }
}
