//! Commands for hashes, in which Spring Session and some other stores keep a session.

use super::call::{CommandCall, CommandReply, integer, is_option};
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use bytes::Bytes;
use curfew_model::command::HashUpdate;
use curfew_model::domain::Blob;
use curfew_values::StoredHash;

/// The maximum size of an `HMGET` reply. The command can request the same field many times.
const ANSWER_MAX_BYTES: usize = 32 * 1024 * 1024;

/// `HSET key field value ..` and `HMSET key field value ..`
pub(crate) async fn set(call: CommandCall<'_>) -> CommandReply {
    let name = call.words.name();
    if call.words.len() % 2 == 1 {
        return Err(CommandError::wrong_number(&String::from_utf8_lossy(name)));
    }
    let pairs =
        (call.words.from(2).step_by(2).map(blob)).zip(call.words.from(3).step_by(2).map(blob));
    let added = update(call, HashUpdate::Set(pairs.collect())).await?;
    Ok(if is_option(name, "HMSET") {
        Reply::OK
    } else {
        added
    })
}

/// `HSETNX key field value`
pub(crate) async fn set_if_absent(call: CommandCall<'_>) -> CommandReply {
    let content = blob(call.words.get(3).unwrap_or_default());
    update(call, HashUpdate::SetIfAbsent((blob(field(call)), content))).await
}

/// `HINCRBY key field n`
pub(crate) async fn add(call: CommandCall<'_>) -> CommandReply {
    let amount = integer(call.words.get(3).unwrap_or_default())?;
    update(call, HashUpdate::Add((blob(field(call)), amount))).await
}

/// `HDEL key field ..`
pub(crate) async fn delete(call: CommandCall<'_>) -> CommandReply {
    let names = call.words.from(2).map(blob);
    update(call, HashUpdate::Delete(names.collect())).await
}

/// `HGET key field`
pub(crate) async fn get(call: CommandCall<'_>) -> CommandReply {
    read(call, |hash| Ok(content(hash, field(call)))).await
}

/// `HMGET key field ..`
pub(crate) async fn get_many(call: CommandCall<'_>) -> CommandReply {
    let answer = |hash: &StoredHash<'_>| {
        let found = call.words.from(2).filter_map(|it| hash.0.get(it));
        if found.map(|it| it.len()).sum::<usize>() > ANSWER_MAX_BYTES {
            return Err(CommandError::new(
                "ERR these fields are too large for one response; request fewer fields",
            ));
        }
        Ok(Reply::Array(
            call.words.from(2).map(|it| content(hash, it)).collect(),
        ))
    };
    read(call, answer).await
}

/// `HGETALL key`
pub(crate) async fn get_all(call: CommandCall<'_>) -> CommandReply {
    let pair = |(name, content): (&&[u8], &&[u8])| (Bytes::copy_from_slice(name), copy(content));
    read(call, |hash| {
        Ok(Reply::Pairs(hash.0.iter().map(pair).collect()))
    })
    .await
}

/// `HEXISTS key field`
pub(crate) async fn exists(call: CommandCall<'_>) -> CommandReply {
    read(call, |hash| Ok(hash.0.contains_key(field(call)).into())).await
}

/// `HLEN key`
pub(crate) async fn count(call: CommandCall<'_>) -> CommandReply {
    read(call, |hash| Ok(Reply::count(hash.0.len()))).await
}

/// `HKEYS key`
pub(crate) async fn names(call: CommandCall<'_>) -> CommandReply {
    read(call, |hash| {
        Ok(Reply::Array(hash.0.keys().map(|it| copy(it)).collect()))
    })
    .await
}

/// `HVALS key`
pub(crate) async fn contents(call: CommandCall<'_>) -> CommandReply {
    read(call, |hash| {
        Ok(Reply::Array(hash.0.values().map(|it| copy(it)).collect()))
    })
    .await
}

async fn update(call: CommandCall<'_>, update: HashUpdate) -> CommandReply {
    Ok(Reply::Integer(
        call.store.update_hash(call.key(), update).await?,
    ))
}

fn blob(bytes: &[u8]) -> Blob {
    Blob(bytes.into())
}

async fn read(
    call: CommandCall<'_>,
    answer: impl FnOnce(&StoredHash<'_>) -> CommandResult<Reply>,
) -> CommandReply {
    call.store.read_hash(call.key(), answer).await?
}

fn field(call: CommandCall<'_>) -> &[u8] {
    call.words.get(2).unwrap_or_default()
}

fn content(hash: &StoredHash<'_>, name: &[u8]) -> Reply {
    hash.0.get(name).map_or(Reply::Nil, |it| copy(it))
}

fn copy(bytes: &[u8]) -> Reply {
    Reply::Bytes(Bytes::copy_from_slice(bytes))
}
