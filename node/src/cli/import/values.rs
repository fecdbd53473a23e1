//! Reads the values of keys, following redirects for keys that have moved.

use super::super::error::CliError;
use super::address::Endpoint;
use super::connection::{command_error, unexpected_reply};
use super::pool::ConnectionPool;
use curfew_platform::clock::{BootTime, Clock};
use curfew_values::StoredHash;
use redis::{FromRedisValue as _, Value};
use std::collections::BTreeMap;

const REDIRECTS_MAX: usize = 16;
/// Larger values are skipped, because they cannot be sessions.
const VALUE_MAX_BYTES: usize = 1 << 20;
/// A hash with this many fields can't be a session, so it isn't read.
const HASH_FIELDS_MAX: i64 = 10_000;

pub(super) type Page = Vec<(Vec<u8>, SourceValue)>;

pub(super) enum SourceValue {
    Importable {
        value: Vec<u8>,
        /// `None` if the key does not expire.
        ttl_ms: Option<u64>,
        read_at: BootTime,
    },
    TooLong,
    UnsupportedType(String),
}

/// The server to read a key from.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ValueRoute {
    endpoint: Endpoint,
    /// Set if the server is importing the slot, so each command must be preceded by `ASKING`.
    needs_asking: bool,
}

/// Reads the values of scanned keys, skipping keys that no longer exist.
pub(super) fn read(
    pool: &mut ConnectionPool,
    endpoint: &Endpoint,
    keys: Vec<Vec<u8>>,
) -> Result<Page, CliError> {
    let first = ValueRoute {
        endpoint: endpoint.clone(),
        needs_asking: false,
    };
    let mut page = Page::new();
    let mut pending = BTreeMap::from([(first, keys)]);
    for _ in 0..REDIRECTS_MAX {
        for (route, keys) in std::mem::take(&mut pending) {
            let read_at = Clock::system().boot();
            let values = route.query_each(pool, "GET", &keys)?;
            let lifetimes = route.query_each(pool, "PTTL", &keys)?;
            for (key, (value, ttl)) in keys.into_iter().zip(values.into_iter().zip(lifetimes)) {
                let value = route.resolve_hash(pool, &key, value)?;
                let redirect = value.as_ref().and_then(|value| route.parse_redirect(value));
                if let Some(next) = redirect.or_else(|| route.parse_redirect(&ttl)) {
                    pending.entry(next).or_default().push(key);
                } else if let Some(value) = route.parse_value(pool, &key, (value, ttl), read_at)? {
                    page.push((key, value));
                }
            }
        }
        if pending.is_empty() {
            return Ok(page);
        }
    }
    Err(CliError::Failed(
        "the Redis Cluster's masters redirect in a loop; see `redis-cli --cluster check`"
            .to_owned(),
    ))
}

impl ValueRoute {
    /// Sends a command for each key.
    fn query_each(
        &self,
        pool: &mut ConnectionPool,
        command: &str,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Value>, CliError> {
        let mut commands = redis::pipe();
        for key in keys {
            if self.needs_asking {
                commands.cmd("ASKING");
            }
            commands.cmd(command).arg(key);
        }
        let replies = pool.with_connection(&self.endpoint, |redis| redis.pipeline(&commands))?;
        match replies.first() {
            _ if !self.needs_asking => Ok(replies),
            Some(Value::ServerError(error)) => Err(command_error(&self.endpoint, "ASKING", error)),
            _ => Ok(replies.into_iter().skip(1).step_by(2).collect()),
        }
    }

    /// Replaces the `WRONGTYPE` reply for a hash with the encoded hash. Returns `None` if the hash
    /// has too many fields.
    fn resolve_hash(
        &self,
        pool: &mut ConnectionPool,
        key: &[u8],
        reply: Value,
    ) -> Result<Option<Value>, CliError> {
        if !is_wrong_type(&reply) {
            return Ok(Some(reply));
        }
        let key = [key.to_vec()];
        Ok(match self.query_each(pool, "HLEN", &key)?.remove(0) {
            Value::Int(HASH_FIELDS_MAX..) => None,
            Value::Int(_) => Some(encode_hash(
                self.query_each(pool, "HGETALL", &key)?.remove(0),
            )),
            redirect if self.parse_redirect(&redirect).is_some() => Some(redirect),
            _ => Some(reply),
        })
    }

    fn parse_redirect(&self, reply: &Value) -> Option<Self> {
        let Value::ServerError(error) = reply else {
            return None;
        };
        let kind @ ("MOVED" | "ASK") = error.code() else {
            return None;
        };
        let (_slot, to) = error.details()?.split_once(' ')?;
        Some(Self {
            endpoint: Endpoint::parse_announced(to, &self.endpoint)?,
            needs_asking: kind == "ASK",
        })
    }

    /// Interprets a key's `GET` and `PTTL` replies.
    fn parse_value(
        &self,
        pool: &mut ConnectionPool,
        key: &[u8],
        replies: (Option<Value>, Value),
        read_at: BootTime,
    ) -> Result<Option<SourceValue>, CliError> {
        match replies {
            (Some(reply), _) if is_wrong_type(&reply) => self.fetch_type(pool, key),
            (Some(Value::ServerError(error)), _) => {
                Err(command_error(&self.endpoint, "GET", &error))
            }
            (_, Value::ServerError(error)) => Err(command_error(&self.endpoint, "PTTL", &error)),
            (Some(Value::Nil), _) | (_, Value::Int(-2)) => Ok(None),
            (None, _) => Ok(Some(SourceValue::TooLong)),
            (Some(Value::BulkString(value)), _) if value.len() > VALUE_MAX_BYTES => {
                Ok(Some(SourceValue::TooLong))
            }
            (Some(Value::BulkString(value)), Value::Int(ms @ -1..)) => {
                Ok(Some(SourceValue::Importable {
                    value,
                    ttl_ms: u64::try_from(ms).ok(),
                    read_at,
                }))
            }
            _ => Err(unexpected_reply(&self.endpoint, "GET and PTTL")),
        }
    }

    fn fetch_type(
        &self,
        pool: &mut ConnectionPool,
        key: &[u8],
    ) -> Result<Option<SourceValue>, CliError> {
        let reply = self.query_each(pool, "TYPE", &[key.to_vec()])?.remove(0);
        match &reply {
            Value::ServerError(error) if self.parse_redirect(&reply).is_none() => {
                Err(command_error(&self.endpoint, "TYPE", error))
            }
            _ => Ok(Some(SourceValue::UnsupportedType(
                String::from_redis_value(reply).unwrap_or_else(|_| "unknown".to_owned()),
            ))),
        }
    }
}

fn is_wrong_type(reply: &Value) -> bool {
    matches!(reply, Value::ServerError(error) if error.code() == "WRONGTYPE")
}

/// Encodes an `HGETALL` reply in Curfew's hash format. Any other reply is returned unchanged.
fn encode_hash(reply: Value) -> Value {
    let Ok(fields) = BTreeMap::<Vec<u8>, Vec<u8>>::from_redis_value_ref(&reply) else {
        return reply;
    };
    if fields.is_empty() {
        return Value::Nil;
    }
    let mut hash = StoredHash::default();
    for (name, content) in &fields {
        hash.0.insert(name, content);
    }
    Value::BulkString(hash.encode())
}
