//! Sanitizes caller-supplied strings so that errors and logs can quote them.

use curfew_consensus::raft::INVITATION_PREFIX;
use curfew_crypto::tokens::API_KEY_PREFIX;
use curfew_model::domain::SESSION_TOKEN_PREFIX;
use serde_path_to_error::Segment;

/// Returns whether `text` looks like a JWT.
pub fn is_jwt(text: &str) -> bool {
    text.starts_with("eyJ") && text.matches('.').count() == 2
}

/// Returns whether `text` appears to contain a credential.
pub fn contains_credential(text: &str) -> bool {
    let has_curfew_prefix = [SESSION_TOKEN_PREFIX, API_KEY_PREFIX, INVITATION_PREFIX]
        .iter()
        .any(|prefix| text.contains(prefix));
    is_jwt(text) || has_curfew_prefix || text.to_ascii_lowercase().starts_with("bearer ")
}

/// Makes a caller-supplied name safe to quote by truncating it, replacing control characters, and
/// redacting credentials.
pub fn sanitize_name(name: &str) -> String {
    const NAME_MAX_CHARS: usize = 64;
    if contains_credential(name) {
        return "(a credential)".to_owned();
    }
    name.chars()
        .take(NAME_MAX_CHARS)
        .map(|c| if c.is_control() { '?' } else { c })
        .collect()
}

/// Formats a JSON path, such as `factors[0].method`.
pub(super) fn format_path(path: &[Segment]) -> String {
    let mut text = String::new();
    for segment in path {
        match segment {
            Segment::Seq { index } => text += &format!("[{index}]"),
            Segment::Map { key } if text.is_empty() => text += &sanitize_name(key),
            Segment::Map { key } => text += &format!(".{}", sanitize_name(key)),
            Segment::Enum { .. } | Segment::Unknown => {}
        }
    }
    text
}
