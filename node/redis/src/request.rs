//! Parses requests, which are arrays of bulk strings or inline commands.
//!
//! The arguments stay in the connection's buffer. A request that exceeds a limit is rejected as
//! soon as a header reveals its size. The remainder is skipped as it arrives, so the connection
//! stays usable.

use super::limits::RequestLimits;
use bytes::{Buf as _, BytesMut};
use curfew_service::error::document::http_refusal;
use std::ops::Range;

/// The initial read size, which doubles whenever a read fills the buffer.
const READ_BYTES: usize = 4 * 1024;
const READ_MAX_BYTES: usize = 64 * 1024;
/// The buffer capacity that an idle connection may retain.
const KEPT_BYTES: usize = 16 * 1024;
/// The maximum size of a length header, such as `$1048576`.
const LENGTH_LINE_MAX_BYTES: usize = 32;
/// A larger argument is a protocol error, as in Redis.
const SKIPPED_MAX_BYTES: usize = 512 * 1024 * 1024;
const INLINE_MAX_BYTES: usize = 16 * 1024;
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 22;

/// Buffers a client's input and parses requests from it.
#[derive(Default)]
pub(crate) struct RequestReader {
    buffer: BytesMut,
    /// The positions of the current request's arguments in `buffer`.
    words: Vec<Range<u32>>,
    missing: usize,
    /// The offset of the next argument.
    at: usize,
    /// Bytes left to skip in a rejected argument.
    skip: usize,
    /// Arguments left to skip in a rejected request.
    skip_words: usize,
    refused: Option<TooLarge>,
    /// The size of the last returned request, which is still in `buffer`.
    finished: usize,
    read_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TooLarge {
    Word(usize),
    Request,
    Words(usize),
}

/// A protocol violation, which closes the connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ProtocolError {
    /// The client sent an HTTP request.
    Http,
    /// The client began a TLS handshake.
    Tls,
    /// A length is missing or is not a number.
    Length,
    /// A bulk string lacks its `$` prefix or trailing CRLF.
    BulkString,
    Line,
}

impl ProtocolError {
    /// Returns the reply to send before closing the connection.
    pub(crate) fn last_answer(self) -> String {
        match self {
        Self::Http => http_refusal(
            "this port speaks the Redis protocol; the HTTP API is at the address in api.listen",
        ),
        Self::Tls => {
            "-ERR this port speaks Redis without TLS; use an address that begins with redis://\r\n"
                .to_owned()
        }
        Self::Length => "-ERR Protocol error: invalid length\r\n".to_owned(),
        Self::BulkString => "-ERR Protocol error: expected a bulk string\r\n".to_owned(),
        Self::Line => "-ERR Protocol error: too big inline request\r\n".to_owned(),
    }
    }
}

/// A request's arguments, starting with the command name.
#[derive(Clone, Copy)]
pub(crate) struct Words<'a> {
    bytes: &'a [u8],
    places: &'a [Range<u32>],
    refused: Option<TooLarge>,
    is_last: bool,
}

pub(crate) struct KeptWords {
    bytes: Vec<u8>,
    places: Vec<Range<u32>>,
}

impl RequestReader {
    /// Reserves space for the next read and returns the buffer.
    pub(crate) fn space(&mut self) -> &mut BytesMut {
        self.buffer.reserve(self.read_bytes.max(READ_BYTES));
        &mut self.buffer
    }

    /// Adapts the next read's size to the number of bytes just read.
    pub(crate) fn note_read(&mut self, bytes: usize) {
        let has_filled = bytes >= self.read_bytes.max(READ_BYTES);
        self.read_bytes = if has_filled {
            (bytes * 2).min(READ_MAX_BYTES)
        } else {
            READ_BYTES
        };
    }

