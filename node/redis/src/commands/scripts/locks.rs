//! Native implementations of lock library scripts. The first argument is the value that identifies
//! the client's lock.

use super::call::ScriptCall;
use crate::commands::call::{CommandReply, integer};
use crate::commands::lifetime::TimeUnit;
use crate::error::CommandResult;
use crate::reply::Reply;
use curfew_service::stored::{Condition, Lifetime, StoredSessions, StoredValue};

/// How a script reports success or failure.
#[derive(Clone, Copy)]
pub(super) enum Says {
    /// The number of keys, or 0.
    Count,
    /// `OK`, or nil.
    Status,
}

/// Which existing locks a client may take over.
#[derive(Clone, Copy)]
pub(super) enum Takes {
    None,
    /// Locks that hold the client's token.
    Own,
    /// Locks that share a prefix with the client's token. The second argument is the prefix length.
    SameStart,
}

impl ScriptCall<'_> {
    fn say(&self, says: Says, is_done: bool) -> Reply {
        match (says, is_done) {
            (Says::Count, _) => Reply::count(if is_done { self.keys.len() } else { 0 }),
            (Says::Status, true) => Reply::OK,
            (Says::Status, false) => Reply::Nil,
        }
    }

    async fn locks(&self, store: StoredSessions<'_>) -> CommandResult<Vec<Option<StoredValue>>> {
        let mut locks = Vec::new();
        for key in &self.keys {
            locks.push(store.get(key).await?);
        }
        Ok(locks)
    }

    /// Returns the locks if the client holds them all.
    async fn held(&self, store: StoredSessions<'_>) -> CommandResult<Option<Vec<StoredValue>>> {
        let own = self.argument(0)?;
        let locks = self.locks(store).await?.into_iter();
        Ok(locks.map(|it| it.filter(|it| it.value == own)).collect())
    }
}

/// Acquires either all of the locks or none.
pub(super) async fn obtain(script: ScriptCall<'_>, takes: Takes, says: Says) -> CommandReply {
    let own = script.argument(0)?;
    let (start, ms_at) = match takes {
        Takes::SameStart => (usize::try_from(integer(script.argument(1)?)?).ok(), 2),
        Takes::None | Takes::Own => (None, 1),
    };
    let lifetime = Lifetime::Ms(script.lifetime_ms(ms_at, TimeUnit::Milliseconds)?);
    let may_take = |lock: &StoredValue| match takes {
        Takes::None => false,
        Takes::Own => lock.value == own,
        Takes::SameStart => lock
            .value
            .starts_with(start.and_then(|it| own.get(..it)).unwrap_or(own)),
    };
    let obtained = script.call.store.atomically(async |store| {
        let locks = script.locks(store).await?;
        let is_free = locks.iter().all(Option::is_none)
            || locks.iter().all(|it| it.as_ref().is_some_and(may_take));
        for key in script.keys.iter().filter(|_| is_free) {
            store.put(key, own, lifetime, Condition::Always).await?;
        }
        Ok(script.say(says, is_free))
    });
    obtained.await
}

/// Sets the locks' TTL to the second argument, if the client holds them all.
pub(super) async fn refresh(script: ScriptCall<'_>, says: Says) -> CommandReply {
    let lifetime = Lifetime::Ms(script.lifetime_ms(1, TimeUnit::Milliseconds)?);
    let refreshed = script.call.store.atomically(async |store| {
        let is_held = script.held(store).await?.is_some();
        for key in script.keys.iter().filter(|_| is_held) {
            store.expire(key, lifetime).await?;
        }
        Ok(script.say(says, is_held))
    });
    refreshed.await
}

/// Adds to a lock's existing TTL if the third argument is `0`, and replaces it otherwise.
pub(super) async fn extend(script: ScriptCall<'_>) -> CommandReply {
    let (ms, adds) = (integer(script.argument(1)?)?, script.argument(2)? == b"0");
    let extended = script.call.store.atomically(async |store| {
        let Some(left_ms) = script.held(store).await?.and_then(|it| it[0].ttl_ms) else {
            return Ok(false.into());
        };
        let new_ms = if adds { left_ms } else { 0 }.saturating_add_signed(ms);
        if new_ms > 0 {
            store.expire(script.keys[0], Lifetime::Ms(new_ms)).await?;
        }
        Ok(true.into())
    });
    extended.await
}

/// Deletes the locks that the client holds, and counts them.
pub(super) async fn release_each(script: ScriptCall<'_>) -> CommandReply {
    let own = script.argument(0)?;
    let released = script.call.store.atomically(async |store| {
        let mut count = 0;
        for key in &script.keys {
            count += usize::from(store.remove_if_equal(key, own).await?);
        }
        Ok(Reply::count(count))
    });
    released.await
}

/// Deletes the locks if the client holds them all.
pub(super) async fn release_all(script: ScriptCall<'_>) -> CommandReply {
    let released = script.call.store.atomically(async |store| {
        let is_held = script.held(store).await?.is_some();
        if is_held {
            store.remove(&script.keys).await?;
        }
        Ok(script.say(Says::Status, is_held))
    });
    released.await
}

/// Returns 1 if it has deleted the lock, 0 if another client holds the lock, and -1 if the lock is free.
pub(super) async fn release_or_tell(script: ScriptCall<'_>) -> CommandReply {
    let (key, own) = (script.keys[0], script.argument(0)?);
    let released = script.call.store.atomically(async |store| {
        Ok(match store.get(key).await? {
            None => Reply::Integer(-1),
            Some(_) => store.remove_if_equal(key, own).await?.into(),
        })
    });
    released.await
}

/// Returns the shortest remaining TTL of the locks, or `not_held` if the client does not hold them.
pub(super) async fn time_left(script: ScriptCall<'_>, lost: Reply) -> CommandReply {
    let read = script
        .call
        .store
        .atomically(async |store| script.held(store).await);
    let shortest = |locks: Vec<StoredValue>| locks.iter().filter_map(|it| it.ttl_ms).min();
    Ok((read.await?).map_or(lost, |locks| Reply::ms(shortest(locks).unwrap_or(0))))
}
