//! Commands that find, list, and revoke sessions.

use super::call::{CommandCall, CommandReply, integer, is_option};
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use bytes::Bytes;
use curfew_model::domain::{SESSION_KEY_MAX_BYTES, matches_pattern};
use curfew_service::stored::ListedKey;
use futures::TryStreamExt as _;

const PAGE_KEYS: usize = 1_000;
/// Bounds the cost of matching, which is the pattern length times the key length.
const PATTERN_MAX_BYTES: usize = 2 * SESSION_KEY_MAX_BYTES;
/// The worst-case number of matching steps before yielding to other connections.
const STEPS_MAX: usize = 2_000_000;
/// The maximum number of keys in a `KEYS` reply.
const ANSWER_MAX_KEYS: usize = 100_000;

/// `DEL key ..` and `UNLINK key ..`
pub(crate) async fn delete(call: CommandCall<'_>) -> CommandReply {
    let ended = call
        .store
        .remove(&call.words.from(1).collect::<Vec<_>>())
        .await?;
    Ok(Reply::Integer(i64::try_from(ended).unwrap_or(i64::MAX)))
}

/// `EXISTS key ..` and `TOUCH key ..`. A repeated key is counted each time.
pub(crate) async fn exists(call: CommandCall<'_>) -> CommandReply {
    if call.words.len() == 2 {
        let found = call.store.get(call.key()).await?;
        return Ok(found.is_some().into());
    }
    let found = call
        .find_all()
        .try_fold(0, async |found, session| {
            Ok(found + usize::from(session.is_some()))
        })
        .await?;
    Ok(Reply::count(found))
}

/// `RENAME key new` and `RENAMENX key new`
pub(crate) async fn rename(call: CommandCall<'_>) -> CommandReply {
    let (to, replaces) = (
        call.words.get(2).unwrap_or_default(),
        is_option(call.words.name(), "RENAME"),
    );
    let has_moved = call.store.rename(call.key(), to, replaces).await?;
    let has_moved = has_moved.ok_or(CommandError::new("ERR no such key"))?;
    Ok(if replaces {
        Reply::OK
    } else {
        has_moved.into()
    })
}

/// `TYPE key`
pub(crate) async fn kind(call: CommandCall<'_>) -> CommandReply {
    let found = call.store.get(call.key()).await?;
    Ok(Reply::Status(
        found.map_or("none", |it| type_name(it.is_hash())),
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
    let options = ScanOptions::read(&call)?;
    let (mut keys, next) = call.store.keys(cursor, options.count).await?;
    keys.retain(|it| {
        options
            .kind
            .is_none_or(|kind| is_option(kind, type_name(it.is_hash)))
    });
    let keys = matching(options.pattern, keys).await?;
    Ok(Reply::Array(vec![
        Reply::text(next.to_string()),
        Reply::Array(keys),
    ]))
}

/// `KEYS pattern`
pub(crate) async fn keys(call: CommandCall<'_>) -> CommandReply {
    let (mut found, mut cursor) = (Vec::new(), 0);
    loop {
        let (keys, next) = call.store.keys(cursor, PAGE_KEYS).await?;
        found.extend(matching(call.key(), keys).await?);
        if found.len() > ANSWER_MAX_KEYS {
            return Err(CommandError::new(format!(
                "ERR more than {ANSWER_MAX_KEYS} keys match; use SCAN"
            )));
        }
        if next == 0 {
            return Ok(Reply::Array(found));
        }
        cursor = next;
    }
}

/// `DBSIZE`
pub(crate) async fn count(call: CommandCall<'_>) -> CommandReply {
    let count = call.store.count().await?;
    Ok(Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX)))
}

/// `FLUSHDB` and `FLUSHALL`, with or without `SYNC` or `ASYNC`
pub(crate) async fn clear(call: CommandCall<'_>) -> CommandReply {
    let is_known = |word: &[u8]| is_option(word, "SYNC") || is_option(word, "ASYNC");
    if !call.words.from(1).all(is_known) {
        return Err(CommandError::SYNTAX);
    }
    call.store
        .clear(is_option(call.words.name(), "FLUSHDB"))
        .await?;
    Ok(Reply::OK)
}

/// `MEMORY USAGE key`: the combined size of the key and its value.
pub(crate) async fn memory(call: CommandCall<'_>) -> CommandReply {
    let (subcommand, key) = (call.key(), call.words.get(2));
    let Some(key) = key.filter(|_| is_option(subcommand, "USAGE")) else {
        return Err(CommandError::new(
            "ERR unknown subcommand; this endpoint supports MEMORY USAGE key",
        ));
    };
    let found = call.store.get(key).await?;
    Ok(found.map_or(Reply::Nil, |found| {
        Reply::count(key.len() + found.value.len())
    }))
}

async fn matching(pattern: &[u8], keys: Vec<ListedKey>) -> CommandResult<Vec<Reply>> {
    if pattern.len() > PATTERN_MAX_BYTES {
        return Err(CommandError::new(format!(
            "ERR a pattern may have at most {PATTERN_MAX_BYTES} bytes"
        )));
    }
    let (mut found, mut steps) = (Vec::new(), 0);
    for ListedKey { key, .. } in keys {
        steps += pattern.len() * key.len();
        if matches_pattern(pattern, &key) {
            found.push(Reply::Bytes(Bytes::from(key)));
        }
        if steps > STEPS_MAX {
            steps = 0;
            tokio::task::yield_now().await;
        }
    }
    Ok(found)
}

struct ScanOptions<'a> {
    pattern: &'a [u8],
    count: usize,
    kind: Option<&'a [u8]>,
}

impl<'a> ScanOptions<'a> {
    fn read(call: &CommandCall<'a>) -> CommandResult<Self> {
        let mut options = Self {
            pattern: b"*",
            count: 10,
            kind: None,
        };
        let mut rest = call.words.from(2);
        while let Some(option) = rest.next() {
            let value = rest.next().ok_or(CommandError::SYNTAX)?;
            if is_option(option, "MATCH") {
                options.pattern = value;
            } else if is_option(option, "COUNT") {
                let count = usize::try_from(integer(value)?).map_err(|_| CommandError::SYNTAX)?;
                options.count = count.clamp(1, PAGE_KEYS);
            } else if is_option(option, "TYPE") {
                options.kind = Some(value);
            } else {
                return Err(CommandError::SYNTAX);
            }
        }
        Ok(options)
    }
}
