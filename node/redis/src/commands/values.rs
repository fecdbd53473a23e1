//! Commands that read and store values: `GET`, `SET`, and their variants.

use super::call::{CommandCall, CommandReply, integer, is_option};
use super::lifetime::{TimeUnit, invalid_time};
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use crate::request::Words;
use curfew_model::domain::Timestamp;
use curfew_service::error::Problem;
use curfew_service::stored::{Condition, Lifetime, StoredSessions, StoredValue};
use futures::TryStreamExt as _;
use std::pin::pin;

/// The maximum size of an `MGET` reply.
const ANSWER_MAX_BYTES: usize = 32 * 1024 * 1024;

/// `GET key`
pub(crate) async fn get(call: CommandCall<'_>) -> CommandReply {
    let found = string(call.store, call.key()).await?;
    Ok(Reply::value(found.map(|found| found.value)))
}

/// `MGET key ..`
pub(crate) async fn get_many(call: CommandCall<'_>) -> CommandReply {
    let (mut values, mut bytes) = (Vec::with_capacity(call.words.len() - 1), 0);
    let mut sessions = pin!(call.find_all());
    while let Some(found) = sessions.try_next().await? {
        let found = found.filter(|it| !it.is_hash());
        bytes += found.as_ref().map_or(0, |found| found.value.len());
        if bytes > ANSWER_MAX_BYTES {
            return Err(CommandError::new(
                "ERR the values of these keys are too large for one response; request fewer keys",
            ));
        }
        values.push(Reply::value(found.map(|found| found.value)));
    }
    Ok(Reply::Array(values))
}

/// `STRLEN key`
pub(crate) async fn length(call: CommandCall<'_>) -> CommandReply {
    let found = string(call.store, call.key()).await?;
    Ok(Reply::count(found.map_or(0, |found| found.value.len())))
}

/// `GETDEL key`
pub(crate) async fn get_and_delete(call: CommandCall<'_>) -> CommandReply {
    let deleted = call.store.atomically(async |store| {
        let found = string(store, call.key()).await?;
        store.remove(&[call.key()]).await?;
        Ok(Reply::value(found.map(|found| found.value)))
    });
    deleted.await
}

/// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`
pub(crate) async fn get_and_expire(call: CommandCall<'_>) -> CommandReply {
    let (mut expiry, mut rest) = (None, call.words.from(2));
    while let Some(option) = rest.next() {
        set_exclusive_option(&mut expiry, read_expiry(option, &mut rest, "PERSIST")?)?;
    }
    let renewed = call.store.atomically(async |store| {
        store.allow_skipped_renewal();
        let found = string(store, call.key()).await?;
        match expiry.filter(|_| found.is_some()) {
            None => {}
            Some((None, _)) => drop(store.expire(call.key(), Lifetime::Policy).await?),
            Some((Some(unit), time)) => match positive_time(unit, time, call.now(), "getex")? {
                Some(lifetime) => drop(store.expire(call.key(), lifetime).await?),
                None => drop(store.remove(&[call.key()]).await?),
            },
        }
        Ok(Reply::value(found.map(|found| found.value)))
    });
    renewed.await
}

/// `SET key value [NX | XX] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`
pub(crate) async fn set(call: CommandCall<'_>) -> CommandReply {
    let options = SetOptions::read(call.words, call.now())?;
    let (key, value) = (call.key(), value(call.words, 2));
    let put = async |store: StoredSessions<'_>, has_session| match options.lifetime {
        Some(lifetime) => store.put(key, value, lifetime, options.condition).await,
        // The new value would expire immediately.
        None if options.condition.holds(has_session) => store.remove(&[key]).await.map(|_| true),
        None => Ok(false),
    };
    let answer = |is_stored| if is_stored { Reply::OK } else { Reply::Nil };
    let reads = options.answers_earlier
        || options.lifetime.is_none() && options.condition != Condition::Always;
    if !reads {
        return Ok(answer(put(call.store, true).await?));
    }
    let replaced = call.store.atomically(async |store| {
        let earlier = match options.answers_earlier {
            true => string(store, key).await?,
            false => store.get(key).await?,
        };
        let is_stored = put(store, earlier.is_some()).await?;
        Ok(if options.answers_earlier {
            Reply::value(earlier.map(|earlier| earlier.value))
        } else {
            answer(is_stored)
        })
    });
    replaced.await
}

