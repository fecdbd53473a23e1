//! Counter commands, which work only on non-session keys.

use super::call::{CommandCall, CommandReply, integer, is_option};
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use curfew_model::command::AddToCounter;
use curfew_model::domain::RefusalKind;
use curfew_service::stored::StoredSessions;

/// The longest key prefix to include in an error.
const SHOWN_MAX_BYTES: usize = 24;

/// `INCR key`, `DECR key`, `INCRBY key n` and `DECRBY key n`
pub(crate) async fn count(call: CommandCall<'_>) -> CommandReply {
    let amount = call.words.get(2).map_or(Ok(1), integer)?;
    let name = call.words.name();
    let amount = match is_option(name, "DECR") || is_option(name, "DECRBY") {
        true => amount.checked_neg(),
        false => Some(amount),
    };
    let amount = amount.ok_or(CommandError::new("ERR decrement would overflow"))?;
    let increment = AddToCounter {
        amount,
        first_ttl_ms: None,
        restarts: false,
    };
    Ok(Reply::Integer(
        add(call.store, call.key(), increment).await?,
    ))
}

/// Returns the new count.
pub(crate) async fn add(
    store: StoredSessions<'_>,
    key: &[u8],
    increment: AddToCounter,
) -> CommandResult<i64> {
    let count = store.add(key, increment).await?;
    count.ok_or_else(|| {
        CommandError::refusal(RefusalKind::Command, format!(
            "ERR INCR is not supported on session keys. Declare counters as non-session keys with `curfew applications fields NAME --plain PATTERN`{}",
            hint(key)
        ))
    })
}

/// Suggests a pattern for a key without revealing the parts that may be user data.
fn hint(key: &[u8]) -> String {
    // Better Auth keys its counters by IP address and path, with the same prefix as its sessions.
    if key.windows(2).any(|it| it == b"|/") {
        return "; this key matches `*|/*`".to_owned();
    }
    let is_word = |it: &u8| it.is_ascii_alphabetic() || b"_-".contains(it);
    let shown = &key[..key.len().min(SHOWN_MAX_BYTES)];
    let word_end = |from: usize| from + shown[from..].iter().take_while(|it| is_word(it)).count();
    let mut word = word_end(0);
    // Include the next segment to distinguish `rack::attack:` counters from `rack:session:` keys.
    if shown[word..].starts_with(b"::") {
        word = word_end(word + 2);
    }
    match key.get(word) {
        Some(b':') => format!(
            "; this key begins with `{}`. The pattern must not match any session key",
            key[..=word].escape_ascii()
        ),
        _ => String::new(),
    }
}
