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
    Text(Vec<u8>),
    Number(i64),
    Nothing,
    /// A string that is too long to be a session. Contains its length.
    Long(usize),
    List(Vec<Reply>),
    Error(String),
}

impl Reply {
    pub(super) fn read(stream: &mut impl BufRead) -> io::Result<Self> {
        reply(stream, DEPTH_MAX)
    }

    pub(in crate::cli) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => std::str::from_utf8(text).ok(),
            _ => None,
        }
    }

    /// Returns an array's items, or an empty slice for any other reply.
    pub(in crate::cli) fn items(&self) -> &[Self] {
        match self {
            Self::List(items) => items,
            _ => &[],
        }
    }

    /// Looks up `name` in an array of alternating names and values.
    pub(in crate::cli) fn field(&self, name: &str) -> Option<&str> {
        let mut pairs = self.items().chunks_exact(2);
        pairs.find(|pair| pair[0].text() == Some(name))?[1].text()
    }
}

fn reply(stream: &mut impl BufRead, depth: u8) -> io::Result<Reply> {
    let wrong = || {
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
    let line = line.strip_suffix(b"\r\n").ok_or_else(wrong)?;
    let (kind, rest) = line.split_first().ok_or_else(wrong)?;
    let number = || {
        let number = std::str::from_utf8(rest)
            .ok()
            .and_then(|text| text.parse::<i64>().ok());
        number.ok_or_else(wrong)
    };
    match kind {
        b'+' => Ok(Reply::Text(rest.to_vec())),
        b'-' => Ok(Reply::Error(String::from_utf8_lossy(rest).into_owned())),
        b':' => number().map(Reply::Number),
        b'$' => match usize::try_from(number()?) {
            Err(_) => Ok(Reply::Nothing),
            Ok(len) => text(stream, len),
        },
        b'*' if depth > 0 => match usize::try_from(number()?) {
            Err(_) => Ok(Reply::Nothing),
            Ok(items) if items <= ITEMS_MAX => (0..items)
                .map(|_| reply(stream, depth - 1))
                .collect::<io::Result<_>>()
                .map(Reply::List),
            Ok(_) => Err(wrong()),
        },
        _ => Err(wrong()),
    }
}

fn text(stream: &mut impl BufRead, len: usize) -> io::Result<Reply> {
    let reply = if len > VALUE_MAX_BYTES {
        let skipped = io::copy(&mut stream.by_ref().take(len as u64), &mut io::sink())?;
        if skipped < len as u64 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Reply::Long(len)
    } else {
        let mut text = vec![0; len];
        stream.read_exact(&mut text)?;
        Reply::Text(text)
    };
    stream.read_exact(&mut [0; 2])?;
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(mut bytes: &[u8]) -> io::Result<Reply> {
        reply(&mut bytes, DEPTH_MAX)
    }

    #[test]
    fn replies_are_read() {
        let text = |text: &str| Reply::Text(text.into());
        assert_eq!(read(b"+OK\r\n").unwrap(), text("OK"));
        assert_eq!(read(b":-2\r\n").unwrap(), Reply::Number(-2));
        assert_eq!(read(b"$-1\r\n").unwrap(), Reply::Nothing);
        assert_eq!(read(b"$4\r\na\r\nb\r\n").unwrap(), text("a\r\nb"));
        assert_eq!(
            read(b"*2\r\n$1\r\n0\r\n*1\r\n$1\r\nk\r\n").unwrap(),
            Reply::List(vec![text("0"), Reply::List(vec![text("k")])])
        );
    }

    #[test]
    fn other_servers_are_recognised() {
        for wrong in [
            &b"HTTP/1.1 400 Bad Request\r\n"[..],
            b"$5\r\nab",
            b"*1048577\r\n",
            b"*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n",
            b"",
        ] {
            assert!(read(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn long_value_is_skipped() {
        let mut bytes = format!("${}\r\n", VALUE_MAX_BYTES + 1).into_bytes();
        bytes.resize(bytes.len() + VALUE_MAX_BYTES + 1, b'v');
        bytes.extend_from_slice(b"\r\n:7\r\n");
        let mut stream = &bytes[..];
        assert_eq!(
            reply(&mut stream, 1).unwrap(),
            Reply::Long(VALUE_MAX_BYTES + 1)
        );
        assert_eq!(reply(&mut stream, 1).unwrap(), Reply::Number(7));
    }
}
