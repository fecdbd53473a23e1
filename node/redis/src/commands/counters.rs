//! Counter commands, which work only on non-session keys.

use super::call::{CommandCall, CommandReply, is_option, parse_integer};
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use curfew_model::command::{CounterIncrement, Float};
use curfew_model::domain::RejectionKind;
use curfew_stored::StoredSessions;

/// The longest key prefix to include in an error.
const HINT_PREFIX_MAX_BYTES: usize = 24;

/// `INCR key`, `DECR key`, `INCRBY key n` and `DECRBY key n`
pub(crate) async fn incr_or_decr(call: CommandCall<'_>) -> CommandReply {
    let amount = call.args.get(2).map_or(Ok(1), parse_integer)?;
    let name = call.args.name();
    let amount = if is_option(name, "DECR") || is_option(name, "DECRBY") {
        amount.checked_neg()
    } else {
        Some(amount)
    };
    let amount = amount.ok_or(CommandError::new("ERR decrement would overflow"))?;
    let increment = CounterIncrement {
        amount,
        initial_ttl_ms: None,
        reset_if_no_ttl: false,
    };
    Ok(Reply::Integer(
        add(call.store, call.key(), increment).await?,
    ))
}

/// `INCRBYFLOAT key n` and `HINCRBYFLOAT key field n`
pub(crate) async fn add_float(call: CommandCall<'_>) -> CommandReply {
    let (name, field, amount) = match call.args.get(3) {
        None => ("INCRBYFLOAT", None, call.args.get(2)),
        amount => ("HINCRBYFLOAT", call.args.get(2), amount),
    };
    let amount = amount.and_then(Float::parse);
    let amount = amount.ok_or(CommandError::new("ERR value is not a valid float"))?;
    let sum = call
        .store
        .increment_float(call.key(), field, amount)
        .await?;
    let sum = sum.ok_or_else(|| session_key_error(name, call.key()))?;
    Ok(Reply::text(sum.to_string()))
}

/// Returns the new count.
pub(crate) async fn add(
    store: StoredSessions<'_>,
    key: &[u8],
    increment: CounterIncrement,
) -> CommandResult<i64> {
    let count = store.increment(key, increment).await?;
    count.ok_or_else(|| session_key_error("INCR", key))
}

fn session_key_error(command: &str, key: &[u8]) -> CommandError {
    CommandError::rejection(
        RejectionKind::Command,
        format!(
            "ERR {command} is not supported on session keys. Declare counters as non-session keys with `curfew applications fields NAME --plain PATTERN`{}",
            pattern_hint(key)
        ),
    )
}

/// Suggests a pattern for a key without revealing the parts that may be user data.
fn pattern_hint(key: &[u8]) -> String {
    // Better Auth keys its counters by IP address and path, with the same prefix as its sessions.
    if key.windows(2).any(|pair| pair == b"|/") {
        return "; this key matches `*|/*`".to_owned();
    }
    let is_word = |byte: &u8| byte.is_ascii_alphabetic() || b"_-".contains(byte);
    let prefix = &key[..key.len().min(HINT_PREFIX_MAX_BYTES)];
    let word_end = |from: usize| {
        from + prefix[from..]
            .iter()
            .take_while(|byte| is_word(byte))
            .count()
    };
    let mut end = word_end(0);
    // Include the next segment to distinguish `rack::attack:` counters from `rack:session:` keys.
    if prefix[end..].starts_with(b"::") {
        end = word_end(end + 2);
    }
    match key.get(end) {
        Some(b':') => format!(
            "; this key begins with `{}`. The pattern must not match any session key",
            key[..=end].escape_ascii()
        ),
        _ => String::new(),
    }
}
