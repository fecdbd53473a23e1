//! The table of supported commands.

use super::call::{BATCH_KEYS_MAX, CommandCall, CommandReply, parse_integer};
use super::lifetime::TimeUnit;
use super::{counters, expiry, hashes, info, keys, scripts, server, strings};
use crate::reply::Reply;
use crate::request::Args;
use curfew_service::fairness::wait_for_bytes;
use curfew_stored::Unwatched;
use futures::future::LocalBoxFuture;
use std::ops::Range;

pub(crate) struct RedisCommand {
    /// The uppercase name.
    pub(crate) name: &'static str,
    /// The minimum and maximum argument count, including the name.
    arity: (usize, usize),
    accesses_keys: bool,
    handler: for<'a> fn(CommandCall<'a>) -> LocalBoxFuture<'a, CommandReply>,
}

/// The keys that a command uses.
pub(crate) enum KeyUse {
    None,
    /// The keys in these arguments, as a unit.
    Together(Range<usize>),
    /// The key in each argument, separately.
    Each,
    /// Every key of a database.
    All,
}

const ANY: usize = usize::MAX;

macro_rules! commands {
    ($( $name:literal $arity:expr, $accesses_keys:expr => $run:path; )+) => {
        /// All commands, sorted by name.
        pub(crate) static COMMANDS: &[RedisCommand] = &[
            $( RedisCommand {
                name: $name,
                arity: $arity,
                accesses_keys: $accesses_keys,
                handler: |call| Box::pin($run(call)),
            } ),+
        ];
    };
}

commands! {
    "ACL" (2, ANY), false => server::acl;
    "CLUSTER" (2, ANY), false => server::cluster;
    "COMMAND" (1, ANY), false => command_info;
    "CONFIG" (2, ANY), false => server::config;
    "DBSIZE" (1, 1), true => keys::count;
    "DECR" (2, 2), true => counters::incr_or_decr;
    "DECRBY" (3, 3), true => counters::incr_or_decr;
    "DEL" (2, ANY), true => keys::delete;
    "ECHO" (2, 2), false => server::echo;
    "EVAL" (3, ANY), true => scripts::eval;
    "EVALSHA" (3, ANY), true => scripts::eval_by_hash;
    "EXISTS" (2, ANY), true => keys::exists;
    "EXPIRE" (3, ANY), true => expiry::expire;
    "EXPIREAT" (3, ANY), true => expiry::expire_at;
    "EXPIRETIME" (2, 2), true => expiry::expire_time;
    "FLUSHALL" (1, 2), true => keys::flush;
    "FLUSHDB" (1, 2), true => keys::flush;
    "GET" (2, 2), true => strings::get;
    "GETDEL" (2, 2), true => strings::get_and_delete;
    "GETEX" (2, ANY), true => strings::get_and_expire;
    "HDEL" (3, ANY), true => hashes::delete;
    "HEXISTS" (3, 3), true => hashes::exists;
    "HGET" (3, 3), true => hashes::get;
    "HGETALL" (2, 2), true => hashes::get_all;
    "HINCRBY" (4, 4), true => hashes::increment;
    "HINCRBYFLOAT" (4, 4), true => counters::add_float;
    "HKEYS" (2, 2), true => hashes::keys;
    "HLEN" (2, 2), true => hashes::count;
    "HMGET" (3, ANY), true => hashes::get_many;
    "HMSET" (4, ANY), true => hashes::set;
    "HSET" (4, ANY), true => hashes::set;
    "HSETNX" (4, 4), true => hashes::set_if_absent;
    "HVALS" (2, 2), true => hashes::values;
    "INCR" (2, 2), true => counters::incr_or_decr;
    "INCRBY" (3, 3), true => counters::incr_or_decr;
    "INCRBYFLOAT" (3, 3), true => counters::add_float;
    "INFO" (1, ANY), false => info::info;
    "KEYS" (2, 2), true => keys::keys;
    "LATENCY" (2, ANY), false => server::empty_list;
    "MEMORY" (2, ANY), true => keys::memory;
    "MGET" (2, ANY), true => strings::get_many;
    "MODULE" (2, ANY), false => server::empty_list;
    "PERSIST" (2, 2), true => expiry::persist;
    "PEXPIRE" (3, ANY), true => expiry::expire_ms;
    "PEXPIREAT" (3, ANY), true => expiry::expire_at_ms;
    "PEXPIRETIME" (2, 2), true => expiry::expire_time_ms;
    "PING" (1, 2), false => server::ping;
    "PSETEX" (4, 4), true => strings::psetex;
    "PTTL" (2, 2), true => expiry::ttl_ms;
    "READONLY" (1, 1), false => server::no_op;
    "READWRITE" (1, 1), false => server::no_op;
    "RENAME" (3, 3), true => keys::rename;
    "RENAMENX" (3, 3), true => keys::rename;
    "ROLE" (1, 1), false => server::role;
    "SCAN" (2, ANY), true => keys::scan;
    "SCRIPT" (2, ANY), false => scripts::script;
    "SELECT" (2, 2), false => server::select;
    "SET" (3, ANY), true => strings::set;
    "SETEX" (4, 4), true => strings::setex;
    "SETNX" (3, 3), true => strings::set_if_absent;
    "SLOWLOG" (2, ANY), false => server::empty_list;
    "STRLEN" (2, 2), true => strings::length;
    "TIME" (1, 1), false => server::time;
    "TOUCH" (2, ANY), true => keys::exists;
    "TTL" (2, 2), true => expiry::ttl;
    "TYPE" (2, 2), true => keys::key_type;
    "UNLINK" (2, ANY), true => keys::delete;
    // Reached only inside a transaction, where it is a no-op because `EXEC` has already checked the
    // watched keys.
    "UNWATCH" (1, 1), false => server::no_op;
}