    /// Returns the next complete request, if any.
    ///
    /// # Errors
    /// If the client violates the protocol.
    pub(crate) fn next(
        &mut self,
        limits: &RequestLimits,
    ) -> Result<Option<Words<'_>>, ProtocolError> {
        self.drop_finished();
        if !self.read_request(limits)? {
            return Ok(None);
        }
        self.finished = self.at;
        Ok(Some(Words {
            bytes: &self.buffer,
            places: &self.words,
            refused: self.refused,
            is_last: self.buffer.len() == self.at,
        }))
    }

    fn drop_finished(&mut self) {
        if self.finished == 0 {
            return;
        }
        self.buffer.advance(self.finished);
        (self.finished, self.at, self.refused) = (0, 0, None);
        self.words.clear();
        if self.buffer.is_empty() && self.buffer.capacity() > KEPT_BYTES {
            self.buffer = BytesMut::new();
        }
    }

    /// Skips the buffered part of a rejected request. Returns `true` once nothing is left to skip.
    fn skip_refused(&mut self) -> Result<bool, ProtocolError> {
        loop {
            let skipped = self.skip.min(self.buffer.len());
            self.buffer.advance(skipped);
            self.skip -= skipped;
            if self.skip > 0 || self.skip_words == 0 {
                return Ok(self.skip == 0);
            }
            let Some((length, start)) = self.word_header()? else {
                return Ok(false);
            };
            (self.skip, self.skip_words) = (start + length + 2, self.skip_words - 1);
        }
    }

    /// Rejects the current request and skips its remaining arguments.
    fn refuse(&mut self, exceeded: TooLarge) {
        self.refused = Some(exceeded);
        self.skip_words = std::mem::take(&mut self.missing);
    }

    fn read_request(&mut self, limits: &RequestLimits) -> Result<bool, ProtocolError> {
        if !self.skip_refused()? {
            return Ok(false);
        }
        while self.missing == 0 {
            match self.buffer.first() {
                None => return Ok(false),
                Some(&TLS_HANDSHAKE) => return Err(ProtocolError::Tls),
                Some(b'*') => {
                    let Some((words, end)) = self.length_at(0)? else {
                        return Ok(false);
                    };
                    // An empty array is not a request.
                    self.missing = words.unwrap_or(0);
                    if self.missing == 0 {
                        self.buffer.advance(end);
                    } else {
                        self.at = end;
                    }
                    if self.missing > limits.words_max {
                        self.refuse(TooLarge::Words(self.missing));
                        return Ok(true);
                    }
                }
                Some(_) => match self.read_line()? {
                    LineResult::Words => return Ok(true),
                    LineResult::Empty => {}
                    LineResult::Incomplete => return Ok(false),
                },
            }
        }
        while self.missing > 0 {
            if !self.read_word(limits)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the next argument's length and offset, or `None` if its header is incomplete.
    fn word_header(&self) -> Result<Option<(usize, usize)>, ProtocolError> {
        match self.buffer.get(self.at) {
            None => return Ok(None),
            Some(b'$') => {}
            Some(_) => return Err(ProtocolError::BulkString),
        }
        match self.length_at(self.at)? {
            None => Ok(None),
            Some((Some(length @ ..=SKIPPED_MAX_BYTES), start)) => Ok(Some((length, start))),
            Some(_) => Err(ProtocolError::Length),
        }
    }

    /// Reads one bulk string or rejects the request. Returns `false` if more input is needed.
    fn read_word(&mut self, limits: &RequestLimits) -> Result<bool, ProtocolError> {
        let Some((length, start)) = self.word_header()? else {
            return Ok(false);
        };
        if length > limits.word_max_bytes {
            self.refuse(TooLarge::Word(length));
            return Ok(true);
        }
        if start + length > limits.request_max_bytes {
            self.refuse(TooLarge::Request);
            return Ok(true);
        }
        let end = start + length;
        let Some(ending) = self.buffer.get(end..end + 2) else {
            self.buffer.reserve(end + 2 - self.buffer.len());
            return Ok(false);
        };
        if ending != b"\r\n" {
            return Err(ProtocolError::BulkString);
        }
        self.words.push(place(start..end));
        (self.at, self.missing) = (end + 2, self.missing - 1);
        Ok(true)
    }

    /// Parses a header such as `$12` into its length (`None` if negative) and the offset of the
    /// next line. Returns `None` if the header is incomplete.
    #[allow(clippy::type_complexity)]
    fn length_at(&self, at: usize) -> Result<Option<(Option<usize>, usize)>, ProtocolError> {
        let rest = &self.buffer[at + 1..];
        let line = &rest[..rest.len().min(LENGTH_LINE_MAX_BYTES)];
        let Some(end) = line.iter().position(|byte| *byte == b'\n') else {
            return if line.len() < LENGTH_LINE_MAX_BYTES {
                Ok(None)
            } else {
                Err(ProtocolError::Length)
            };
        };
        let number = line[..end]
            .strip_suffix(b"\r")
            .and_then(|digits| std::str::from_utf8(digits).ok())
            .and_then(|digits| digits.parse::<i64>().ok())
            .ok_or(ProtocolError::Length)?;
        Ok(Some((usize::try_from(number).ok(), at + end + 2)))
    }

    /// Reads an inline command, whose arguments are separated by spaces and may be quoted.
    fn read_line(&mut self) -> Result<LineResult, ProtocolError> {
        let line = &self.buffer[..self.buffer.len().min(INLINE_MAX_BYTES)];
        let Some(end) = line.iter().position(|byte| *byte == b'\n') else {
            return if line.len() < INLINE_MAX_BYTES {
                Ok(LineResult::Incomplete)
            } else {
                Err(ProtocolError::Line)
            };
        };
        let line = line[..end].trim_ascii_end();
        if line.ends_with(b" HTTP/1.1") || line.ends_with(b" HTTP/1.0") {
            return Err(ProtocolError::Http);
        }
        split_line(line, &mut self.words);
        if self.words.is_empty() {
            self.buffer.advance(end + 1);
            return Ok(LineResult::Empty);
        }
        self.at = end + 1;
        Ok(LineResult::Words)
    }
}

enum LineResult {
    Words,
    Empty,
    Incomplete,
}

fn split_line(line: &[u8], words: &mut Vec<Range<u32>>) {
    let mut at = 0;
    while let Some(start) = line[at..]
        .iter()
        .position(|byte| !byte.is_ascii_whitespace())
    {
        let start = at + start;
        let quote = Some(line[start]).filter(|byte| matches!(byte, b'"' | b'\''));
        let start = start + usize::from(quote.is_some());
        let is_end = |byte: &u8| match quote {
            Some(quote) => *byte == quote,
            None => byte.is_ascii_whitespace(),
        };
        let end = line[start..]
            .iter()
            .position(is_end)
            .map_or(line.len(), |length| start + length);
        words.push(place(start..end));
        at = (end + 1).min(line.len());
    }
}

/// Request limits keep all offsets below 4 GiB.
fn place(place: Range<usize>) -> Range<u32> {
    let short = |at| u32::try_from(at).unwrap_or(u32::MAX);
    short(place.start)..short(place.end)
}

impl<'a> Words<'a> {
    /// Returns the command name in its original case.
    pub(crate) fn name(&self) -> &'a [u8] {
        self.get(0).unwrap_or_default()
    }

    /// Includes the command name.
    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    pub(crate) fn get(&self, at: usize) -> Option<&'a [u8]> {
        let place = self.places.get(at)?;
        self.bytes.get(place.start as usize..place.end as usize)
    }

    pub(crate) fn from(self, first: usize) -> impl Iterator<Item = &'a [u8]> {
        (first..self.len()).filter_map(move |at| self.get(at))
    }

    /// Returns the limit that the request exceeded, in which case its arguments are incomplete.
    pub(crate) fn refused(&self) -> Option<TooLarge> {
        self.refused
    }

    /// Whether no further input is buffered after this request.
    pub(crate) fn is_last(&self) -> bool {
        self.is_last
    }

    pub(crate) fn keep(&self) -> KeptWords {
        let mut kept = KeptWords {
            bytes: Vec::with_capacity(self.from(0).map(<[u8]>::len).sum()),
            places: Vec::with_capacity(self.len()),
        };
        for word in self.from(0) {
            let start = kept.bytes.len();
            kept.bytes.extend_from_slice(word);
            kept.places.push(place(start..kept.bytes.len()));
        }
        kept
    }
}

impl KeptWords {
    pub(crate) fn words(&self) -> Words<'_> {
        Words {
            bytes: &self.bytes,
            places: &self.places,
            refused: None,
            is_last: true,
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.bytes.len() + self.places.len() * size_of::<Range<u32>>()
    }
}

#[cfg(test)]
mod tests;
