//! Parses cluster secrets.
//!
//! Secrets are separated by newlines, spaces, or commas. Byte-order marks, quotes, `NAME=`, and
//! invisible characters are stripped. Earlier releases treated them as part of the secret, so such
//! input yields the cleaned secrets followed by their legacy forms. Input that an earlier release
//! accepted is never rejected.

use super::secret_value::Secret;
use crate::config::text_file::{clean_value, decode, line_number};
use curfew_crypto::secret::{SECRET_MIN_BYTES, SECRETS_MAX};

/// Appended to error messages.
const REMEDY: &str = "`curfew secret new` creates a valid one";
/// The line lengths at which `openssl` and `base64` wrap their output.
const WRAP_WIDTHS: [usize; 2] = [64, 76];

/// Parsed cluster secrets and a warning for the operator. The first secret is used for encryption.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClusterSecrets {
    pub(crate) secrets: Vec<Secret>,
    pub(crate) warning: Option<String>,
}

/// Parses 1 to [`SECRETS_MAX`] secrets. Errors never include a secret.
pub(crate) fn parse(bytes: &[u8]) -> Result<ClusterSecrets, String> {
    let (mut secrets, warning) = match (parse_cleaned(bytes), parse_legacy(bytes)) {
        (Ok(cleaned), None) => (cleaned.secrets, cleaned.warning),
        (Ok(cleaned), Some(legacy)) if cleaned.secrets == legacy => (legacy, cleaned.warning),
        (Ok(cleaned), Some(legacy)) => merge_legacy_secrets(cleaned, legacy),
        (Err(reason), Some(legacy)) => (
            legacy,
            Some(format!(
                "{reason}. The node uses the text unchanged, as earlier releases did"
            )),
        ),
        (Err(reason), None) => return Err(reason),
    };
    Ok(ClusterSecrets {
        secrets: secrets.drain(..).map(Secret::new).collect(),
        warning,
    })
}

/// Puts the cleaned secrets first so that they are used for encryption. The legacy forms are still
/// needed for existing data and for peers on earlier releases.
fn merge_legacy_secrets(
    cleaned: CleanedSecrets,
    legacy: Vec<String>,
) -> (Vec<String>, Option<String>) {
    let legacy_only: Vec<_> = legacy
        .iter()
        .filter(|secret| !cleaned.secrets.contains(secret))
        .cloned()
        .collect();
    if cleaned.secrets.len() + legacy_only.len() > SECRETS_MAX {
        return (
            legacy,
            Some(format!(
                "has {} around the secrets. The node treats that as part of the secrets, as earlier releases did",
                cleaned.removed
            )),
        );
    }
    let warning = format!(
        "has {} around a secret. Earlier releases treated that as part of the secret, so the \
         node uses both forms. To fix this, once all nodes run this release, run `curfew secret \
         rewrap`, wait an hour, then save the bare secret on all nodes",
        cleaned.removed
    );
    (
        cleaned.secrets.into_iter().chain(legacy_only).collect(),
        Some(warning),
    )
}

/// Reads the secrets as earlier releases did. Signing keys are encrypted under them, so this
/// function must never change.
fn parse_legacy(bytes: &[u8]) -> Option<Vec<String>> {
    let text = std::str::from_utf8(bytes).ok()?;
    let secrets = split(text);
    find_error(&secrets).is_none().then_some(secrets)
}

struct CleanedSecrets {
    secrets: Vec<String>,
    /// Describes the text stripped from the secrets.
    removed: String,
    warning: Option<String>,
}

fn parse_cleaned(bytes: &[u8]) -> Result<CleanedSecrets, String> {
    let text = decode(bytes).map_err(|reason| reason.to_string())?;
    let without_comments: Vec<_> = text.lines().filter(|line| !is_comment(line)).collect();
    let json_secret = extract_json_secret(&text);
    let cleaned = clean_value(
        json_secret
            .as_deref()
            .unwrap_or(&without_comments.join("\n")),
    );
    let mut removed = cleaned.removed;
    if json_secret.is_some() {
        removed.push("JSON");
    }
    if bytes.starts_with(b"\xef\xbb\xbf") {
        removed.push("a byte-order mark");
    }
    let mut secrets = Vec::new();
    for part in split(&cleaned.value) {
        let part = clean_value(&part);
        removed.extend(part.removed);
        secrets.extend((!part.value.is_empty()).then_some(part.value));
    }
    removed.sort_unstable();
    removed.dedup();
    if let Some(error) = find_error(&secrets) {
        return Err(describe_error(&error, &text, &secrets));
    }
    Ok(CleanedSecrets {
        warning: warning(&secrets),
        secrets,
        removed: removed.join(" and "),
    })
}