/// Redis commands that session stores don't need.
const UNSUPPORTED_COMMANDS: &str = "APPEND BITCOUNT BITFIELD BITOP BITPOS BLMOVE BLMPOP BLPOP BRPOP BRPOPLPUSH BZMPOP BZPOPMAX \
    BZPOPMIN COPY DUMP EVALSHA_RO EVAL_RO FCALL FCALL_RO FUNCTION GEOADD GEODIST GEOHASH GEOPOS \
    GEORADIUS GEOSEARCH GETBIT GETRANGE GETSET HSCAN HSTRLEN LINDEX LINSERT \
    LLEN LMOVE LMPOP LPOP LPOS LPUSH LPUSHX LRANGE LREM LSET LTRIM MIGRATE MONITOR MSET MSETNX \
    OBJECT PFADD PFCOUNT PFMERGE PSUBSCRIBE PUBLISH PUBSUB PUNSUBSCRIBE RANDOMKEY RESTORE RPOP \
    RPOPLPUSH RPUSH RPUSHX SADD SCARD SDIFF SDIFFSTORE SETBIT SETRANGE SINTER SINTERSTORE SISMEMBER \
    SMEMBERS SMISMEMBER SMOVE SORT SPOP SPUBLISH SRANDMEMBER SREM SSCAN SSUBSCRIBE SUBSCRIBE SUBSTR \
    SUNION SUNIONSTORE SUNSUBSCRIBE UNSUBSCRIBE WAIT XACK XADD XCLAIM XDEL XGROUP XINFO XLEN \
    XPENDING XRANGE XREAD XREADGROUP XREVRANGE XTRIM ZADD ZCARD ZCOUNT ZINCRBY ZINTERSTORE ZLEXCOUNT \
    ZPOPMAX ZPOPMIN ZRANGE ZRANGEBYLEX ZRANGEBYSCORE ZRANGESTORE ZRANK ZREM ZREMRANGEBYLEX \
    ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREVRANGE ZREVRANGEBYSCORE ZREVRANK ZSCAN ZSCORE ZUNIONSTORE";

