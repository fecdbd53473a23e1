//! Reads Server-Sent Events from a plain socket. It supports only what the feed needs.

use std::io::{BufRead, BufReader, Error, Read, Result, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use test_support::DEADLINE;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SseEvent {
    pub(crate) id: Option<String>,
    pub(crate) name: String,
    pub(crate) data: String,
}

#[derive(Debug)]
pub(crate) struct EventStream {
    lines: BufReader<ChunkedBody>,
}

impl EventStream {
    /// Requests `target` and reads the response headers. Also returns the socket, so that another
    /// thread can close it.
    pub(crate) fn open(
        address: SocketAddr,
        target: &str,
        key: &str,
        last_event_id: Option<&str>,
    ) -> Result<(Self, TcpStream)> {
        let socket = TcpStream::connect_timeout(&address, DEADLINE)?;
        Self::from_socket(socket, target, key, last_event_id)
    }

    /// Like `open`, but uses an already connected socket.
    pub(crate) fn from_socket(
        mut socket: TcpStream,
        target: &str,
        key: &str,
        last_event_id: Option<&str>,
    ) -> Result<(Self, TcpStream)> {
        let address = socket.peer_addr()?;
        // Longer than any pause in a test. The node sends a heartbeat every 250 ms.
        socket.set_read_timeout(Some(Duration::from_secs(15)))?;
        let resume_header =
            last_event_id.map_or_else(String::new, |id| format!("Last-Event-ID: {id}\r\n"));
        write!(
            socket,
            "GET {target} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {key}\r\nAccept: text/event-stream\r\nCurfew-Scopes: change, application\r\n{resume_header}\r\n"
        )?;
        let mut reader = BufReader::new(socket.try_clone()?);
        let chunked = read_head(&mut reader)?;
        Ok((
            Self {
                lines: BufReader::new(ChunkedBody {
                    reader,
                    chunked,
                    remaining: 0,
                }),
            },
            socket,
        ))
    }

    /// Returns the next event, or `None` at EOF. Skips comments and `retry` fields.
    pub(crate) fn next(&mut self) -> Result<Option<SseEvent>> {
        next_event(&mut self.lines)
    }
}

fn next_event(lines: &mut impl BufRead) -> Result<Option<SseEvent>> {
    let mut event = SseEvent::default();
    let mut line = String::new();
    loop {
        line.clear();
        if lines.read_line(&mut line)? == 0 {
            return Ok(None);
        }
        let text = line.trim_end_matches(['\r', '\n']);
        let (field, value) = text.split_once(':').unwrap_or((text, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "" if text.is_empty() && event.name.is_empty() && event.data.is_empty() => {
                event = SseEvent::default()
            }
            "" if text.is_empty() => return Ok(Some(event)),
            "id" => event.id = Some(value.to_owned()),
            "event" => value.clone_into(&mut event.name),
            "data" if event.data.is_empty() => value.clone_into(&mut event.data),
            "data" => event.data = format!("{}\n{value}", event.data),
            _ => {}
        }
    }
}

/// Reads the response headers. Returns whether the body is chunked, or an error if the status is
/// not 200.
fn read_head(reader: &mut impl BufRead) -> Result<bool> {
    let mut status = String::new();
    reader.read_line(&mut status)?;
    let mut chunked = false;
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 {
            return Err(Error::other("unexpected EOF in the headers"));
        }
        let line = line.trim_end().to_ascii_lowercase();
        chunked |= line == "transfer-encoding: chunked";
        if line.is_empty() {
            break;
        }
    }
    if status.split(' ').nth(1) == Some("200") {
        Ok(chunked)
    } else {
        Err(Error::other(format!(
            "the feed returned {}",
            status.trim_end()
        )))
    }
}

/// A body reader that decodes chunked transfer encoding.
#[derive(Debug)]
struct ChunkedBody {
    reader: BufReader<TcpStream>,
    chunked: bool,
    remaining: u64,
}

impl Read for ChunkedBody {
    fn read(&mut self, buffer: &mut [u8]) -> Result<usize> {
        if !self.chunked {
            return self.reader.read(buffer);
        }
        if self.remaining == 0 {
            self.remaining = self.read_chunk_size()?;
        }
        let length = self.reader.by_ref().take(self.remaining).read(buffer)?;
        self.remaining -= length as u64;
        if self.remaining == 0 && length > 0 {
            self.reader.read_line(&mut String::new())?;
        }
        Ok(length)
    }
}

impl ChunkedBody {
    fn read_chunk_size(&mut self) -> Result<u64> {
        let mut line = String::new();
        self.reader.read_line(&mut line)?;
        let digits = line.trim_end().split(';').next().unwrap_or_default();
        if digits.is_empty() {
            return Err(Error::other("unexpected EOF in the body"));
        }
        u64::from_str_radix(digits, 16).map_err(Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_events_according_to_spec() {
        let text = ": hello\nretry: 1000\n\nid: a.1\nevent: revocation\ndata: {\"index\":1}\n\nevent:heartbeat\ndata:x\ndata: y\n\nid: cut";
        let mut lines = BufReader::new(text.as_bytes());
        let first = next_event(&mut lines).expect("readable").expect("an event");
        assert_eq!(
            first,
            SseEvent {
                id: Some("a.1".to_owned()),
                name: "revocation".to_owned(),
                data: "{\"index\":1}".to_owned()
            }
        );
        let second = next_event(&mut lines).expect("readable").expect("an event");
        assert_eq!(
            second,
            SseEvent {
                id: None,
                name: "heartbeat".to_owned(),
                data: "x\ny".to_owned()
            }
        );
        assert_eq!(
            next_event(&mut lines).expect("readable"),
            None,
            "a truncated event is discarded"
        );
    }
}