/// `SETNX key value`
pub(crate) async fn set_if_absent(call: CommandCall<'_>) -> CommandReply {
    let (key, value) = (call.key(), value(call.words, 2));
    Ok(call
        .store
        .put(key, value, Lifetime::Policy, Condition::IfAbsent)
        .await?
        .into())
}

/// `SETEX key s value`
pub(crate) async fn set_for_seconds(call: CommandCall<'_>) -> CommandReply {
    set_for(call, TimeUnit::Seconds, "setex").await
}

/// `PSETEX key ms value`
pub(crate) async fn set_for_milliseconds(call: CommandCall<'_>) -> CommandReply {
    set_for(call, TimeUnit::Milliseconds, "psetex").await
}

async fn set_for(call: CommandCall<'_>, unit: TimeUnit, command: &str) -> CommandReply {
    let time = unit.read(call.words.get(2).unwrap_or_default(), call.now(), command)?;
    let lifetime = time.lifetime().ok_or_else(|| invalid_time(command))?;
    call.store
        .put(
            call.key(),
            value(call.words, 3),
            lifetime,
            Condition::Always,
        )
        .await?;
    Ok(Reply::OK)
}

/// `SET key value`, with the lifetime from a following `EXPIRE`.
pub(crate) async fn store_with(call: CommandCall<'_>, lifetime: Lifetime) -> CommandReply {
    call.store
        .put(
            call.key(),
            value(call.words, 2),
            lifetime,
            Condition::Always,
        )
        .await?;
    Ok(Reply::OK)
}

/// Fails with `WRONGTYPE` if the key holds a hash.
async fn string(store: StoredSessions<'_>, key: &[u8]) -> CommandResult<Option<StoredValue>> {
    match store.get(key).await? {
        Some(found) if found.is_hash() => Err(Problem::wrong_type().into()),
        found => Ok(found),
    }
}

fn value(words: Words<'_>, at: usize) -> &[u8] {
    words.get(at).unwrap_or_default()
}

struct SetOptions {
    condition: Condition,
    /// `None` if the expiration time has already passed.
    lifetime: Option<Lifetime>,
    answers_earlier: bool,
}

impl SetOptions {
    fn read(words: Words<'_>, now: Timestamp) -> CommandResult<Self> {
        let (mut condition, mut expiry, mut answers_earlier) = (None, None, false);
        let mut rest = words.from(3);
        while let Some(option) = rest.next() {
            if is_option(option, "NX") {
                set_exclusive_option(&mut condition, (Condition::IfAbsent, ()))?;
            } else if is_option(option, "XX") {
                set_exclusive_option(&mut condition, (Condition::IfPresent, ()))?;
            } else if is_option(option, "GET") {
                answers_earlier = true;
            } else {
                set_exclusive_option(&mut expiry, read_expiry(option, &mut rest, "KEEPTTL")?)?;
            }
        }
        Ok(Self {
            condition: condition.map_or(Condition::Always, |(condition, ())| condition),
            lifetime: match expiry {
                None => Some(Lifetime::Policy),
                Some((None, _)) => Some(Lifetime::Keep),
                Some((Some(unit), time)) => positive_time(unit, time, now, "set")?,
            },
            answers_earlier,
        })
    }
}

/// Parses either an option with a time, such as `EX 10`, or `flag`, which takes no value.
fn read_expiry<'a>(
    option: &[u8],
    rest: &mut impl Iterator<Item = &'a [u8]>,
    without_time: &str,
) -> CommandResult<(Option<TimeUnit>, &'a [u8])> {
    if is_option(option, without_time) {
        return Ok((None, b""));
    }
    let unit = TimeUnit::of_option(option).ok_or(CommandError::SYNTAX)?;
    Ok((Some(unit), rest.next().ok_or(CommandError::SYNTAX)?))
}

/// Sets one of several mutually exclusive options. Repeating the same option is allowed.
fn set_exclusive_option<Kind: Copy + PartialEq, T>(
    option: &mut Option<(Kind, T)>,
    new: (Kind, T),
) -> CommandResult<()> {
    let kind = new.0;
    match option.replace(new) {
        Some((earlier, _)) if earlier != kind => Err(CommandError::SYNTAX),
        _ => Ok(()),
    }
}

/// Parses the positive time of a `SET` or `GETEX` option. Returns `None` if it has passed.
fn positive_time(
    unit: TimeUnit,
    word: &[u8],
    now: Timestamp,
    command: &str,
) -> CommandResult<Option<Lifetime>> {
    if integer(word)? <= 0 {
        return Err(invalid_time(command));
    }
    Ok(unit.read(word, now, command)?.lifetime())
}
