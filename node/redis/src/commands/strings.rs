//! Commands that read and store values: `GET`, `SET`, and their variants.

use super::call::{CommandCall, CommandReply, UnsentReplies, is_option, parse_integer};
use super::lifetime::{TimeUnit, invalid_expiry_error};
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use crate::request::Args;
use curfew_model::domain::Timestamp;
use curfew_service::error::Problem;
use curfew_stored::{Condition, Lifetime, StoredSessions, StoredValue};
use futures::TryStreamExt as _;
use std::cell::RefCell;

/// The maximum size of an `MGET` reply.
const REPLY_MAX_BYTES: usize = 32 * 1024 * 1024;

/// `GET key`
pub(crate) async fn get(call: CommandCall<'_>) -> CommandReply {
    Ok(Reply::bytes_or_nil(
        match get_string(call.store, call.key()).await? {
            Some(stored) => Some(stored.value),
            None => call.store.empty_value(call.key())?,
        },
    ))
}

/// `MGET key ..`
pub(crate) async fn get_many(call: CommandCall<'_>) -> CommandReply {
    let collected = RefCell::new((0, UnsentReplies::new()));
    let values = call.read_all_keys(|stored| {
        let stored = stored.filter(|stored| !stored.is_hash());
        let length = stored.as_ref().map_or(0, |stored| stored.value.len());
        let (bytes, memory) = &mut *collected.borrow_mut();
        *bytes += length;
        if *bytes > REPLY_MAX_BYTES {
            return Err(CommandError::new(
                "ERR the values of these keys are too large for one response; request fewer keys",
            ));
        }
        memory.add(length, true)?;
        Ok(Reply::bytes_or_nil(stored.map(|stored| stored.value)))
    });
    Ok(Reply::Array(values.try_collect().await?))
}

/// `STRLEN key`
pub(crate) async fn length(call: CommandCall<'_>) -> CommandReply {
    let stored = get_string(call.store, call.key()).await?;
    Ok(Reply::count(stored.map_or(0, |stored| stored.value.len())))
}

/// `GETDEL key`
pub(crate) async fn get_and_delete(call: CommandCall<'_>) -> CommandReply {
    let transaction = call.store.atomically(async |store| {
        let stored = get_string(store, call.key()).await?;
        let found = stored.as_ref().map(|_| call.key());
        store.remove(found.as_slice()).await?;
        Ok(Reply::bytes_or_nil(stored.map(|stored| stored.value)))
    });
    transaction.await
}

/// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`
pub(crate) async fn get_and_expire(call: CommandCall<'_>) -> CommandReply {
    let mut expiry = None;
    let mut rest = call.args.iter_from(2);
    while let Some(option) = rest.next() {
        set_exclusive_option(
            &mut expiry,
            parse_expiry_option(option, &mut rest, "PERSIST")?,
        )?;
    }
    let transaction = call.store.atomically(async |store| {
        store.allow_skipped_renewal();
        let stored = get_string(store, call.key()).await?;
        match expiry.filter(|_| stored.is_some()) {
            None => {}
            Some((None, _)) => drop(store.expire(call.key(), Lifetime::Policy).await?),
            Some((Some(unit), time)) => match parse_lifetime(unit, time, call.now(), "getex")? {
                Some(lifetime) => drop(store.expire(call.key(), lifetime).await?),
                None => drop(store.remove(&[call.key()]).await?),
            },
        }
        Ok(Reply::bytes_or_nil(stored.map(|stored| stored.value)))
    });
    transaction.await
}

/// `SET key value [NX | XX] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`
pub(crate) async fn set(call: CommandCall<'_>) -> CommandReply {
    let options = SetOptions::parse(call.args, call.now())?;
    let key = call.key();
    let value = value_arg(call.args, 2);
    let put = async |store: StoredSessions<'_>, has_session| match options.lifetime {
        Some(lifetime) => store.put(key, value, lifetime, options.condition).await,
        // The new value would expire immediately.
        None if options.condition.is_met(has_session) => {
            Box::pin(store.remove(&[key])).await.map(|_| true)
        }
        None => Ok(false),
    };
    let status_reply = |is_stored| if is_stored { Reply::OK } else { Reply::Nil };
    let needs_read = options.return_previous
        || options.lifetime.is_none() && options.condition != Condition::Always;
    if !needs_read {
        return Ok(status_reply(put(call.store, true).await?));
    }
    let transaction = call.store.atomically(async |store| {
        let previous = if options.return_previous {
            get_string(store, key).await?
        } else {
            store.get(key).await?
        };
        let is_stored = put(store, previous.is_some()).await?;
        Ok(if options.return_previous {
            Reply::bytes_or_nil(previous.map(|previous| previous.value))
        } else {
            status_reply(is_stored)
        })
    });
    // Box these rare paths to keep the future of every save small.
    Box::pin(transaction).await
}

