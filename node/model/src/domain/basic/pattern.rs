//! Redis key patterns: `*`, `?`, `[abc]`, `[^a-z]`, and `\` to escape a character.

/// Returns whether `key` matches `pattern`. Runs in O(pattern length * key length) time.
pub fn matches_pattern(pattern: &[u8], key: &[u8]) -> bool {
    let mut rest = pattern;
    let mut pos = 0;
    // On a mismatch, backtrack by letting the last `*` consume one more byte. Earlier stars never
    // need to be revisited.
    let mut last_star = None;
    loop {
        if let [b'*', tail @ ..] = rest {
            last_star = Some((tail, pos));
            rest = tail;
            continue;
        }
        if pos == key.len() && rest.is_empty() {
            return true;
        }
        if let Some(tail) = key.get(pos).and_then(|byte| match_byte(rest, *byte)) {
            rest = tail;
            pos += 1;
            continue;
        }
        match &mut last_star {
            Some((tail, consumed)) if *consumed < key.len() => {
                *consumed += 1;
                rest = *tail;
                pos = *consumed;
            }
            _ => return false,
        }
    }
}

/// Matches one byte against the start of the pattern. Returns the rest of the pattern on success.
fn match_byte(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [b'?', rest @ ..] => Some(rest),
        [b'[', set @ ..] => match_set(set, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte).then_some(rest),
        [] => None,
    }
}

fn match_set(set: &[u8], byte: u8) -> Option<&[u8]> {
    let (is_negated, mut set) = match set {
        [b'^', set @ ..] => (true, set),
        set => (false, set),
    };
    let mut is_match = false;
    loop {
        set = match set {
            [b']', rest @ ..] => return (is_match != is_negated).then_some(rest),
            // The set has no closing bracket.
            [] => return (is_match != is_negated).then_some(set),
            [b'\\', literal, rest @ ..] => {
                is_match |= *literal == byte;
                rest
            }
            [from, b'-', to, rest @ ..] if *to != b']' => {
                is_match |= (*from.min(to)..=*from.max(to)).contains(&byte);
                rest
            }
            [literal, rest @ ..] => {
                is_match |= *literal == byte;
                rest
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matching_follows_redis_semantics() {
        for (pattern, key, expected) in [
            ("*", "", true),
            ("sess:*", "sess:abc", true),
            ("sess:*", "ses:abc", false),
            ("*abc*c", "xabcabc", true),
            ("a?c", "abc", true),
            ("a?c", "ac", false),
            ("h[ae]llo", "hello", true),
            ("h[^e]llo", "hello", false),
            ("h[a-c]llo", "hbllo", true),
            ("h[c-a]llo", "hbllo", true),
            ("a\\*", "a*", true),
            ("a\\*", "ab", false),
            ("[a", "a", true),
            ("", "", true),
            ("", "a", false),
            ("a", "", false),
        ] {
            assert_eq!(
                matches_pattern(pattern.as_bytes(), key.as_bytes()),
                expected,
                "{pattern} {key}"
            );
        }
    }

    #[test]
    fn many_wildcards_do_not_cause_exponential_backtracking() {
        let pattern = "*a".repeat(500);
        let key = "a".repeat(400) + "b";
        assert!(!matches_pattern(pattern.as_bytes(), key.as_bytes()));
    }
}
