//! Parses cluster secrets.
//!
//! Secrets are separated by newlines, spaces, or commas. Byte-order marks, quotes, `NAME=`, and
//! invisible characters are stripped. Earlier releases treated them as part of the secret, so such
//! input yields the cleaned secrets followed by their legacy forms. Input that an earlier release
//! accepted is never rejected.

use super::secret_value::Secret;
use crate::config::text_file::{bare, decode, line_at};
use curfew_crypto::secret::{SECRET_MIN_BYTES, SECRETS_MAX};

/// Appended to error messages.
const REMEDY: &str = "`curfew secret new` creates a valid one";
/// The line lengths at which `openssl` and `base64` wrap their output.
const CUT_AT: [usize; 2] = [64, 76];

/// Parsed cluster secrets and a warning for the operator. The first secret is used for encryption.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClusterSecrets {
    pub(crate) secrets: Vec<Secret>,
    pub(crate) warning: Option<String>,
}

/// Parses 1 to [`SECRETS_MAX`] secrets. Errors never include a secret.
pub(crate) fn read(bytes: &[u8]) -> Result<ClusterSecrets, String> {
    let (mut secrets, warning) = match (read_bare(bytes), read_as_released(bytes)) {
        (Ok(bare), None) => (bare.secrets, bare.warning),
        (Ok(bare), Some(released)) if bare.secrets == released => (released, bare.warning),
        (Ok(bare), Some(released)) => combine_versions(bare, released),
        (Err(why), Some(released)) => (
            released,
            Some(format!(
                "{why}. The node uses the text unchanged, as earlier releases did"
            )),
        ),
        (Err(why), None) => return Err(why),
    };
    Ok(ClusterSecrets {
        secrets: secrets.drain(..).map(Secret::new).collect(),
        warning,
    })
}

/// Puts the cleaned secrets first so that they are used for encryption. The legacy forms are still
/// needed for existing data and for peers on earlier releases.
fn combine_versions(bare: BareSecrets, released: Vec<String>) -> (Vec<String>, Option<String>) {
    let more: Vec<_> = released
        .iter()
        .filter(|secret| !bare.secrets.contains(secret))
        .cloned()
        .collect();
    if bare.secrets.len() + more.len() > SECRETS_MAX {
        return (
            released,
            Some(format!(
                "has {} around the secrets. The node treats that as part of the secrets, as earlier releases did",
                bare.removed
            )),
        );
    }
    let warning = format!(
        "has {} around a secret. Earlier releases treated that as part of the secret, so the \
         node uses both forms. To fix this, once all nodes run this release, run `curfew secret \
         rewrap`, wait an hour, then save the bare secret on all nodes",
        bare.removed
    );
    (
        bare.secrets.into_iter().chain(more).collect(),
        Some(warning),
    )
}

/// Reads the secrets as earlier releases did. Signing keys are encrypted under them, so this
/// function must never change.
fn read_as_released(bytes: &[u8]) -> Option<Vec<String>> {
    let text = std::str::from_utf8(bytes).ok()?;
    let secrets = split(text);
    check(&secrets).is_none().then_some(secrets)
}

struct BareSecrets {
    secrets: Vec<String>,
    /// Describes the text stripped from the secrets.
    removed: String,
    warning: Option<String>,
}

fn read_bare(bytes: &[u8]) -> Result<BareSecrets, String> {
    let text = decode(bytes).map_err(|why| format!("{why}; {REMEDY}"))?;
    let without_comments: Vec<_> = text.lines().filter(|line| !is_comment(line)).collect();
    let in_json = in_json(&text);
    let whole = bare(in_json.as_deref().unwrap_or(&without_comments.join("\n")));
    let mut removed = whole.removed;
    if in_json.is_some() {
        removed.push("JSON");
    }
    if bytes.starts_with(b"\xef\xbb\xbf") {
        removed.push("a byte-order mark");
    }
    let mut secrets = Vec::new();
    for part in split(&whole.value) {
        let part = bare(&part);
        removed.extend(part.removed);
        secrets.extend((!part.value.is_empty()).then_some(part.value));
    }
    removed.sort_unstable();
    removed.dedup();
    if let Some(wrong) = check(&secrets) {
        return Err(describe(&wrong, &text, &secrets));
    }
    Ok(BareSecrets {
        warning: warning(&secrets),
        secrets,
        removed: removed.join(" and "),
    })
}

/// Extracts the secret from the output of `curfew secret new --json`.
fn in_json(text: &str) -> Option<String> {
    let object: serde_json::Map<String, serde_json::Value> = serde_json::from_str(text).ok()?;
    object.get("secret")?.as_str().map(str::to_owned)
}