/// Extracts the secret from the output of `curfew secret new --json`.
fn extract_json_secret(text: &str) -> Option<String> {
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

enum SecretListError {
    Empty,
    TooMany,
    TooShort(String),
    Duplicate(String),
}

fn find_error(secrets: &[String]) -> Option<SecretListError> {
    if secrets.is_empty() {
        return Some(SecretListError::Empty);
    }
    if secrets.len() > SECRETS_MAX {
        return Some(SecretListError::TooMany);
    }
    if let Some(short) = secrets
        .iter()
        .find(|secret| secret.len() < SECRET_MIN_BYTES)
    {
        return Some(SecretListError::TooShort(short.clone()));
    }
    (1..secrets.len())
        .find(|index| secrets[..*index].contains(&secrets[*index]))
        .map(|index| SecretListError::Duplicate(secrets[index].clone()))
}

fn describe_error(error: &SecretListError, text: &str, secrets: &[String]) -> String {
    let line_prefix = |secret: &str| {
        text.rfind(secret).map_or_else(String::new, |offset| {
            format!("line {}: ", line_number(text, offset))
        })
    };
    match error {
        SecretListError::Empty => format!("contains no secret: {REMEDY}"),
        SecretListError::TooMany => format!(
            "contains {} words, but at most {SECRETS_MAX} secrets are allowed: {REMEDY}",
            secrets.len()
        ),
        SecretListError::TooShort(short) if is_line_wrapped(secrets) => {
            format!(
                "{}one secret was split across lines, and each line would count as a separate secret: {REMEDY}, on one line",
                line_prefix(short)
            )
        }
        SecretListError::TooShort(short) => {
            format!(
                "{}a secret needs at least {SECRET_MIN_BYTES} characters, but this one has {}: {REMEDY}",
                line_prefix(short),
                short.chars().count()
            )
        }
        SecretListError::Duplicate(secret) => {
            format!(
                "{}contains the same secret twice: remove one",
                line_prefix(secret)
            )
        }
    }
}

/// Returns a warning for secrets that are valid but suspicious.
fn warning(secrets: &[String]) -> Option<String> {
    if is_line_wrapped(secrets) {
        return Some(format!(
            "contains {} secrets, one per line, and the first one is used for encryption. If one \
             secret was split across lines, it works only as long as every node has the same \
             lines; `curfew secret new` creates a secret on one line",
            secrets.len()
        ));
    }
    let has_non_ascii = secrets.iter().any(|secret| !secret.is_ascii());
    has_non_ascii.then(|| format!("contains non-ASCII characters, which programs encode in different ways, but every node needs the same bytes: {REMEDY}"))
}

/// Whether the secrets look like a single base64 value wrapped across lines.
fn is_line_wrapped(secrets: &[String]) -> bool {
    let [full_lines @ .., last] = secrets else {
        return false;
    };
    let Some(length) = full_lines.first().map(String::len) else {
        return false;
    };
    let is_base64 = |text: &String| {
        text.trim_end_matches('=')
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'/'))
    };
    WRAP_WIDTHS.contains(&length)
        && full_lines.iter().all(|line| line.len() == length)
        && last.len() <= length
        && secrets.iter().all(is_base64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SECRET_A: &str = "0123456789abcdef0123456789abcdef";
    const SECRET_B: &str = "fedcba9876543210fedcba9876543210";

    fn secrets(text: &str) -> Vec<String> {
        parse(text.as_bytes())
            .unwrap()
            .secrets
            .iter()
            .map(|secret| secret.reveal().to_owned())
            .collect()
    }

    #[test]
    fn clean_secrets_are_read_without_a_warning() {
        for (text, expected) in [
            (format!("{SECRET_A}\n"), vec![SECRET_A]),
            (format!("{SECRET_A}\r\n\r\n"), vec![SECRET_A]),
            (
                format!("{SECRET_B}\n{SECRET_A}\n"),
                vec![SECRET_B, SECRET_A],
            ),
            (format!("{SECRET_A},{SECRET_B}"), vec![SECRET_A, SECRET_B]),
            (format!(" {SECRET_A}\u{a0}"), vec![SECRET_A]),
        ] {
            assert_eq!(
                (secrets(&text), parse(text.as_bytes()).unwrap().warning),
                (expected.iter().map(ToString::to_string).collect(), None),
                "{text:?}"
            );
        }
    }

    /// Earlier releases did not strip quotes and other extra text from a secret. The unstripped
    /// secret must stay available to decrypt existing signing keys.
    #[test]
    fn secret_with_extra_text_yields_cleaned_and_legacy_forms() {
        for text in [
            format!("\u{feff}{SECRET_A}"),
            format!("\"{SECRET_A}\""),
            format!("\u{201c}{SECRET_A}\u{201d}"),
            format!("CURFEW_CLUSTER_SECRET={SECRET_A}"),
            format!("CURFEW_CLUSTER_SECRET='{SECRET_A}'"),
            format!("{SECRET_A}\u{200b}"),
            format!("{{\"secret\":\"{SECRET_A}\"}}"),
        ] {
            assert_eq!(
                secrets(&format!("{text}\r\n")),
                [SECRET_A, &text],
                "{text:?}"
            );
            let warning = parse(text.as_bytes()).unwrap().warning.unwrap();
            assert!(
                warning.contains("curfew secret rewrap") && !warning.contains(SECRET_A),
                "{warning}"
            );
        }
        assert_eq!(
            secrets(&format!("\u{feff}{SECRET_A}\n{SECRET_B}")),
            [SECRET_A, SECRET_B, &format!("\u{feff}{SECRET_A}")]
        );
        assert_eq!(
            secrets(&format!("\"{SECRET_A}\"\n\"{SECRET_B}\"")),
            [
                SECRET_A,
                SECRET_B,
                &format!("\"{SECRET_A}\""),
                &format!("\"{SECRET_B}\"")
            ]
        );
    }

    #[test]
    fn newly_supported_formats_yield_one_secret() {
        assert_eq!(
            secrets(&format!("export CURFEW_CLUSTER_SECRET=\"{SECRET_A}\"\n")),
            [SECRET_A]
        );
        assert_eq!(
            secrets(&format!("CURFEW_CLUSTER_SECRET = {SECRET_A}\n")),
            [SECRET_A]
        );
        assert_eq!(
            secrets(&format!(
                "# old\n{SECRET_A}\n# new, since May\n{SECRET_B}\n"
            )),
            [SECRET_A, SECRET_B]
        );
        let utf16: Vec<u8> = format!("\u{feff}{SECRET_A}\r\n")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        assert_eq!(
            parse(&utf16),
            Ok(ClusterSecrets {
                secrets: vec![Secret::new(SECRET_A.to_owned())],
                warning: None
            })
        );
    }

    #[test]
    fn invalid_secret_error_includes_line_and_fix() {
        let line = "A".repeat(64);
        for (text, needles) in [
            (
                String::new(),
                &["contains no secret", "curfew secret new"][..],
            ),
            (" \r\n\"\"\n".to_owned(), &["contains no secret"]),
            (
                format!("{SECRET_A}\ntoo-short\n"),
                &["line 2", "at least 32", "has 9", "curfew secret new"],
            ),
            (
                format!("{line}\nQUJD\n"),
                &["line 2", "split across lines", "curfew secret new"],
            ),
            (
                format!("{SECRET_A}\n{SECRET_B}\n{SECRET_A}\n"),
                &["line 3", "twice"],
            ),
            ("x ".repeat(9), &["9 words", "at most 8"]),
        ] {
            let message = parse(text.as_bytes()).unwrap_err();
            assert!(
                needles.iter().all(|needle| message.contains(needle)),
                "{text:?}: {message}"
            );
            assert!(
                !message.contains(SECRET_A) && !message.contains("too-short"),
                "{message}"
            );
        }
        assert!(parse(&[0xfc; 40]).unwrap_err().contains("line 1"));
    }

    /// The output of `openssl rand -base64 96` is indistinguishable from two 48-byte secrets.
    #[test]
    fn line_wrapped_secret_is_parsed_as_list_with_warning() {
        let first = "Kg".repeat(32);
        let second = "bg".repeat(32);
        let parsed = parse(format!("{first}\n{second}\n").as_bytes()).unwrap();
        assert_eq!(parsed.secrets, [Secret::new(first), Secret::new(second)]);
        assert!(parsed.warning.unwrap().contains("split across lines"));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>) {
            let _ = parse(&bytes);
        }

        /// Every legacy secret remains available, and the first one, possibly cleaned, still
        /// encrypts.
        #[test]
        fn legacy_secrets_are_preserved(parts in prop::collection::vec("[\"'\u{feff}\u{200b}\u{201c}=A-Z]{0,3}[A-Za-z0-9+/=\u{e4}]{20,40}[\"'\u{201d}]{0,2}", 1..5),
            separator in "[\\n, \u{a0}]{1,2}")
        {
            let text = parts.join(&separator);
            if let Some(legacy) = parse_legacy(text.as_bytes()) {
                let parsed = secrets(&text);
                prop_assert!(legacy.iter().all(|secret| parsed.contains(secret)));
                prop_assert!(parsed[0] == legacy[0] || clean_value(&legacy[0]).value.contains(&parsed[0]), "{text:?}");
                prop_assert!(parsed.len() <= SECRETS_MAX);
            }
        }

        #[test]
        fn clean_secret_is_unchanged(secret in "[!#-&(-+.-_a-~]{32,90}") {
            prop_assume!(clean_value(&secret).removed.is_empty());
            prop_assert_eq!(secrets(&secret), [secret]);
        }
    }
}
