//! The table of supported commands.

use super::call::{CommandCall, CommandReply};
use super::{counters, expiry, hashes, info, keys, scripts, server, values};
use crate::reply::Reply;
use futures::future::LocalBoxFuture;

pub(crate) struct RedisCommand {
    /// The uppercase name.
    pub(crate) name: &'static str,
    /// The minimum and maximum argument count, including the name.
    words: (usize, usize),
    is_for_sessions: bool,
    answer: for<'a> fn(CommandCall<'a>) -> LocalBoxFuture<'a, CommandReply>,
}

const ANY: usize = usize::MAX;

macro_rules! commands {
    ($( $name:literal $words:expr, $is_for_sessions:expr => $run:path; )+) => {
        /// All commands, sorted by name.
        pub(crate) static COMMANDS: &[RedisCommand] = &[
            $( RedisCommand {
                name: $name,
                words: $words,
                is_for_sessions: $is_for_sessions,
                answer: |call| Box::pin($run(call)),
            } ),+
        ];
    };
}

commands! {
    "ACL" (2, ANY), false => server::acl;
    "CLUSTER" (2, ANY), false => server::cluster;
    "COMMAND" (1, ANY), false => list;
    "CONFIG" (2, ANY), false => server::config;
    "DBSIZE" (1, 1), true => keys::count;
    "DECR" (2, 2), true => counters::count;
    "DECRBY" (3, 3), true => counters::count;
    "DEL" (2, ANY), true => keys::delete;
    "ECHO" (2, 2), false => server::echo;
    "EVAL" (3, ANY), true => scripts::eval;
    "EVALSHA" (3, ANY), true => scripts::eval_by_hash;
    "EXISTS" (2, ANY), true => keys::exists;
    "EXPIRE" (3, ANY), true => expiry::expire;
    "EXPIREAT" (3, ANY), true => expiry::expire_at;
    "EXPIRETIME" (2, 2), true => expiry::end_in_seconds;
    "FLUSHALL" (1, 2), true => keys::clear;
    "FLUSHDB" (1, 2), true => keys::clear;
    "GET" (2, 2), true => values::get;
    "GETDEL" (2, 2), true => values::get_and_delete;
    "GETEX" (2, ANY), true => values::get_and_expire;
    "HDEL" (3, ANY), true => hashes::delete;
    "HEXISTS" (3, 3), true => hashes::exists;
    "HGET" (3, 3), true => hashes::get;
    "HGETALL" (2, 2), true => hashes::get_all;
    "HINCRBY" (4, 4), true => hashes::add;
    "HKEYS" (2, 2), true => hashes::names;
    "HLEN" (2, 2), true => hashes::count;
    "HMGET" (3, ANY), true => hashes::get_many;
    "HMSET" (4, ANY), true => hashes::set;
    "HSET" (4, ANY), true => hashes::set;
    "HSETNX" (4, 4), true => hashes::set_if_absent;
    "HVALS" (2, 2), true => hashes::contents;
    "INCR" (2, 2), true => counters::count;
    "INCRBY" (3, 3), true => counters::count;
    "INFO" (1, ANY), false => info::info;
    "KEYS" (2, 2), true => keys::keys;
    "LATENCY" (2, ANY), false => server::none;
    "MEMORY" (2, ANY), true => keys::memory;
    "MGET" (2, ANY), true => values::get_many;
    "MODULE" (2, ANY), false => server::none;
    "PERSIST" (2, 2), true => expiry::persist;
    "PEXPIRE" (3, ANY), true => expiry::expire_ms;
    "PEXPIREAT" (3, ANY), true => expiry::expire_at_ms;
    "PEXPIRETIME" (2, 2), true => expiry::end_in_ms;
    "PING" (1, 2), false => server::ping;
    "PSETEX" (4, 4), true => values::set_for_milliseconds;
    "PTTL" (2, 2), true => expiry::ms_left;
    "READONLY" (1, 1), false => server::accept;
    "READWRITE" (1, 1), false => server::accept;
    "RENAME" (3, 3), true => keys::rename;
    "RENAMENX" (3, 3), true => keys::rename;
    "ROLE" (1, 1), false => server::role;
    "SCAN" (2, ANY), true => keys::scan;
    "SCRIPT" (2, ANY), false => scripts::script;
    "SELECT" (2, 2), false => server::select;
    "SET" (3, ANY), true => values::set;
    "SETEX" (4, 4), true => values::set_for_seconds;
    "SETNX" (3, 3), true => values::set_if_absent;
    "SLOWLOG" (2, ANY), false => server::none;
    "STRLEN" (2, 2), true => values::length;
    "TIME" (1, 1), false => server::time;
    "TOUCH" (2, ANY), true => keys::exists;
    "TTL" (2, 2), true => expiry::seconds_left;
    "TYPE" (2, 2), true => keys::kind;
    "UNLINK" (2, ANY), true => keys::delete;
    // Reached only inside a transaction, where it is a no-op because `EXEC` has already checked the
    // watched keys.
    "UNWATCH" (1, 1), false => server::accept;
}