/// A `#` followed by a space or the end of the line starts a comment. No earlier release accepted
/// input with such a line.
fn is_comment(line: &str) -> bool {
    line.trim_start()
        .strip_prefix('#')
        .is_some_and(|rest| rest.is_empty() || rest.starts_with(char::is_whitespace))
}

fn split(text: &str) -> Vec<String> {
    text.split(|c: char| c.is_whitespace() || c == ',')
        .filter(|part| !part.is_empty())
        .map(str::to_owned)
        .collect()
}

enum SecretFault {
    None,
    TooMany,
    Short(String),
    Twice(String),
}

fn check(secrets: &[String]) -> Option<SecretFault> {
    if secrets.is_empty() {
        return Some(SecretFault::None);
    }
    if secrets.len() > SECRETS_MAX {
        return Some(SecretFault::TooMany);
    }
    if let Some(short) = secrets
        .iter()
        .find(|secret| secret.len() < SECRET_MIN_BYTES)
    {
        return Some(SecretFault::Short(short.clone()));
    }
    (1..secrets.len())
        .find(|at| secrets[..*at].contains(&secrets[*at]))
        .map(|at| SecretFault::Twice(secrets[at].clone()))
}

fn describe(wrong: &SecretFault, text: &str, secrets: &[String]) -> String {
    let line = |secret: &str| {
        text.rfind(secret)
            .map_or_else(String::new, |at| format!("line {}: ", line_at(text, at)))
    };
    match wrong {
        SecretFault::None => format!("contains no secret: {REMEDY}"),
        SecretFault::TooMany => format!(
            "contains {} words, but at most {SECRETS_MAX} secrets are allowed: {REMEDY}",
            secrets.len()
        ),
        SecretFault::Short(short) if is_cut_into_lines(secrets) => {
            format!(
                "{}one secret was split across lines, and each line would count as a separate secret: {REMEDY}, on one line",
                line(short)
            )
        }
        SecretFault::Short(short) => {
            format!(
                "{}a secret needs at least {SECRET_MIN_BYTES} characters, but this one has {}: {REMEDY}",
                line(short),
                short.chars().count()
            )
        }
        SecretFault::Twice(secret) => {
            format!("{}contains the same secret twice: remove one", line(secret))
        }
    }
}

/// Returns a warning for secrets that are valid but suspicious.
fn warning(secrets: &[String]) -> Option<String> {
    if is_cut_into_lines(secrets) {
        return Some(format!(
            "contains {} secrets, one per line, and the first one is used for encryption. If one \
             secret was split across lines, it works only as long as every node has the same \
             lines; `curfew secret new` creates a secret on one line",
            secrets.len()
        ));
    }
    let beyond_ascii = secrets.iter().any(|secret| !secret.is_ascii());
    beyond_ascii.then(|| format!("contains non-ASCII characters, which programs encode in different ways, but every node needs the same bytes: {REMEDY}"))
}

