//! Writes replies in both protocol versions, which differ in how they encode maps, events, and
//! nulls.

use super::error::{CommandError, CommandResult};
use bytes::{BufMut as _, Bytes, BytesMut};
use std::fmt::Write as _;

/// The protocol version, which a client selects with `HELLO`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum ProtocolVersion {
    #[default]
    Resp2,
    Resp3,
}

impl ProtocolVersion {
    /// Returns the version requested by `HELLO`, or the current one if none was given.
    pub(crate) fn negotiate(self, requested: Option<&[u8]>) -> CommandResult<Self> {
        match requested {
            None => Ok(self),
            Some(b"2") => Ok(Self::Resp2),
            Some(b"3") => Ok(Self::Resp3),
            Some(_) => Err(CommandError::new("NOPROTO unsupported protocol version")),
        }
    }

    pub(crate) fn number(self) -> i64 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Reply {
    /// A simple string, such as `OK`.
    Status(&'static str),
    OwnedStatus(String),
    Integer(i64),
    Bytes(Bytes),
    Nil,
    NilArray,
    Array(Vec<Reply>),
    /// A message for a subscriber.
    Push(Vec<Reply>),
    Map(Vec<(&'static str, Reply)>),
    /// A map with binary keys.
    Pairs(Vec<(Bytes, Reply)>),
    Error(CommandError),
}

impl Reply {
    pub(crate) const OK: Self = Self::Status("OK");

    /// Creates a bulk string.
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Bytes(Bytes::from(text.into()))
    }

    pub(crate) fn count(count: usize) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    pub(crate) fn millis(ms: u64) -> Self {
        Self::Integer(i64::try_from(ms).unwrap_or(i64::MAX))
    }

    pub(crate) fn bytes_or_nil(value: Option<Bytes>) -> Self {
        value.map_or(Self::Nil, Self::Bytes)
    }

    /// Returns the memory that the reply's strings and elements need.
    pub(crate) fn memory_bytes(&self) -> usize {
        let contents = match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Array(items) => items.iter().map(Self::memory_bytes).sum(),
            Self::Pairs(pairs) => (pairs.iter())
                .map(|(name, value)| name.len() + value.memory_bytes())
                .sum(),
            _ => 0,
        };
        size_of::<Self>() + contents
    }

    pub(crate) fn write(&self, version: ProtocolVersion, out: &mut BytesMut) {
        match self {
            Self::Status(text) => write_line(out, '+', text),
            Self::OwnedStatus(text) => write_line(out, '+', text),
            Self::Integer(number) => write_line(out, ':', number),
            Self::Bytes(bytes) => write_bulk_string(out, bytes),
            Self::Nil => out.put_slice(match version {
                ProtocolVersion::Resp2 => b"$-1\r\n",
                ProtocolVersion::Resp3 => b"_\r\n",
            }),
            Self::NilArray => out.put_slice(match version {
                ProtocolVersion::Resp2 => b"*-1\r\n",
                ProtocolVersion::Resp3 => b"_\r\n",
            }),
            Self::Array(items) | Self::Push(items) => {
                let is_push = matches!((self, version), (Self::Push(_), ProtocolVersion::Resp3));
                write_line(out, if is_push { '>' } else { '*' }, items.len());
                items.iter().for_each(|item| item.write(version, out));
            }
            Self::Map(entries) => write_map(entries, version, out),
            Self::Pairs(entries) => write_map(entries, version, out),
            // Replace line breaks, which would make the rest of the error look like another reply.
            Self::Error(error) => {
                write_line(out, '-', error.to_string().replace(['\r', '\n'], " "))
            }
        }
    }
}

impl From<bool> for Reply {
    fn from(is_true: bool) -> Self {
        Self::Integer(i64::from(is_true))
    }
}

fn write_map(entries: &[(impl AsRef<[u8]>, Reply)], version: ProtocolVersion, out: &mut BytesMut) {
    match version {
        ProtocolVersion::Resp2 => write_line(out, '*', entries.len() * 2),
        ProtocolVersion::Resp3 => write_line(out, '%', entries.len()),
    }
    for (name, value) in entries {
        write_bulk_string(out, name.as_ref());
        value.write(version, out);
    }
}

fn write_bulk_string(out: &mut BytesMut, bytes: &[u8]) {
    write_line(out, '$', bytes.len());
    out.put_slice(bytes);
    out.put_slice(b"\r\n");
}

fn write_line(out: &mut BytesMut, prefix: impl std::fmt::Display, text: impl std::fmt::Display) {
    // Writing to a buffer in memory cannot fail.
    let _ = write!(out, "{prefix}{text}\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resp2_and_resp3_encode_maps_and_nil_differently() {
        let reply = Reply::Array(vec![
            Reply::OK,
            Reply::Nil,
            Reply::Integer(-2),
            Reply::Map(vec![("a", Reply::text("bc"))]),
            Reply::Error(CommandError::new("ERR two\r\n+lines")),
        ]);
        let encode = |version| {
            let mut out = BytesMut::new();
            reply.write(version, &mut out);
            String::from_utf8(out.to_vec()).unwrap()
        };
        assert_eq!(
            encode(ProtocolVersion::Resp2),
            "*5\r\n+OK\r\n$-1\r\n:-2\r\n*2\r\n$1\r\na\r\n$2\r\nbc\r\n-ERR two  +lines\r\n"
        );
        assert_eq!(
            encode(ProtocolVersion::Resp3),
            "*5\r\n+OK\r\n_\r\n:-2\r\n%1\r\n$1\r\na\r\n$2\r\nbc\r\n-ERR two  +lines\r\n"
        );
    }
}