/// Redis commands that session stores don't need.
const OTHERS: &str = "APPEND BITCOUNT BITFIELD BITOP BITPOS BLMOVE BLMPOP BLPOP BRPOP BRPOPLPUSH BZMPOP BZPOPMAX \
    BZPOPMIN COPY DUMP EVALSHA_RO EVAL_RO FCALL FCALL_RO FUNCTION GEOADD GEODIST GEOHASH GEOPOS \
    GEORADIUS GEOSEARCH GETBIT GETRANGE GETSET HINCRBYFLOAT HSCAN HSTRLEN INCRBYFLOAT LINDEX LINSERT \
    LLEN LMOVE LMPOP LPOP LPOS LPUSH LPUSHX LRANGE LREM LSET LTRIM MIGRATE MONITOR MSET MSETNX \
    OBJECT PFADD PFCOUNT PFMERGE PSUBSCRIBE PUBLISH PUBSUB PUNSUBSCRIBE RANDOMKEY RESTORE RPOP \
    RPOPLPUSH RPUSH RPUSHX SADD SCARD SDIFF SDIFFSTORE SETBIT SETRANGE SINTER SINTERSTORE SISMEMBER \
    SMEMBERS SMISMEMBER SMOVE SORT SPOP SPUBLISH SRANDMEMBER SREM SSCAN SSUBSCRIBE SUBSCRIBE SUBSTR \
    SUNION SUNIONSTORE SUNSUBSCRIBE UNSUBSCRIBE WAIT XACK XADD XCLAIM XDEL XGROUP XINFO XLEN \
    XPENDING XRANGE XREAD XREADGROUP XREVRANGE XTRIM ZADD ZCARD ZCOUNT ZINCRBY ZINTERSTORE ZLEXCOUNT \
    ZPOPMAX ZPOPMIN ZRANGE ZRANGEBYLEX ZRANGEBYSCORE ZRANGESTORE ZRANK ZREM ZREMRANGEBYLEX \
    ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREVRANGE ZREVRANGEBYSCORE ZREVRANK ZSCAN ZSCORE ZUNIONSTORE";

impl RedisCommand {
    pub(crate) fn only_reads(&self) -> bool {
        matches!(
            self.name,
            "GET" | "EXISTS" | "TTL" | "PTTL" | "HGET" | "HGETALL" | "HMGET"
        )
    }

    /// Looks up a command by its uppercase name.
    pub(crate) fn find(name: &str) -> Option<&'static Self> {
        let at = COMMANDS.binary_search_by(|command| command.name.cmp(name));
        at.ok().map(|at| &COMMANDS[at])
    }

    pub(crate) async fn run(&self, call: CommandCall<'_>) -> CommandReply {
        (self.answer)(call).await
    }

    /// Whether a call with `arg_count` arguments accesses only the key in its first argument.
    pub(crate) fn is_for_one_session(&self, words: usize) -> bool {
        let is_for_others = [
            "DBSIZE", "EVAL", "EVALSHA", "FLUSHALL", "FLUSHDB", "KEYS", "MEMORY", "RENAME",
            "RENAMENX", "SCAN",
        ]
        .contains(&self.name);
        let takes_keys = self.words == (2, ANY) && self.name != "GETEX";
        self.is_for_sessions && !is_for_others && self.takes(words) && (!takes_keys || words == 2)
    }

    pub(crate) fn takes(&self, words: usize) -> bool {
        (self.words.0..=self.words.1).contains(&words)
    }
}

pub(crate) fn is_for_others(name: &str) -> bool {
    OTHERS.split(' ').any(|it| it == name)
}

/// `COMMAND`. Only `COUNT` and `LIST` return data; `DOCS`, which `redis-cli` sends, is empty.
async fn list(call: CommandCall<'_>) -> CommandReply {
    let asks_for = |what: &str| call.key().eq_ignore_ascii_case(what.as_bytes());
    Ok(if asks_for("COUNT") {
        Reply::count(COMMANDS.len())
    } else if asks_for("LIST") {
        let names = COMMANDS
            .iter()
            .map(|command| Reply::text(command.name.to_ascii_lowercase()));
        Reply::Array(names.collect())
    } else if asks_for("DOCS") {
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
            assert!(!is_for_others(command.name), "{}", command.name);
        }
        assert!(is_for_others("SADD") && !is_for_others(""));
    }
}
