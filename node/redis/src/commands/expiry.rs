//! Commands that read and change when a session expires.

use super::call::{CommandCall, CommandReply, is_option};
use super::lifetime::TimeUnit;
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use curfew_stored::{Lifetime, StoredSessions, StoredValue};

/// The `TTL` reply for a missing key.
const NO_KEY: i64 = -2;
/// The `TTL` reply for a key that never expires.
const NO_EXPIRY: i64 = -1;

/// `EXPIRE key s [NX | XX | GT | LT]`
pub(crate) async fn expire(call: CommandCall<'_>) -> CommandReply {
    set_expiry(call, TimeUnit::Seconds).await
}

/// `PEXPIRE key ms [..]`
pub(crate) async fn expire_ms(call: CommandCall<'_>) -> CommandReply {
    set_expiry(call, TimeUnit::Milliseconds).await
}

/// `EXPIREAT key s [..]`
pub(crate) async fn expire_at(call: CommandCall<'_>) -> CommandReply {
    set_expiry(call, TimeUnit::UnixSeconds).await
}

/// `PEXPIREAT key ms [..]`
pub(crate) async fn expire_at_ms(call: CommandCall<'_>) -> CommandReply {
    set_expiry(call, TimeUnit::UnixMilliseconds).await
}

/// `PERSIST key`
pub(crate) async fn persist(call: CommandCall<'_>) -> CommandReply {
    let is_changed = call.store.atomically(async |store| {
        let has_expiry = store
            .get_to_expire(call.key())
            .await?
            .is_some_and(|stored| stored.ttl_ms.is_some());
        CommandResult::Ok(has_expiry && store.expire(call.key(), Lifetime::Policy).await?)
    });
    Ok(is_changed.await?.into())
}

/// `TTL key`
pub(crate) async fn ttl(call: CommandCall<'_>) -> CommandReply {
    get_expiry(call, TimeUnit::Seconds).await
}

/// `PTTL key`
pub(crate) async fn ttl_ms(call: CommandCall<'_>) -> CommandReply {
    get_expiry(call, TimeUnit::Milliseconds).await
}

/// `EXPIRETIME key`
pub(crate) async fn expire_time(call: CommandCall<'_>) -> CommandReply {
    get_expiry(call, TimeUnit::UnixSeconds).await
}

/// `PEXPIRETIME key`
pub(crate) async fn expire_time_ms(call: CommandCall<'_>) -> CommandReply {
    get_expiry(call, TimeUnit::UnixMilliseconds).await
}

async fn get_expiry(call: CommandCall<'_>, unit: TimeUnit) -> CommandReply {
    let Some(stored) = call.store.get(call.key()).await? else {
        return Ok(Reply::Integer(NO_KEY));
    };
    let Some(remaining_ms) = remaining_ms(&stored) else {
        return Ok(Reply::Integer(NO_EXPIRY));
    };
    // Redis rounds to the nearest second.
    let seconds = |ms: u64| ms.saturating_add(500) / 1000;
    let time = match unit {
        TimeUnit::Seconds => seconds(remaining_ms),
        TimeUnit::Milliseconds => remaining_ms.max(1),
        TimeUnit::UnixSeconds => seconds(stored.read_at.plus_ms(remaining_ms).0),
        TimeUnit::UnixMilliseconds => stored.read_at.plus_ms(remaining_ms).0,
    };
    Ok(Reply::Integer(i64::try_from(time).unwrap_or(i64::MAX)))
}

/// Returns what `TTL` reports, which may be the lifetime that the policy gives a session.
fn remaining_ms(stored: &StoredValue) -> Option<u64> {
    let policy_ttl_ms = stored.expires_at.map(|at| at.ms_since(stored.read_at));
    stored.ttl_ms.or(policy_ttl_ms)
}

async fn set_expiry(call: CommandCall<'_>, unit: TimeUnit) -> CommandReply {
    let conditions = call
        .args
        .iter_from(3)
        .map(ExpireCondition::parse)
        .collect::<CommandResult<Vec<_>>>()?;
    ExpireCondition::ensure_compatible(&conditions)?;
    let now = call.now();
    let command = String::from_utf8_lossy(call.args.name());
    let time = unit.parse(call.args.get(2).unwrap_or_default(), now, &command)?;
    let apply = async |store: StoredSessions<'_>| match time.lifetime() {
        Some(lifetime) => store.expire(call.key(), lifetime).await,
        None => Ok(store.remove(&[call.key()]).await? > 0),
    };
    if conditions.is_empty() {
        return Ok(apply(call.store).await?.into());
    }
    let is_declared = call.store.is_non_session_key(call.key());
    let apply_if_allowed = async |store: StoredSessions<'_>| {
        if !is_declared {
            store.allow_skipped_renewal();
        }
        let is_allowed = |stored| {
            (conditions.iter()).all(|condition| condition.allows(&stored, time.remaining_ms(now)))
        };
        let stored = store.get_to_expire(call.key()).await?;
        CommandResult::Ok(stored.is_some_and(is_allowed) && apply(store).await?)
    };
    // Every transaction notices if a declared key gains or loses its TTL, so a busy counter's
    // `EXPIRE NX` needn't conflict with its increments.
    let compares_times = conditions.contains(&ExpireCondition::Later)
        || conditions.contains(&ExpireCondition::Earlier);
    let is_changed = if is_declared && !compares_times && call.store.is_in_transaction() {
        apply_if_allowed(call.store).await
    } else {
        call.store.atomically(apply_if_allowed).await
    };
    Ok(is_changed?.into())
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ExpireCondition {
    /// `NX`: the application has set no expiration time.
    WithoutExpiry,
    /// `XX`: the key has an expiration time.
    WithExpiry,
    /// `GT`: the new expiration time is later.
    Later,
    /// `LT`: the new expiration time is earlier.
    Earlier,
}

impl ExpireCondition {
    fn parse(arg: &[u8]) -> CommandResult<Self> {
        [
            ("NX", Self::WithoutExpiry),
            ("XX", Self::WithExpiry),
            ("GT", Self::Later),
            ("LT", Self::Earlier),
        ]
        .into_iter()
        .find_map(|(option, condition)| is_option(arg, option).then_some(condition))
        .ok_or_else(|| {
            let option = String::from_utf8_lossy(&arg[..arg.len().min(32)]);
            CommandError::new(format!("ERR Unsupported option {option}"))
        })
    }

    fn ensure_compatible(conditions: &[Self]) -> CommandResult<()> {
        let has = |condition| conditions.contains(&condition);
        let options = if has(Self::WithoutExpiry)
            && conditions
                .iter()
                .any(|condition| *condition != Self::WithoutExpiry)
        {
            "NX and XX, GT or LT"
        } else if has(Self::Later) && has(Self::Earlier) {
            "GT and LT"
        } else {
            return Ok(());
        };
        Err(CommandError::new(format!(
            "ERR {options} options at the same time are not compatible"
        )))
    }

    fn allows(self, stored: &StoredValue, new: u64) -> bool {
        let current = remaining_ms(stored);
        match self {
            Self::WithoutExpiry => stored.ttl_ms.is_none(),
            Self::WithExpiry => current.is_some(),
            Self::Later => current.is_some_and(|current| new > current),
            Self::Earlier => current.is_none_or(|current| new < current),
        }
    }
}
