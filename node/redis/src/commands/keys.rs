//! Commands that find, list, and revoke sessions.

use super::call::{CommandCall, CommandReply, is_option, parse_integer};
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use bytes::Bytes;
use curfew_model::domain::{SESSION_KEY_MAX_BYTES, matches_pattern};
use curfew_stored::ListedKey;
use futures::TryStreamExt as _;

const PAGE_SIZE: usize = 1_000;
/// Bounds the cost of matching, which is the pattern length times the key length.
const PATTERN_MAX_BYTES: usize = 2 * SESSION_KEY_MAX_BYTES;
/// The worst-case number of matching steps before yielding to other connections.
const MATCH_STEPS_PER_YIELD: usize = 2_000_000;
/// The maximum number of keys in a `KEYS` reply.
const REPLY_KEYS_MAX: usize = 100_000;

/// `DEL key ..` and `UNLINK key ..`
pub(crate) async fn delete(call: CommandCall<'_>) -> CommandReply {
    let removed = call
        .store
        .remove(&call.args.iter_from(1).collect::<Vec<_>>())
        .await?;
    Ok(Reply::Integer(i64::try_from(removed).unwrap_or(i64::MAX)))
}

/// `EXISTS key ..` and `TOUCH key ..`. A repeated key is counted each time.
pub(crate) async fn exists(call: CommandCall<'_>) -> CommandReply {
    if call.args.len() == 2 {
        let stored = call.store.get(call.key()).await?;
        return Ok(stored.is_some().into());
    }
    let count = call
        .read_all_keys(|stored| Ok(usize::from(stored.is_some())))
        .try_fold(0, async |count, found| Ok(count + found))
        .await?;
    Ok(Reply::count(count))
}

/// `RENAME key new` and `RENAMENX key new`
pub(crate) async fn rename(call: CommandCall<'_>) -> CommandReply {
    let to = call.args.get(2).unwrap_or_default();
    let overwrite = is_option(call.args.name(), "RENAME");
    let is_renamed = call.store.rename(call.key(), to, overwrite).await?;
    let is_renamed = is_renamed.ok_or(CommandError::new("ERR no such key"))?;
    Ok(if overwrite {
        Reply::OK
    } else {
        is_renamed.into()
    })
}

/// `TYPE key`
pub(crate) async fn key_type(call: CommandCall<'_>) -> CommandReply {
    let stored = call.store.get(call.key()).await?;
    Ok(Reply::Status(
        stored.map_or("none", |value| type_name(value.is_hash())),
    ))
}

fn type_name(is_hash: bool) -> &'static str {
    if is_hash { "hash" } else { "string" }
}

/// `SCAN cursor [MATCH pattern] [COUNT n] [TYPE type]`
pub(crate) async fn scan(call: CommandCall<'_>) -> CommandReply {
    let cursor = std::str::from_utf8(call.key())
        .ok()
        .and_then(|cursor| cursor.parse().ok())
        .ok_or(CommandError::new("ERR invalid cursor"))?;
    let options = ScanOptions::parse(&call)?;
    let (mut keys, next) = call.store.keys(cursor, options.count).await?;
    keys.retain(|key| {
        options
            .type_filter
            .is_none_or(|kind| is_option(kind, type_name(key.is_hash)))
    });
    let keys = filter_by_pattern(options.pattern, keys).await?;
    Ok(Reply::Array(vec![
        Reply::text(next.to_string()),
        Reply::Array(keys),
    ]))
}

/// `KEYS pattern`
pub(crate) async fn keys(call: CommandCall<'_>) -> CommandReply {
    let mut matches = Vec::new();
    let mut cursor = 0;
    loop {
        let (keys, next) = call.store.keys(cursor, PAGE_SIZE).await?;
        matches.extend(filter_by_pattern(call.key(), keys).await?);
        if matches.len() > REPLY_KEYS_MAX {
            return Err(CommandError::new(format!(
                "ERR more than {REPLY_KEYS_MAX} keys match; use SCAN"
            )));
        }
        if next == 0 {
            return Ok(Reply::Array(matches));
        }
        cursor = next;
    }
}

/// `DBSIZE`
pub(crate) async fn count(call: CommandCall<'_>) -> CommandReply {
    let databases = call.store.count_by_database().await?;
    let (count, _) = databases
        .get(&call.store.database)
        .copied()
        .unwrap_or_default();
    Ok(Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX)))
}

/// `FLUSHDB` and `FLUSHALL`, with or without `SYNC` or `ASYNC`
pub(crate) async fn flush(call: CommandCall<'_>) -> CommandReply {
    let is_valid_option = |arg: &[u8]| is_option(arg, "SYNC") || is_option(arg, "ASYNC");
    if !call.args.iter_from(1).all(is_valid_option) {
        return Err(CommandError::SYNTAX);
    }
    call.store
        .clear(is_option(call.args.name(), "FLUSHDB"))
        .await?;
    Ok(Reply::OK)
}

/// `MEMORY USAGE key`: the combined size of the key and its value.
pub(crate) async fn memory(call: CommandCall<'_>) -> CommandReply {
    let subcommand = call.key();
    let key = call.args.get(2);
    let Some(key) = key.filter(|_| is_option(subcommand, "USAGE")) else {
        return Err(CommandError::new(
            "ERR unknown subcommand; this endpoint supports MEMORY USAGE key",
        ));
    };
    let stored = call.store.get(key).await?;
    Ok(stored.map_or(Reply::Nil, |stored| {
        Reply::count(key.len() + stored.value.len())
    }))
}

async fn filter_by_pattern(pattern: &[u8], keys: Vec<ListedKey>) -> CommandResult<Vec<Reply>> {
    if pattern.len() > PATTERN_MAX_BYTES {
        return Err(CommandError::new(format!(
            "ERR a pattern may have at most {PATTERN_MAX_BYTES} bytes"
        )));
    }
    let mut matches = Vec::new();
    let mut steps = 0;
    for ListedKey { key, .. } in keys {
        steps += pattern.len() * key.len();
        if matches_pattern(pattern, &key) {
            matches.push(Reply::Bytes(Bytes::from(key)));
        }
        if steps > MATCH_STEPS_PER_YIELD {
            steps = 0;
            tokio::task::yield_now().await;
        }
    }
    Ok(matches)
}

struct ScanOptions<'a> {
    pattern: &'a [u8],
    count: usize,
    type_filter: Option<&'a [u8]>,
}

impl<'a> ScanOptions<'a> {
    fn parse(call: &CommandCall<'a>) -> CommandResult<Self> {
        let mut options = Self {
            pattern: b"*",
            count: 10,
            type_filter: None,
        };
        let mut rest = call.args.iter_from(2);
        while let Some(option) = rest.next() {
            let value = rest.next().ok_or(CommandError::SYNTAX)?;
            if is_option(option, "MATCH") {
                options.pattern = value;
            } else if is_option(option, "COUNT") {
                let count = usize::try_from(parse_integer(value)?).ok();
                let count = count.filter(|count| *count > 0);
                options.count = count.ok_or(CommandError::SYNTAX)?.min(PAGE_SIZE);
            } else if is_option(option, "TYPE") {
                options.type_filter = Some(value);
            } else {
                return Err(CommandError::SYNTAX);
            }
        }
        Ok(options)
    }
}
