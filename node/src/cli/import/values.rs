//! Reads the values of keys, following redirects for keys that have moved.

use super::super::error::CliError;
use super::address::Endpoint;
use super::connection::{command_error, unexpected_reply};
use super::pool::ConnectionPool;
use curfew_platform::clock::{BootTime, Clock};
use curfew_values::StoredHash;
use redis::{Cmd, FromRedisValue as _, Value};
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
    /// A hash that has a field with its own TTL, which Curfew can't keep.
    ExpiringFields,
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
                let value = match route.resolve_hash(pool, &key, value)? {
                    Ok(value) => value,
                    Err(skipped) => {
                        page.push((key, skipped));
                        continue;
                    }
                };
                let redirect = route.parse_redirect(&value);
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
        let commands = keys.iter().map(|key| redis::cmd(command).arg(key).clone());
        self.query(pool, commands)
    }

    fn query(
        &self,
        pool: &mut ConnectionPool,
        queries: impl IntoIterator<Item = Cmd>,
    ) -> Result<Vec<Value>, CliError> {
        let mut commands = redis::pipe();
        for query in queries {
            if self.needs_asking {
                commands.cmd("ASKING");
            }
            commands.add_command(query);
        }
        let replies = pool.with_connection(&self.endpoint, |redis| redis.pipeline(&commands))?;
        match replies.first() {
            _ if !self.needs_asking => Ok(replies),
            Some(Value::ServerError(error)) => Err(command_error(&self.endpoint, "ASKING", error)),
            _ => Ok(replies.into_iter().skip(1).step_by(2).collect()),
        }
    }

    /// Replaces the `WRONGTYPE` reply for a hash with the encoded hash, or returns the reason why
    /// the hash can't be imported.
    fn resolve_hash(
        &self,
        pool: &mut ConnectionPool,
        key: &[u8],
        reply: Value,
    ) -> Result<Result<Value, SourceValue>, CliError> {
        if !is_wrong_type(&reply) {
            return Ok(Ok(reply));
        }
        let keys = [key.to_vec()];
        let reply = match self.query_each(pool, "HLEN", &keys)?.remove(0) {
            Value::Int(HASH_FIELDS_MAX..) => return Ok(Err(SourceValue::TooLong)),
            Value::Int(_) => self.query_each(pool, "HGETALL", &keys)?.remove(0),
            redirect if self.parse_redirect(&redirect).is_some() => return Ok(Ok(redirect)),
            _ => return Ok(Ok(reply)),
        };
        let Ok(fields) = BTreeMap::<Vec<u8>, Vec<u8>>::from_redis_value_ref(&reply) else {
            return Ok(Ok(reply));
        };
        if fields.is_empty() {
            return Ok(Ok(Value::Nil));
        }
        let mut hash = StoredHash::default();
        let mut query = redis::cmd("HPTTL");
        query.arg(key).arg("FIELDS").arg(fields.len());
        for (name, content) in &fields {
            hash.0.insert(name, content);
            query.arg(name);
        }
        let lifetimes = self.query(pool, [query])?.remove(0);
        Ok(if self.parse_redirect(&lifetimes).is_some() {
            Ok(lifetimes)
        } else if has_expiring_field(&self.endpoint, &lifetimes)? {
            Err(SourceValue::ExpiringFields)
        } else {
            Ok(Value::BulkString(hash.encode()))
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
        replies: (Value, Value),
        read_at: BootTime,
    ) -> Result<Option<SourceValue>, CliError> {
        match replies {
            (reply, _) if is_wrong_type(&reply) => self.fetch_type(pool, key),
            (Value::ServerError(error), _) => Err(command_error(&self.endpoint, "GET", &error)),
            (_, Value::ServerError(error)) => Err(command_error(&self.endpoint, "PTTL", &error)),
            (Value::Nil, _) | (_, Value::Int(-2)) => Ok(None),
            (Value::BulkString(value), _) if value.len() > VALUE_MAX_BYTES => {
                Ok(Some(SourceValue::TooLong))
            }
            (Value::BulkString(value), Value::Int(ms @ -1..)) => {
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

/// Interprets an `HPTTL` reply. A server without that command has no expiring fields.
fn has_expiring_field(endpoint: &Endpoint, lifetimes: &Value) -> Result<bool, CliError> {
    match lifetimes {
        Value::Array(ttls) => Ok(ttls.iter().any(|ttl| matches!(ttl, Value::Int(0..)))),
        Value::ServerError(error)
            if error
                .details()
                .is_some_and(|text| text.starts_with("unknown command")) =>
        {
            Ok(false)
        }
        Value::ServerError(error) => Err(command_error(endpoint, "HPTTL", error)),
        _ => Err(unexpected_reply(endpoint, "HPTTL")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_is_imported_only_if_no_field_can_expire() {
        let endpoint = Endpoint {
            host: "redis".to_owned(),
            port: 6379,
        };
        for (reply, expected) in [
            ("*2\r\n:-1\r\n:-2\r\n", Some(false)),
            ("*2\r\n:-1\r\n:5000\r\n", Some(true)),
            ("-ERR unknown command 'HPTTL'\r\n", Some(false)),
            ("-NOPERM this user can't run the 'hpttl' command\r\n", None),
        ] {
            let value = redis::parse_redis_value(reply.as_bytes()).expect("a valid reply");
            assert_eq!(
                has_expiring_field(&endpoint, &value).ok(),
                expected,
                "{reply}"
            );
        }
    }
}