impl RedisCommand {
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(
            self.name,
            "GET" | "EXISTS" | "TTL" | "PTTL" | "HGET" | "HGETALL" | "HMGET"
        )
    }

    /// Looks up a command by its uppercase name.
    pub(crate) fn find(name: &str) -> Option<&'static Self> {
        let index = COMMANDS.binary_search_by(|command| command.name.cmp(name));
        index.ok().map(|index| &COMMANDS[index])
    }

    pub(crate) async fn run(&self, call: CommandCall<'_>) -> CommandReply {
        if self.accesses_keys {
            call.connection.has_used_keys.set(true);
        }
        let caller = call.store.call.caller;
        wait_for_bytes(caller, call.args.iter_from(1).map(<[u8]>::len).sum()).await;
        let has_several_keys = (3..=BATCH_KEYS_MAX + 1).contains(&call.args.len())
            && matches!(self.key_use(call.args), KeyUse::Each);
        let reply = if has_several_keys && !call.store.is_in_transaction() {
            Box::pin(self.run_atomically(call)).await?
        } else {
            (self.handler)(call).await?
        };
        let is_repeatable = self.is_read_only()
            || matches!(
                self.name,
                "GETEX" | "HKEYS" | "HVALS" | "KEYS" | "MGET" | "SCAN"
            );
        let bytes = reply.memory_bytes();
        (call.connection.replies.borrow_mut()).add(bytes, is_repeatable)?;
        wait_for_bytes(caller, bytes).await;
        Ok(reply)
    }

    async fn run_atomically(&self, call: CommandCall<'_>) -> CommandReply {
        let unwatched = Unwatched {
            is_write_only: self.is_write_only(),
            has_independent_keys: true,
        };
        let atomic = call.store.run_if_it_fits(unwatched, async |store| {
            (self.handler)(CommandCall::new(store, call.connection, call.args)).await
        });
        match atomic.await? {
            Some(reply) => Ok(reply),
            None => (self.handler)(call).await,
        }
    }

    /// Whether the command never counts as an application's read of a session.
    pub(crate) fn is_write_only(&self) -> bool {
        let prefixes = [
            "SET", "PSET", "DE", "UNLINK", "INCR", "HSET", "HMSET", "HINCR", "HDEL",
        ];
        !self.accesses_keys
            || prefixes.iter().any(|prefix| self.name.starts_with(prefix))
            || TimeUnit::from_command(self.name).is_some()
    }

    pub(crate) fn key_use(&self, args: Args<'_>) -> KeyUse {
        match self.name {
            _ if !self.accesses_keys => KeyUse::None,
            "DBSIZE" | "FLUSHALL" | "FLUSHDB" | "KEYS" | "SCAN" => KeyUse::All,
            "DEL" | "EXISTS" | "MGET" | "TOUCH" | "UNLINK" => KeyUse::Each,
            "RENAME" | "RENAMENX" => KeyUse::Together(1..3),
            "MEMORY" => KeyUse::Together(2..3),
            "EVAL" | "EVALSHA" => {
                let count = args.get(2).and_then(|count| parse_integer(count).ok());
                let count = count.and_then(|count| usize::try_from(count).ok());
                KeyUse::Together(3..3 + count.unwrap_or(0).min(args.len()))
            }
            _ => KeyUse::Together(1..2),
        }
    }

    /// Whether the call accesses only the key in its first argument.
    pub(crate) fn is_single_key(&self, args: Args<'_>) -> bool {
        self.accepts_arg_count(args.len())
            && match self.key_use(args) {
                KeyUse::Together(keys) => keys == (1..2),
                KeyUse::Each => args.len() == 2,
                KeyUse::None | KeyUse::All => false,
            }
    }

    pub(crate) fn accepts_arg_count(&self, arg_count: usize) -> bool {
        (self.arity.0..=self.arity.1).contains(&arg_count)
    }
}

pub(crate) fn is_unsupported_command(name: &str) -> bool {
    UNSUPPORTED_COMMANDS
        .split(' ')
        .any(|command| command == name)
}

/// `COMMAND`. Only `COUNT` and `LIST` return data; `DOCS`, which `redis-cli` sends, is empty.
async fn command_info(call: CommandCall<'_>) -> CommandReply {
    let is_subcommand = |name: &str| call.key().eq_ignore_ascii_case(name.as_bytes());
    Ok(if is_subcommand("COUNT") {
        Reply::count(COMMANDS.len())
    } else if is_subcommand("LIST") {
        let names = COMMANDS
            .iter()
            .map(|command| Reply::text(command.name.to_ascii_lowercase()));
        Reply::Array(names.collect())
    } else if is_subcommand("DOCS") {
        Reply::Map(Vec::new())
    } else {
        Reply::Array(Vec::new())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found_by_name() {
        for command in COMMANDS {
            let found = RedisCommand::find(command.name).map(|found| found.name);
            assert_eq!(found, Some(command.name));
            assert!(!is_unsupported_command(command.name), "{}", command.name);
        }
        assert!(is_unsupported_command("SADD") && !is_unsupported_command(""));
    }
}