/// `SETNX key value`
pub(crate) async fn set_if_absent(call: CommandCall<'_>) -> CommandReply {
    let key = call.key();
    let value = value_arg(call.args, 2);
    Ok(call
        .store
        .put(key, value, Lifetime::Policy, Condition::IfAbsent)
        .await?
        .into())
}

/// `SETEX key s value`
pub(crate) async fn setex(call: CommandCall<'_>) -> CommandReply {
    set_with_ttl(call, TimeUnit::Seconds, "setex").await
}

/// `PSETEX key ms value`
pub(crate) async fn psetex(call: CommandCall<'_>) -> CommandReply {
    set_with_ttl(call, TimeUnit::Milliseconds, "psetex").await
}

async fn set_with_ttl(call: CommandCall<'_>, unit: TimeUnit, command: &str) -> CommandReply {
    let time = unit.parse(call.args.get(2).unwrap_or_default(), call.now(), command)?;
    let lifetime = time
        .lifetime()
        .ok_or_else(|| invalid_expiry_error(command))?;
    call.store
        .put(
            call.key(),
            value_arg(call.args, 3),
            lifetime,
            Condition::Always,
        )
        .await?;
    Ok(Reply::OK)
}

/// `SET key value`, with the lifetime from a following `EXPIRE`.
pub(crate) async fn set_with_lifetime(call: CommandCall<'_>, lifetime: Lifetime) -> CommandReply {
    call.store
        .put(
            call.key(),
            value_arg(call.args, 2),
            lifetime,
            Condition::Always,
        )
        .await?;
    Ok(Reply::OK)
}

/// Fails with `WRONGTYPE` if the key holds a hash.
async fn get_string(store: StoredSessions<'_>, key: &[u8]) -> CommandResult<Option<StoredValue>> {
    match store.get(key).await? {
        Some(stored) if stored.is_hash() => Err(Problem::wrong_type().into()),
        stored => Ok(stored),
    }
}

fn value_arg(args: Args<'_>, index: usize) -> &[u8] {
    args.get(index).unwrap_or_default()
}

struct SetOptions {
    condition: Condition,
    /// `None` if the expiration time has already passed.
    lifetime: Option<Lifetime>,
    return_previous: bool,
}

impl SetOptions {
    fn parse(args: Args<'_>, now: Timestamp) -> CommandResult<Self> {
        let mut condition = None;
        let mut expiry = None;
        let mut return_previous = false;
        let mut rest = args.iter_from(3);
        while let Some(option) = rest.next() {
            if is_option(option, "NX") {
                set_exclusive_option(&mut condition, (Condition::IfAbsent, ()))?;
            } else if is_option(option, "XX") {
                set_exclusive_option(&mut condition, (Condition::IfPresent, ()))?;
            } else if is_option(option, "GET") {
                return_previous = true;
            } else {
                set_exclusive_option(
                    &mut expiry,
                    parse_expiry_option(option, &mut rest, "KEEPTTL")?,
                )?;
            }
        }
        Ok(Self {
            condition: condition.map_or(Condition::Always, |(condition, ())| condition),
            lifetime: match expiry {
                None => Some(Lifetime::Policy),
                Some((None, _)) => Some(Lifetime::Keep),
                Some((Some(unit), time)) => parse_lifetime(unit, time, now, "set")?,
            },
            return_previous,
        })
    }
}

/// Parses either an option with a time, such as `EX 10`, or `flag`, which takes no value.
fn parse_expiry_option<'a>(
    option: &[u8],
    rest: &mut impl Iterator<Item = &'a [u8]>,
    flag: &str,
) -> CommandResult<(Option<TimeUnit>, &'a [u8])> {
    if is_option(option, flag) {
        return Ok((None, b""));
    }
    let unit = TimeUnit::from_option(option).ok_or(CommandError::SYNTAX)?;
    Ok((Some(unit), rest.next().ok_or(CommandError::SYNTAX)?))
}

/// Sets one of several mutually exclusive options. Repeating the same option is allowed.
fn set_exclusive_option<Kind: Copy + PartialEq, T>(
    option: &mut Option<(Kind, T)>,
    new: (Kind, T),
) -> CommandResult<()> {
    let kind = new.0;
    match option.replace(new) {
        Some((previous, _)) if previous != kind => Err(CommandError::SYNTAX),
        _ => Ok(()),
    }
}

/// Parses the positive time of a `SET` or `GETEX` option. Returns `None` if it has passed.
fn parse_lifetime(
    unit: TimeUnit,
    arg: &[u8],
    now: Timestamp,
    command: &str,
) -> CommandResult<Option<Lifetime>> {
    if parse_integer(arg)? <= 0 {
        return Err(invalid_expiry_error(command));
    }
    Ok(unit.parse(arg, now, command)?.lifetime())
}
