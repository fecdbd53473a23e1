//! A connection of the load. It never blocks, so that one thread can serve hundreds.

use crate::bench::wire::read_head;
use std::io::{Error, ErrorKind, Read as _, Result, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// On loopback, a connection takes longer only if the node accepts none.
const CONNECT_WITHIN: Duration = Duration::from_millis(20);
/// The largest response.
const RESPONSE_MAX_BYTES: usize = 8_192;

/// An open connection to a node.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) node: u64,
    pub(super) socket: TcpStream,
    buffer: Vec<u8>,
    filled: usize,
}

/// A complete response.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Response<'a> {
    pub(super) status: u16,
    pub(super) body: &'a str,
}

impl Connection {
    pub(super) fn open(node: u64, address: SocketAddr) -> Result<Self> {
        let socket = TcpStream::connect_timeout(&address, CONNECT_WITHIN)?;
        socket.set_nodelay(true)?;
        socket.set_nonblocking(true)?;
        Ok(Self {
            node,
            socket,
            buffer: vec![0; RESPONSE_MAX_BYTES],
            filled: 0,
        })
    }

    /// Sends a request. The socket's buffer is empty, so a small request always fits.
    pub(super) fn send(&mut self, request: &[u8]) -> Result<()> {
        self.filled = 0;
        self.socket.write_all(request)
    }

    /// Reads what has arrived. Returns the response when it is complete.
    pub(super) fn receive(&mut self) -> Result<Option<Response<'_>>> {
        match self.socket.read(&mut self.buffer[self.filled..]) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(bytes) => self.filled += bytes,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        parse(&self.buffer[..self.filled])
    }
}

fn parse(bytes: &[u8]) -> Result<Option<Response<'_>>> {
    // A part of a response may end within a character.
    let parts = str::from_utf8(bytes)
        .ok()
        .and_then(|text| text.split_once("\r\n\r\n"));
    let Some((head, body)) = parts else {
        return Ok(None);
    };
    let (status, length) = read_head(head).ok_or(Error::from(ErrorKind::InvalidData))?;
    Ok(body.get(..length).map(|body| Response { status, body }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_complete_with_its_last_byte() {
        let whole = "HTTP/1.1 201 Created\r\ncontent-length: 4\r\n\r\n\"é\"".as_bytes();
        for length in 0..whole.len() {
            assert_eq!(parse(&whole[..length]).unwrap(), None, "{length}");
        }
        let (status, body) = (201, "\"é\"");
        assert_eq!(parse(whole).unwrap(), Some(Response { status, body }));
        assert!(parse(b"SSH-2.0\r\n\r\n").is_err());
    }
}
