//! Reads the values of keys, following redirects for keys that have moved.

use super::super::error::CliError;
use super::address::Endpoint;
use super::redis::{refusal, unexpected};
use super::reply::{Reply, VALUE_MAX_BYTES};
use super::servers::Servers;
use curfew_platform::clock::{BootTime, Clock};
use curfew_values::StoredHash;
use std::collections::BTreeMap;
use std::slice;

const REDIRECTS_MAX: usize = 16;
/// A hash with this many fields can't be a session, so it isn't read.
const HASH_FIELDS_MAX: i64 = 10_000;

pub(super) type Page = Vec<(Vec<u8>, SourceValue)>;

pub(super) enum SourceValue {
    Text {
        value: Vec<u8>,
        /// `None` if the key does not expire.
        ttl_ms: Option<u64>,
        read_at: BootTime,
    },
    TooLong,
    OfType(String),
}

/// The server to read a key from.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ValueRoute {
    endpoint: Endpoint,
    /// Set if the server is importing the slot, so each command must be preceded by `ASKING`.
    is_asking: bool,
}

/// Reads the values of scanned keys, skipping keys that no longer exist.
pub(super) fn read(
    servers: &mut Servers,
    endpoint: &Endpoint,
    keys: Vec<Vec<u8>>,
) -> Result<Page, CliError> {
    let first = ValueRoute {
        endpoint: endpoint.clone(),
        is_asking: false,
    };
    let (mut page, mut open) = (Page::new(), BTreeMap::from([(first, keys)]));
    for _ in 0..REDIRECTS_MAX {
        for (route, keys) in std::mem::take(&mut open) {
            let read_at = Clock::system().boot();
            let values = route.ask(servers, "GET", &keys)?;
            let values = route.with_hashes(servers, &keys, values)?;
            let lifetimes = route.ask(servers, "PTTL", &keys)?;
            for (key, (value, ttl)) in keys.into_iter().zip(values.into_iter().zip(lifetimes)) {
                if let Some(next) = route.redirect(&value).or_else(|| route.redirect(&ttl)) {
                    open.entry(next).or_default().push(key);
                } else if let Some(value) = route.value(servers, &key, (value, ttl), read_at)? {
                    page.push((key, value));
                }
            }
        }
        if open.is_empty() {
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
    fn ask(
        &self,
        servers: &mut Servers,
        command: &str,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Reply>, CliError> {
        let mut commands = Vec::new();
        for key in keys {
            commands.extend(self.is_asking.then(|| vec![&b"ASKING"[..]]));
            commands.push(vec![command.as_bytes(), key]);
        }
        let replies = servers.with(&self.endpoint, |redis| redis.ask_all(&commands))?;
        match replies.first() {
            _ if !self.is_asking => Ok(replies),
            Some(Reply::Error(said)) => Err(refusal(&self.endpoint, "ASKING", said)),
            _ => Ok(replies.into_iter().skip(1).step_by(2).collect()),
        }
    }

    /// Replaces each `WRONGTYPE` reply for a hash with the encoded hash.
    fn with_hashes(
        &self,
        servers: &mut Servers,
        keys: &[Vec<u8>],
        mut values: Vec<Reply>,
    ) -> Result<Vec<Reply>, CliError> {
        let is_refused =
            |it: &Reply| matches!(it, Reply::Error(said) if said.starts_with("WRONGTYPE"));
        for (key, value) in keys
            .iter()
            .zip(&mut values)
            .filter(|(_, it)| is_refused(it))
        {
            let key = slice::from_ref(key);
            match self.ask(servers, "HLEN", key)?.remove(0) {
                Reply::Number(HASH_FIELDS_MAX..) => *value = Reply::Long(usize::MAX),
                Reply::Number(_) => {
                    *value = hash_as_value(self.ask(servers, "HGETALL", key)?.remove(0))
                }
                redirect if self.redirect(&redirect).is_some() => *value = redirect,
                _ => {}
            }
        }
        Ok(values)
    }

    fn redirect(&self, reply: &Reply) -> Option<Self> {
        let Reply::Error(said) = reply else {
            return None;
        };
        let [kind @ ("MOVED" | "ASK"), _, to] = said.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Self {
            endpoint: Endpoint::announced(to, &self.endpoint)?,
            is_asking: kind == "ASK",
        })
    }

    /// Interprets a key's `GET` and `PTTL` replies.
    fn value(
        &self,
        servers: &mut Servers,
        key: &[u8],
        replies: (Reply, Reply),
        read_at: BootTime,
    ) -> Result<Option<SourceValue>, CliError> {
        match replies {
            (Reply::Error(said), _) if said.starts_with("WRONGTYPE") => self.type_of(servers, key),
            (Reply::Error(said), _) => Err(refusal(&self.endpoint, "GET", &said)),
            (_, Reply::Error(said)) => Err(refusal(&self.endpoint, "PTTL", &said)),
            (Reply::Nothing, _) | (_, Reply::Number(-2)) => Ok(None),
            (Reply::Long(_), _) => Ok(Some(SourceValue::TooLong)),
            (Reply::Text(value), Reply::Number(ms @ -1..)) => Ok(Some(SourceValue::Text {
                value,
                ttl_ms: u64::try_from(ms).ok(),
                read_at,
            })),
            _ => Err(unexpected(&self.endpoint, "GET and PTTL")),
        }
    }

    fn type_of(&self, servers: &mut Servers, key: &[u8]) -> Result<Option<SourceValue>, CliError> {
        let reply = self.ask(servers, "TYPE", &[key.to_vec()])?.remove(0);
        match &reply {
            Reply::Error(said) if self.redirect(&reply).is_none() => {
                Err(refusal(&self.endpoint, "TYPE", said))
            }
            _ => Ok(Some(SourceValue::OfType(
                reply.text().unwrap_or("unknown").to_owned(),
            ))),
        }
    }
}

/// Encodes an `HGETALL` reply in Curfew's hash format.
fn hash_as_value(reply: Reply) -> Reply {
    let Reply::List(parts) = reply else {
        return reply;
    };
    let mut hash = StoredHash::default();
    for pair in parts.chunks(2) {
        let [Reply::Text(name), Reply::Text(content)] = pair else {
            return Reply::Long(usize::MAX);
        };
        hash.0.insert(name, content);
    }
    match hash.encode() {
        _ if hash.0.is_empty() => Reply::Nothing,
        value if value.len() > VALUE_MAX_BYTES => Reply::Long(value.len()),
        value => Reply::Text(value),
    }
}
