//! Commands that read and change when a session expires.

use super::call::{CommandCall, CommandReply, is_option};
use super::lifetime::TimeUnit;
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use curfew_service::stored::{Lifetime, StoredSessions};

/// The `TTL` reply for a missing key.
const NO_KEY: i64 = -2;
/// The `TTL` reply for a key whose lifetime only the policy limits.
const NO_EXPIRY: i64 = -1;

/// `EXPIRE key s [NX | XX | GT | LT]`
pub(crate) async fn expire(call: CommandCall<'_>) -> CommandReply {
    change(call, TimeUnit::Seconds).await
}

/// `PEXPIRE key ms [..]`
pub(crate) async fn expire_ms(call: CommandCall<'_>) -> CommandReply {
    change(call, TimeUnit::Milliseconds).await
}

/// `EXPIREAT key s [..]`
pub(crate) async fn expire_at(call: CommandCall<'_>) -> CommandReply {
    change(call, TimeUnit::UnixSeconds).await
}

/// `PEXPIREAT key ms [..]`
pub(crate) async fn expire_at_ms(call: CommandCall<'_>) -> CommandReply {
    change(call, TimeUnit::UnixMilliseconds).await
}

/// `PERSIST key`
pub(crate) async fn persist(call: CommandCall<'_>) -> CommandReply {
    let is_changed = call.store.atomically(async |store| {
        let has_expiry = store.ttl_to_change(call.key()).await?.flatten().is_some();
        CommandResult::Ok(has_expiry && store.expire(call.key(), Lifetime::Policy).await?)
    });
    Ok(is_changed.await?.into())
}

/// `TTL key`
pub(crate) async fn seconds_left(call: CommandCall<'_>) -> CommandReply {
    expiry(call, TimeUnit::Seconds).await
}

/// `PTTL key`
pub(crate) async fn ms_left(call: CommandCall<'_>) -> CommandReply {
    expiry(call, TimeUnit::Milliseconds).await
}

/// `EXPIRETIME key`
pub(crate) async fn end_in_seconds(call: CommandCall<'_>) -> CommandReply {
    expiry(call, TimeUnit::UnixSeconds).await
}

/// `PEXPIRETIME key`
pub(crate) async fn end_in_ms(call: CommandCall<'_>) -> CommandReply {
    expiry(call, TimeUnit::UnixMilliseconds).await
}

async fn expiry(call: CommandCall<'_>, unit: TimeUnit) -> CommandReply {
    let Some(found) = call.store.get(call.key()).await? else {
        return Ok(Reply::Integer(NO_KEY));
    };
    let Some(left_ms) = found.ttl_ms else {
        return Ok(Reply::Integer(NO_EXPIRY));
    };
    // Redis rounds to the nearest second.
    let seconds = |ms: u64| ms.saturating_add(500) / 1000;
    let time = match unit {
        TimeUnit::Seconds => seconds(left_ms),
        TimeUnit::Milliseconds => left_ms.max(1),
        TimeUnit::UnixSeconds => seconds(found.at.plus_ms(left_ms).0),
        TimeUnit::UnixMilliseconds => found.at.plus_ms(left_ms).0,
    };
    Ok(Reply::Integer(i64::try_from(time).unwrap_or(i64::MAX)))
}

async fn change(call: CommandCall<'_>, unit: TimeUnit) -> CommandReply {
    let rules = call
        .words
        .from(3)
        .map(ExpiryRule::read)
        .collect::<CommandResult<Vec<_>>>()?;
    ExpiryRule::must_fit(&rules)?;
    let (now, command) = (call.now(), String::from_utf8_lossy(call.words.name()));
    let time = unit.read(call.words.get(2).unwrap_or_default(), now, &command)?;
    let change = async |store: StoredSessions<'_>| match time.lifetime() {
        Some(lifetime) => store.expire(call.key(), lifetime).await,
        None => Ok(store.remove(&[call.key()]).await? > 0),
    };
    if rules.is_empty() {
        return Ok(change(call.store).await?.into());
    }
    let is_changed = call.store.atomically(async |store| {
        if !store.is_plain(call.key()) {
            store.allow_skipped_renewal();
        }
        let is_allowed = |current| {
            rules
                .iter()
                .all(|rule| rule.allows(current, time.ms_from(now)))
        };
        CommandResult::Ok(
            store
                .ttl_to_change(call.key())
                .await?
                .is_some_and(is_allowed)
                && change(store).await?,
        )
    });
    Ok(is_changed.await?.into())
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ExpiryRule {
    /// `NX`: the key has no expiration time.
    WithoutExpiry,
    /// `XX`: the key has an expiration time.
    WithExpiry,
    /// `GT`: the new expiration time is later.
    Later,
    /// `LT`: the new expiration time is earlier.
    Earlier,
}

impl ExpiryRule {
    fn read(word: &[u8]) -> CommandResult<Self> {
        [
            ("NX", Self::WithoutExpiry),
            ("XX", Self::WithExpiry),
            ("GT", Self::Later),
            ("LT", Self::Earlier),
        ]
        .into_iter()
        .find_map(|(option, rule)| is_option(word, option).then_some(rule))
        .ok_or_else(|| {
            let option = String::from_utf8_lossy(&word[..word.len().min(32)]);
            CommandError::new(format!("ERR Unsupported option {option}"))
        })
    }

    fn must_fit(rules: &[Self]) -> CommandResult<()> {
        let has = |rule| rules.contains(&rule);
        let options =
            if has(Self::WithoutExpiry) && rules.iter().any(|it| *it != Self::WithoutExpiry) {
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

    /// `current` is `None` for a session that lasts as long as the policy allows.
    fn allows(self, current: Option<u64>, new: u64) -> bool {
        match self {
            Self::WithoutExpiry => current.is_none(),
            Self::WithExpiry => current.is_some(),
            Self::Later => current.is_some_and(|current| new > current),
            Self::Earlier => current.is_none_or(|current| new < current),
        }
    }
}
