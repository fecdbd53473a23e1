//! Pagination cursors, which mark where the next page begins. They are opaque to clients.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::{LogIndex, decode_exact};
use curfew_service::error::Problem;

/// The list that a cursor belongs to. Other lists reject the cursor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CursorKind {
    /// A user's sessions, by creation index.
    Sessions = 1,
    /// Revocations, by log index.
    Revocations = 2,
    /// API keys, by creation index.
    ApiKeys = 3,
    /// Audit records, by their index in the hash chain.
    Audit = 4,
    /// The sessions of a user or an IP address, newest first.
    NewestSessions = 5,
}

/// Encodes the cursor for the page after `index`.
pub(crate) fn encode(kind: CursorKind, index: LogIndex) -> String {
    let mut bytes = [kind as u8; 9];
    bytes[1..].copy_from_slice(&index.to_be_bytes());
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Decodes a cursor, rejecting it if it is malformed or of a different kind.
pub(crate) fn decode(kind: CursorKind, text: &str) -> Result<LogIndex, Problem> {
    let invalid = || {
        Problem::invalid_field(
            "cursor must be the next_cursor value from an earlier page of this list",
        )
    };
    let bytes: [u8; 9] = decode_exact(text).ok_or_else(invalid)?;
    let (tag, index) = bytes.split_first_chunk::<1>().ok_or_else(invalid)?;
    if tag != &[kind as u8] {
        return Err(invalid());
    }
    index
        .try_into()
        .map(LogIndex::from_be_bytes)
        .map_err(|_| invalid())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn cursor_is_valid_only_for_its_list(index: u64, text in ".*") {
            prop_assert_eq!(decode(CursorKind::Sessions, &encode(CursorKind::Sessions, index)).ok(), Some(index));
            prop_assert!(decode(CursorKind::Revocations, &encode(CursorKind::Sessions, index)).is_err());
            let _ = decode(CursorKind::Sessions, &text);
        }
    }
}