/// Whether the secrets look like a single base64 value wrapped across lines.
fn is_cut_into_lines(secrets: &[String]) -> bool {
    let [full @ .., last] = secrets else {
        return false;
    };
    let Some(length) = full.first().map(String::len) else {
        return false;
    };
    let is_base64 = |text: &String| {
        text.trim_end_matches('=')
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'/'))
    };
    CUT_AT.contains(&length)
        && full.iter().all(|line| line.len() == length)
        && last.len() <= length
        && secrets.iter().all(is_base64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ONE: &str = "0123456789abcdef0123456789abcdef";
    const TWO: &str = "fedcba9876543210fedcba9876543210";

    fn secrets(text: &str) -> Vec<String> {
        read(text.as_bytes())
            .unwrap()
            .secrets
            .iter()
            .map(|secret| secret.reveal().to_owned())
            .collect()
    }

    #[test]
    fn clean_secrets_are_read_without_a_warning() {
        for (text, expected) in [
            (format!("{ONE}\n"), vec![ONE]),
            (format!("{ONE}\r\n\r\n"), vec![ONE]),
            (format!("{TWO}\n{ONE}\n"), vec![TWO, ONE]),
            (format!("{ONE},{TWO}"), vec![ONE, TWO]),
            (format!(" {ONE}\u{a0}"), vec![ONE]),
        ] {
            assert_eq!(
                (secrets(&text), read(text.as_bytes()).unwrap().warning),
                (expected.iter().map(ToString::to_string).collect(), None),
                "{text:?}"
            );
        }
    }

    /// Earlier releases use the legacy form, and signing keys may be encrypted with it.
    #[test]
    fn surrounded_secret_is_held_in_both_readings() {
        for text in [
            format!("\u{feff}{ONE}"),
            format!("\"{ONE}\""),
            format!("\u{201c}{ONE}\u{201d}"),
            format!("CURFEW_CLUSTER_SECRET={ONE}"),
            format!("CURFEW_CLUSTER_SECRET='{ONE}'"),
            format!("{ONE}\u{200b}"),
            format!("{{\"secret\":\"{ONE}\"}}"),
        ] {
            assert_eq!(secrets(&format!("{text}\r\n")), [ONE, &text], "{text:?}");
            let warning = read(text.as_bytes()).unwrap().warning.unwrap();
            assert!(
                warning.contains("curfew secret rewrap") && !warning.contains(ONE),
                "{warning}"
            );
        }
        assert_eq!(
            secrets(&format!("\u{feff}{ONE}\n{TWO}")),
            [ONE, TWO, &format!("\u{feff}{ONE}")]
        );
        assert_eq!(
            secrets(&format!("\"{ONE}\"\n\"{TWO}\"")),
            [ONE, TWO, &format!("\"{ONE}\""), &format!("\"{TWO}\"")]
        );
    }

    #[test]
    fn newly_supported_formats_yield_one_secret() {
        assert_eq!(
            secrets(&format!("export CURFEW_CLUSTER_SECRET=\"{ONE}\"\n")),
            [ONE]
        );
        assert_eq!(secrets(&format!("CURFEW_CLUSTER_SECRET = {ONE}\n")), [ONE]);
        assert_eq!(
            secrets(&format!("# old\n{ONE}\n# new, since May\n{TWO}\n")),
            [ONE, TWO]
        );
        let utf16: Vec<u8> = format!("\u{feff}{ONE}\r\n")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        assert_eq!(
            read(&utf16),
            Ok(ClusterSecrets {
                secrets: vec![Secret::new(ONE.to_owned())],
                warning: None
            })
        );
    }

    #[test]
    fn unusable_secrets_are_refused_with_line_and_remedy() {
        let line = "A".repeat(64);
        for (text, needles) in [
            (
                String::new(),
                &["contains no secret", "curfew secret new"][..],
            ),
            (" \r\n\"\"\n".to_owned(), &["contains no secret"]),
            (
                format!("{ONE}\ntoo-short\n"),
                &["line 2", "at least 32", "has 9", "curfew secret new"],
            ),
            (
                format!("{line}\nQUJD\n"),
                &["line 2", "split across lines", "curfew secret new"],
            ),
            (format!("{ONE}\n{TWO}\n{ONE}\n"), &["line 3", "twice"]),
            ("x ".repeat(9), &["9 words", "at most 8"]),
        ] {
            let refusal = read(text.as_bytes()).unwrap_err();
            assert!(
                needles.iter().all(|needle| refusal.contains(needle)),
                "{text:?}: {refusal}"
            );
            assert!(
                !refusal.contains(ONE) && !refusal.contains("too-short"),
                "{refusal}"
            );
        }
        assert!(read(&[0xfc; 40]).unwrap_err().contains("line 1"));
    }

    /// The output of `openssl rand -base64 96` is indistinguishable from two 48-byte secrets.
    #[test]
    fn wrapped_secret_stays_a_list_of_secrets() {
        let (first, second) = ("Kg".repeat(32), "bg".repeat(32));
        let read = read(format!("{first}\n{second}\n").as_bytes()).unwrap();
        assert_eq!(read.secrets, [Secret::new(first), Secret::new(second)]);
        assert!(read.warning.unwrap().contains("split across lines"));
    }

    proptest! {
        #[test]
        fn no_bytes_panic(bytes: Vec<u8>) {
            let _ = read(&bytes);
        }

        /// Every legacy secret remains available, and the first one, possibly cleaned, still
        /// encrypts.
        #[test]
        fn released_secrets_stay(parts in prop::collection::vec("[\"'\u{feff}\u{200b}\u{201c}=A-Z]{0,3}[A-Za-z0-9+/=\u{e4}]{20,40}[\"'\u{201d}]{0,2}", 1..5),
            between in "[\\n, \u{a0}]{1,2}")
        {
            let text = parts.join(&between);
            if let Some(released) = read_as_released(text.as_bytes()) {
                let now = secrets(&text);
                prop_assert!(released.iter().all(|secret| now.contains(secret)));
                prop_assert!(now[0] == released[0] || bare(&released[0]).value.contains(&now[0]), "{text:?}");
                prop_assert!(now.len() <= SECRETS_MAX);
            }
        }

        #[test]
        fn clean_secret_comes_back_unchanged(secret in "[!#-&(-+.-_a-~]{32,90}") {
            prop_assume!(bare(&secret).removed.is_empty());
            prop_assert_eq!(secrets(&secret), [secret]);
        }
    }
}
