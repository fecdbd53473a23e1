//! Native implementations of rate limiter scripts, which count within a time window that starts at
//! the first increment.

use super::call::ScriptCall;
use crate::commands::call::{CommandReply, integer};
use crate::commands::counters;
use crate::commands::lifetime::TimeUnit;
use crate::error::CommandResult;
use crate::reply::Reply;
use curfew_model::command::AddToCounter;
use curfew_service::stored::Lifetime;

/// The positions of a rate limiter script's arguments.
#[derive(Clone, Copy)]
pub(super) struct WindowArguments {
    /// If `None`, the amount is 1.
    pub(super) amount: Option<usize>,
    /// The index and unit of the window's duration.
    pub(super) length: (usize, TimeUnit),
    /// Whether the script discards a count that has no TTL, such as one left by a late `DECR`.
    pub(super) restarts: bool,
}

async fn add(script: &ScriptCall<'_>, at: WindowArguments) -> CommandResult<(i64, u64)> {
    let amount = (at.amount).map_or(Ok(1), |at| integer(script.argument(at)?))?;
    let ms = script.lifetime_ms(at.length.0, at.length.1)?;
    let increment = AddToCounter {
        amount,
        first_ttl_ms: Some(ms),
        restarts: at.restarts,
    };
    let count = counters::add(script.call.store, script.keys[0], increment);
    Ok((count.await?, ms))
}

/// Replies with the new count.
pub(super) async fn count(script: ScriptCall<'_>, at: WindowArguments) -> CommandReply {
    Ok(Reply::Integer(add(&script, at).await?.0))
}

/// Replies with the new count and the window's remaining milliseconds.
pub(super) async fn count_with_time(script: ScriptCall<'_>, at: WindowArguments) -> CommandReply {
    let (count, window_ms) = add(&script, at).await?;
    // The increment has been applied, so ignore errors that would make the client retry.
    let found = script.call.store.get(script.keys[0]).await;
    let left_ms = found.map_or(Some(window_ms), |it| it?.ttl_ms).unwrap_or(0);
    Ok(Reply::Array(vec![
        Reply::Integer(count),
        Reply::ms(left_ms),
    ]))
}

/// Like [`increment_with_ttl`], but also restarts the window if the first argument is `1`.
pub(super) async fn count_or_restart(script: ScriptCall<'_>, at: WindowArguments) -> CommandReply {
    if script.argument(0)? != b"1" {
        return count_with_time(script, at).await;
    }
    let (key, ms) = (
        script.keys[0],
        script.lifetime_ms(at.length.0, at.length.1)?,
    );
    let counted = script.call.store.atomically(async |store| {
        let increment = AddToCounter {
            amount: 1,
            first_ttl_ms: None,
            restarts: at.restarts,
        };
        let count = counters::add(store, key, increment).await?;
        store.expire(key, Lifetime::Ms(ms)).await?;
        Ok(Reply::Array(vec![Reply::Integer(count), Reply::ms(ms)]))
    });
    counted.await
}

/// Replies with the results of `GET` and `PTTL`.
pub(super) async fn read(script: ScriptCall<'_>) -> CommandReply {
    let found = script.call.store.get(script.keys[0]).await?;
    let left = match &found {
        None => Reply::Integer(-2),
        Some(found) => found.ttl_ms.map_or(Reply::Integer(-1), Reply::ms),
    };
    Ok(Reply::Array(vec![
        Reply::value(found.map(|it| it.value)),
        left,
    ]))
}
