//! Native implementations of rate limiter scripts, which count within a time window that starts at
//! the first increment.

use super::call::ScriptCall;
use crate::commands::call::{CommandReply, parse_integer};
use crate::commands::counters;
use crate::commands::lifetime::TimeUnit;
use crate::error::CommandResult;
use crate::reply::Reply;
use curfew_model::command::CounterIncrement;
use curfew_stored::Lifetime;

/// The positions of a rate limiter script's arguments.
#[derive(Clone, Copy)]
pub(super) struct ArgumentLayout {
    /// If `None`, the amount is 1.
    pub(super) amount_index: Option<usize>,
    /// The position of the script argument that holds the window length, and that argument's time
    /// unit.
    pub(super) duration: (usize, TimeUnit),
    /// Whether the script discards a count that has no TTL, such as one left by a late `DECR`.
    pub(super) reset_if_no_ttl: bool,
}

async fn add(script: &ScriptCall<'_>, layout: ArgumentLayout) -> CommandResult<(i64, u64)> {
    let amount =
        (layout.amount_index).map_or(Ok(1), |index| parse_integer(script.argument(index)?))?;
    let ms = script.lifetime_ms(layout.duration.0, layout.duration.1)?;
    let increment = CounterIncrement {
        amount,
        initial_ttl_ms: Some(ms),
        reset_if_no_ttl: layout.reset_if_no_ttl,
    };
    let count = counters::add(script.call.store, script.keys[0], increment);
    Ok((count.await?, ms))
}

/// Replies with the new count.
pub(super) async fn increment(script: ScriptCall<'_>, layout: ArgumentLayout) -> CommandReply {
    Ok(Reply::Integer(add(&script, layout).await?.0))
}

/// Replies with the new count and the window's remaining milliseconds.
pub(super) async fn increment_with_ttl(
    script: ScriptCall<'_>,
    layout: ArgumentLayout,
) -> CommandReply {
    let (count, window_ms) = add(&script, layout).await?;
    // The increment has been applied, so ignore errors that would make the client retry.
    let stored = script.call.store.get(script.keys[0]).await;
    let remaining_ms = stored
        .map_or(Some(window_ms), |counter| counter?.ttl_ms)
        .unwrap_or(0);
    Ok(Reply::Array(vec![
        Reply::Integer(count),
        Reply::millis(remaining_ms),
    ]))
}

/// Like [`increment_with_ttl`], but also restarts the window if the first argument is `1`.
pub(super) async fn increment_with_restart(
    script: ScriptCall<'_>,
    layout: ArgumentLayout,
) -> CommandReply {
    if script.argument(0)? != b"1" {
        return increment_with_ttl(script, layout).await;
    }
    let key = script.keys[0];
    let ms = script.lifetime_ms(layout.duration.0, layout.duration.1)?;
    let transaction = script.call.store.atomically(async |store| {
        let increment = CounterIncrement {
            amount: 1,
            initial_ttl_ms: None,
            reset_if_no_ttl: layout.reset_if_no_ttl,
        };
        let count = counters::add(store, key, increment).await?;
        store.expire(key, Lifetime::Ms(ms)).await?;
        Ok(Reply::Array(vec![Reply::Integer(count), Reply::millis(ms)]))
    });
    transaction.await
}

/// Replies with the results of `GET` and `PTTL`.
pub(super) async fn get_with_ttl(script: ScriptCall<'_>) -> CommandReply {
    let stored = script.call.store.get(script.keys[0]).await?;
    let ttl = match &stored {
        None => Reply::Integer(-2),
        Some(stored) => stored.ttl_ms.map_or(Reply::Integer(-1), Reply::millis),
    };
    Ok(Reply::Array(vec![
        Reply::bytes_or_nil(stored.map(|counter| counter.value)),
        ttl,
    ]))
}
