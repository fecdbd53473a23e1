//! Native implementations of lock library scripts. The first argument is the value that identifies
//! the client's lock.

use super::call::ScriptCall;
use crate::commands::call::{CommandReply, parse_integer};
use crate::commands::lifetime::TimeUnit;
use crate::error::CommandResult;
use crate::reply::Reply;
use curfew_stored::{Condition, Lifetime, StoredSessions, StoredValue};

/// How a script reports success or failure.
#[derive(Clone, Copy)]
pub(super) enum ReplyFormat {
    /// The number of keys, or 0.
    Count,
    /// `OK`, or nil.
    Status,
}

/// Which existing locks a client may take over.
#[derive(Clone, Copy)]
pub(super) enum TakeoverPolicy {
    Never,
    /// Locks that hold the client's token.
    SameToken,
    /// Locks that share a prefix with the client's token. The second argument is the prefix length.
    SamePrefix,
}

impl ScriptCall<'_> {
    fn reply(&self, format: ReplyFormat, succeeded: bool) -> Reply {
        match (format, succeeded) {
            (ReplyFormat::Count, _) => Reply::count(if succeeded { self.keys.len() } else { 0 }),
            (ReplyFormat::Status, true) => Reply::OK,
            (ReplyFormat::Status, false) => Reply::Nil,
        }
    }

    async fn read_locks(
        &self,
        store: StoredSessions<'_>,
    ) -> CommandResult<Vec<Option<StoredValue>>> {
        let mut locks = Vec::new();
        for key in &self.keys {
            locks.push(store.get(key).await?);
        }
        Ok(locks)
    }

    /// Returns the locks if the client holds them all.
    async fn held_locks(
        &self,
        store: StoredSessions<'_>,
    ) -> CommandResult<Option<Vec<StoredValue>>> {
        let token = self.argument(0)?;
        let locks = self.read_locks(store).await?.into_iter();
        Ok(locks
            .map(|lock| lock.filter(|lock| lock.value == token))
            .collect())
    }
}

/// Acquires either all of the locks or none.
pub(super) async fn acquire(
    script: ScriptCall<'_>,
    takeover: TakeoverPolicy,
    format: ReplyFormat,
) -> CommandReply {
    let token = script.argument(0)?;
    let (prefix_len, ttl_index) = match takeover {
        TakeoverPolicy::SamePrefix => {
            (usize::try_from(parse_integer(script.argument(1)?)?).ok(), 2)
        }
        TakeoverPolicy::Never | TakeoverPolicy::SameToken => (None, 1),
    };
    let lifetime = Lifetime::Ms(script.lifetime_ms(ttl_index, TimeUnit::Milliseconds)?);
    let may_take = |lock: &StoredValue| match takeover {
        TakeoverPolicy::Never => false,
        TakeoverPolicy::SameToken => lock.value == token,
        TakeoverPolicy::SamePrefix => lock
            .value
            .starts_with(prefix_len.and_then(|len| token.get(..len)).unwrap_or(token)),
    };
    let transaction = script.call.store.atomically(async |store| {
        let locks = script.read_locks(store).await?;
        let is_free = locks.iter().all(Option::is_none)
            || locks.iter().all(|lock| lock.as_ref().is_some_and(may_take));
        for key in script.keys.iter().filter(|_| is_free) {
            store.put(key, token, lifetime, Condition::Always).await?;
        }
        Ok(script.reply(format, is_free))
    });
    transaction.await
}

/// Sets the locks' TTL to the second argument, if the client holds them all.
pub(super) async fn refresh(script: ScriptCall<'_>, format: ReplyFormat) -> CommandReply {
    let lifetime = Lifetime::Ms(script.lifetime_ms(1, TimeUnit::Milliseconds)?);
    let transaction = script.call.store.atomically(async |store| {
        let is_held = script.held_locks(store).await?.is_some();
        for key in script.keys.iter().filter(|_| is_held) {
            store.expire(key, lifetime).await?;
        }
        Ok(script.reply(format, is_held))
    });
    transaction.await
}

/// Adds to a lock's existing TTL if the third argument is `0`, and replaces it otherwise.
pub(super) async fn extend(script: ScriptCall<'_>) -> CommandReply {
    let ms = parse_integer(script.argument(1)?)?;
    let is_additive = script.argument(2)? == b"0";
    let transaction = script.call.store.atomically(async |store| {
        let Some(remaining_ms) = script
            .held_locks(store)
            .await?
            .and_then(|locks| locks[0].ttl_ms)
        else {
            return Ok(false.into());
        };
        let new_ms = if is_additive { remaining_ms } else { 0 }.saturating_add_signed(ms);
        if new_ms > 0 {
            store.expire(script.keys[0], Lifetime::Ms(new_ms)).await?;
        }
        Ok(true.into())
    });
    transaction.await
}

/// Deletes the locks that the client holds, and counts them.
pub(super) async fn release_each(script: ScriptCall<'_>) -> CommandReply {
    let token = script.argument(0)?;
    let transaction = script.call.store.atomically(async |store| {
        let mut count = 0;
        for key in &script.keys {
            count += usize::from(store.remove_if_equal(key, token).await?);
        }
        Ok(Reply::count(count))
    });
    transaction.await
}

/// Deletes the locks if the client holds them all.
pub(super) async fn release_all(script: ScriptCall<'_>) -> CommandReply {
    let transaction = script.call.store.atomically(async |store| {
        let is_held = script.held_locks(store).await?.is_some();
        if is_held {
            store.remove(&script.keys).await?;
        }
        Ok(script.reply(ReplyFormat::Status, is_held))
    });
    transaction.await
}

/// Returns 1 if it has deleted the lock, 0 if another client holds the lock, and -1 if the lock is free.
pub(super) async fn release_with_status(script: ScriptCall<'_>) -> CommandReply {
    let key = script.keys[0];
    let token = script.argument(0)?;
    let transaction = script.call.store.atomically(async |store| {
        Ok(match store.get(key).await? {
            None => Reply::Integer(-1),
            Some(_) => store.remove_if_equal(key, token).await?.into(),
        })
    });
    transaction.await
}

/// Returns the shortest remaining TTL of the locks, or `not_held` if the client does not hold them.
pub(super) async fn remaining_ttl(script: ScriptCall<'_>, not_held: Reply) -> CommandReply {
    let transaction = script
        .call
        .store
        .atomically(async |store| script.held_locks(store).await);
    let shortest = |locks: Vec<StoredValue>| locks.iter().filter_map(|lock| lock.ttl_ms).min();
    Ok((transaction.await?).map_or(not_held, |locks| {
        Reply::millis(shortest(locks).unwrap_or(0))
    }))
}
