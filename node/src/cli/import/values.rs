//! Reads the values of keys, following redirects for keys that have moved.

use super::super::error::CliError;
use super::address::Endpoint;
use super::connection::{command_error, unexpected_reply};
use super::pool::ConnectionPool;
use super::reply::{Reply, VALUE_MAX_BYTES};
use curfew_platform::clock::{BootTime, Clock};
use curfew_values::StoredHash;
use std::collections::BTreeMap;
use std::slice;

const REDIRECTS_MAX: usize = 16;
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
            let values = route.resolve_hashes(pool, &keys, values)?;
            let lifetimes = route.query_each(pool, "PTTL", &keys)?;
            for (key, (value, ttl)) in keys.into_iter().zip(values.into_iter().zip(lifetimes)) {
                if let Some(next) = route
                    .parse_redirect(&value)
                    .or_else(|| route.parse_redirect(&ttl))
                {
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
    ) -> Result<Vec<Reply>, CliError> {
        let mut commands = Vec::new();
        for key in keys {
            commands.extend(self.needs_asking.then(|| vec![&b"ASKING"[..]]));
            commands.push(vec![command.as_bytes(), key]);
        }
        let replies = pool.with_connection(&self.endpoint, |redis| redis.pipeline(&commands))?;
        match replies.first() {
            _ if !self.needs_asking => Ok(replies),
            Some(Reply::Error(message)) => Err(command_error(&self.endpoint, "ASKING", message)),
            _ => Ok(replies.into_iter().skip(1).step_by(2).collect()),
        }
    }

    /// Replaces each `WRONGTYPE` reply for a hash with the encoded hash.
    fn resolve_hashes(
        &self,
        pool: &mut ConnectionPool,
        keys: &[Vec<u8>],
        mut values: Vec<Reply>,
    ) -> Result<Vec<Reply>, CliError> {
        let is_wrong_type = |reply: &Reply| matches!(reply, Reply::Error(message) if message.starts_with("WRONGTYPE"));
        for (key, value) in keys
            .iter()
            .zip(&mut values)
            .filter(|(_, reply)| is_wrong_type(reply))
        {
            let key = slice::from_ref(key);
            match self.query_each(pool, "HLEN", key)?.remove(0) {
                Reply::Integer(HASH_FIELDS_MAX..) => *value = Reply::Oversized(usize::MAX),
                Reply::Integer(_) => {
                    *value = encode_hash(self.query_each(pool, "HGETALL", key)?.remove(0))
                }
                redirect if self.parse_redirect(&redirect).is_some() => *value = redirect,
                _ => {}
            }
        }
        Ok(values)
    }

    fn parse_redirect(&self, reply: &Reply) -> Option<Self> {
        let Reply::Error(message) = reply else {
            return None;
        };
        let [kind @ ("MOVED" | "ASK"), _, to] = message.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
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
        replies: (Reply, Reply),
        read_at: BootTime,
    ) -> Result<Option<SourceValue>, CliError> {
        match replies {
            (Reply::Error(message), _) if message.starts_with("WRONGTYPE") => {
                self.fetch_type(pool, key)
            }
            (Reply::Error(message), _) => Err(command_error(&self.endpoint, "GET", &message)),
            (_, Reply::Error(message)) => Err(command_error(&self.endpoint, "PTTL", &message)),
            (Reply::Nil, _) | (_, Reply::Integer(-2)) => Ok(None),
            (Reply::Oversized(_), _) => Ok(Some(SourceValue::TooLong)),
            (Reply::Bytes(value), Reply::Integer(ms @ -1..)) => Ok(Some(SourceValue::Importable {
                value,
                ttl_ms: u64::try_from(ms).ok(),
                read_at,
            })),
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
            Reply::Error(message) if self.parse_redirect(&reply).is_none() => {
                Err(command_error(&self.endpoint, "TYPE", message))
            }
            _ => Ok(Some(SourceValue::UnsupportedType(
                reply.text().unwrap_or("unknown").to_owned(),
            ))),
        }
    }
}

/// Encodes an `HGETALL` reply in Curfew's hash format.
fn encode_hash(reply: Reply) -> Reply {
    let Reply::Array(parts) = reply else {
        return reply;
    };
    let mut hash = StoredHash::default();
    for pair in parts.chunks(2) {
        let [Reply::Bytes(name), Reply::Bytes(content)] = pair else {
            return Reply::Oversized(usize::MAX);
        };
        hash.0.insert(name, content);
    }
    match hash.encode() {
        _ if hash.0.is_empty() => Reply::Nil,
        value if value.len() > VALUE_MAX_BYTES => Reply::Oversized(value.len()),
        value => Reply::Bytes(value),
    }
}
