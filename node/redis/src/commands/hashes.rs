//! Commands for hashes, in which Spring Session and some other stores keep a session.

use super::call::{CommandCall, CommandReply, UnsentReplies, is_option, parse_integer};
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use bytes::Bytes;
use curfew_model::command::HashUpdate;
use curfew_model::domain::Blob;
use curfew_values::StoredHash;

/// The maximum size of an `HMGET` reply. The command can request the same field many times.
const REPLY_MAX_BYTES: usize = 32 * 1024 * 1024;

/// `HSET key field value ..` and `HMSET key field value ..`
pub(crate) async fn set(call: CommandCall<'_>) -> CommandReply {
    let name = call.args.name();
    if call.args.len() % 2 == 1 {
        return Err(CommandError::wrong_arity(&String::from_utf8_lossy(name)));
    }
    let pairs = (call.args.iter_from(2).step_by(2).map(to_blob))
        .zip(call.args.iter_from(3).step_by(2).map(to_blob));
    let added = update(call, HashUpdate::Set(pairs.collect())).await?;
    Ok(if is_option(name, "HMSET") {
        Reply::OK
    } else {
        added
    })
}

/// `HSETNX key field value`
pub(crate) async fn set_if_absent(call: CommandCall<'_>) -> CommandReply {
    let value = to_blob(call.args.get(3).unwrap_or_default());
    update(
        call,
        HashUpdate::SetIfAbsent((to_blob(field_name(call)), value)),
    )
    .await
}

/// `HINCRBY key field n`
pub(crate) async fn increment(call: CommandCall<'_>) -> CommandReply {
    let amount = parse_integer(call.args.get(3).unwrap_or_default())?;
    update(call, HashUpdate::Add((to_blob(field_name(call)), amount))).await
}

/// `HDEL key field ..`
pub(crate) async fn delete(call: CommandCall<'_>) -> CommandReply {
    let names = call.args.iter_from(2).map(to_blob);
    update(call, HashUpdate::Delete(names.collect())).await
}

/// `HGET key field`
pub(crate) async fn get(call: CommandCall<'_>) -> CommandReply {
    read(call, |hash| Ok(field_reply(hash, field_name(call)))).await
}

/// `HMGET key field ..`
pub(crate) async fn get_many(call: CommandCall<'_>) -> CommandReply {
    let build_reply = |hash: &StoredHash<'_>| {
        let values = call.args.iter_from(2).filter_map(|name| hash.0.get(name));
        let bytes = values.map(|value| value.len()).sum();
        if bytes > REPLY_MAX_BYTES {
            return Err(CommandError::new(
                "ERR these fields are too large for one response; request fewer fields",
            ));
        }
        UnsentReplies::new().add(bytes, true)?;
        Ok(Reply::Array(
            call.args
                .iter_from(2)
                .map(|name| field_reply(hash, name))
                .collect(),
        ))
    };
    read(call, build_reply).await
}

/// `HGETALL key`
pub(crate) async fn get_all(call: CommandCall<'_>) -> CommandReply {
    let pair = |(name, value): (&&[u8], &&[u8])| (Bytes::copy_from_slice(name), bulk_reply(value));
    read(call, |hash| {
        Ok(Reply::Pairs(hash.0.iter().map(pair).collect()))
    })
    .await
}

/// `HEXISTS key field`
pub(crate) async fn exists(call: CommandCall<'_>) -> CommandReply {
    read(call, |hash| {
        Ok(hash.0.contains_key(field_name(call)).into())
    })
    .await
}

/// `HLEN key`
pub(crate) async fn count(call: CommandCall<'_>) -> CommandReply {
    read(call, |hash| Ok(Reply::count(hash.0.len()))).await
}

/// `HKEYS key`
pub(crate) async fn keys(call: CommandCall<'_>) -> CommandReply {
    read(call, |hash| {
        Ok(Reply::Array(
            hash.0.keys().map(|name| bulk_reply(name)).collect(),
        ))
    })
    .await
}

/// `HVALS key`
pub(crate) async fn values(call: CommandCall<'_>) -> CommandReply {
    read(call, |hash| {
        Ok(Reply::Array(
            hash.0.values().map(|value| bulk_reply(value)).collect(),
        ))
    })
    .await
}

async fn update(call: CommandCall<'_>, update: HashUpdate) -> CommandReply {
    Ok(Reply::Integer(
        call.store.update_hash(call.key(), update).await?,
    ))
}

fn to_blob(bytes: &[u8]) -> Blob {
    Blob(bytes.into())
}

async fn read(
    call: CommandCall<'_>,
    build_reply: impl FnOnce(&StoredHash<'_>) -> CommandResult<Reply>,
) -> CommandReply {
    call.store.read_hash(call.key(), build_reply).await?
}

fn field_name(call: CommandCall<'_>) -> &[u8] {
    call.args.get(2).unwrap_or_default()
}

fn field_reply(hash: &StoredHash<'_>, name: &[u8]) -> Reply {
    hash.0
        .get(name)
        .map_or(Reply::Nil, |value| bulk_reply(value))
}

fn bulk_reply(bytes: &[u8]) -> Reply {
    Reply::Bytes(Bytes::copy_from_slice(bytes))
}
