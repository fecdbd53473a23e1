//! Parses Redis replies (RESP2).

use std::io::{self, BufRead, Read as _};

/// Larger values are skipped, because they cannot be sessions.
pub(super) const VALUE_MAX_BYTES: usize = 1 << 20;
const LINE_MAX_BYTES: u64 = 64 * 1024;
/// Limits on array length and nesting depth.
const ITEMS_MAX: usize = 1 << 20;
const DEPTH_MAX: u8 = 4;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::cli) enum Reply {
    Bytes(Vec<u8>),
    Integer(i64),
    Nil,
    /// A string that is too long to be a session. Contains its length.
    Oversized(usize),
    Array(Vec<Reply>),
    Error(String),
}

impl Reply {
    pub(super) fn read(stream: &mut impl BufRead) -> io::Result<Self> {
        read_reply(stream, DEPTH_MAX)
    }

    pub(in crate::cli) fn text(&self) -> Option<&str> {
        match self {
            Self::Bytes(text) => std::str::from_utf8(text).ok(),
            _ => None,
        }
    }

    /// Returns an array's items, or an empty slice for any other reply.
    pub(in crate::cli) fn items(&self) -> &[Self] {
        match self {
            Self::Array(items) => items,
            _ => &[],
        }
    }

    /// Looks up `name` in an array of alternating names and values.
    pub(in crate::cli) fn field(&self, name: &str) -> Option<&str> {
        let mut pairs = self.items().chunks_exact(2);
        pairs.find(|pair| pair[0].text() == Some(name))?[1].text()
    }
}

fn read_reply(stream: &mut impl BufRead, depth: u8) -> io::Result<Reply> {
    let invalid = || {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "it does not respond like a Redis server",
        )
    };
    let mut line = Vec::new();
    stream
        .by_ref()
        .take(LINE_MAX_BYTES)
        .read_until(b'\n', &mut line)?;
    if line.is_empty() {
        return Err(io::Error::other("it closed the connection"));
    }
    let line = line.strip_suffix(b"\r\n").ok_or_else(invalid)?;
    let (kind, rest) = line.split_first().ok_or_else(invalid)?;
    let number = || {
        let number = std::str::from_utf8(rest)
            .ok()
            .and_then(|text| text.parse::<i64>().ok());
        number.ok_or_else(invalid)
    };
    match kind {
        b'+' => Ok(Reply::Bytes(rest.to_vec())),
        b'-' => Ok(Reply::Error(String::from_utf8_lossy(rest).into_owned())),
        b':' => number().map(Reply::Integer),
        b'$' => match usize::try_from(number()?) {
            Err(_) => Ok(Reply::Nil),
            Ok(len) => read_bulk_string(stream, len),
        },
        b'*' if depth > 0 => match usize::try_from(number()?) {
            Err(_) => Ok(Reply::Nil),
            Ok(items) if items <= ITEMS_MAX => (0..items)
                .map(|_| read_reply(stream, depth - 1))
                .collect::<io::Result<_>>()
                .map(Reply::Array),
            Ok(_) => Err(invalid()),
        },
        _ => Err(invalid()),
    }
}

fn read_bulk_string(stream: &mut impl BufRead, len: usize) -> io::Result<Reply> {
    let reply = if len > VALUE_MAX_BYTES {
        let skipped = io::copy(&mut stream.by_ref().take(len as u64), &mut io::sink())?;
        if skipped < len as u64 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Reply::Oversized(len)
    } else {
        let mut text = vec![0; len];
        stream.read_exact(&mut text)?;
        Reply::Bytes(text)
    };
    stream.read_exact(&mut [0; 2])?;
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(mut bytes: &[u8]) -> io::Result<Reply> {
        read_reply(&mut bytes, DEPTH_MAX)
    }

    #[test]
    fn parses_resp2_replies() {
        let text = |text: &str| Reply::Bytes(text.into());
        assert_eq!(read(b"+OK\r\n").unwrap(), text("OK"));
        assert_eq!(read(b":-2\r\n").unwrap(), Reply::Integer(-2));
        assert_eq!(read(b"$-1\r\n").unwrap(), Reply::Nil);
        assert_eq!(read(b"$4\r\na\r\nb\r\n").unwrap(), text("a\r\nb"));
        assert_eq!(
            read(b"*2\r\n$1\r\n0\r\n*1\r\n$1\r\nk\r\n").unwrap(),
            Reply::Array(vec![text("0"), Reply::Array(vec![text("k")])])
        );
    }

    #[test]
    fn rejects_malformed_replies() {
        for invalid in [
            &b"HTTP/1.1 400 Bad Request\r\n"[..],
            b"$5\r\nab",
            b"*1048577\r\n",
            b"*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n",
            b"",
        ] {
            assert!(read(invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn long_value_is_skipped() {
        let mut bytes = format!("${}\r\n", VALUE_MAX_BYTES + 1).into_bytes();
        bytes.resize(bytes.len() + VALUE_MAX_BYTES + 1, b'v');
        bytes.extend_from_slice(b"\r\n:7\r\n");
        let mut stream = &bytes[..];
        assert_eq!(
            read_reply(&mut stream, 1).unwrap(),
            Reply::Oversized(VALUE_MAX_BYTES + 1)
        );
        assert_eq!(read_reply(&mut stream, 1).unwrap(), Reply::Integer(7));
    }
}
