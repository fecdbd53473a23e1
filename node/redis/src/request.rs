//! Parses requests, which are arrays of bulk strings or inline commands.
//!
//! The arguments stay in the connection's buffer. A request that exceeds a limit is rejected as
//! soon as a header reveals its size. The remainder is skipped as it arrives, so the connection
//! stays usable.

use super::limits::RequestLimits;
use bytes::{Buf as _, BytesMut};
use curfew_service::error::document::bad_request_response;
use std::ops::Range;

/// The initial read size, which doubles whenever a read fills the buffer.
const READ_MIN_BYTES: usize = 4 * 1024;
const READ_MAX_BYTES: usize = 64 * 1024;
/// The maximum size of a length header, such as `$1048576`.
const LENGTH_LINE_MAX_BYTES: usize = 32;
/// A larger argument is a protocol error, as in Redis.
const BULK_STRING_MAX_BYTES: usize = 512 * 1024 * 1024;
const INLINE_MAX_BYTES: usize = 16 * 1024;
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 22;

/// Buffers a client's input and parses requests from it.
#[derive(Default)]
pub(crate) struct RequestReader {
    buffer: BytesMut,
    /// The positions of the current request's arguments in `buffer`.
    arg_ranges: Vec<Range<u32>>,
    remaining_args: usize,
    /// The offset of the next argument.
    position: usize,
    /// Bytes left to skip in a rejected argument.
    skip_bytes: usize,
    /// Arguments left to skip in a rejected request.
    skip_args: usize,
    exceeded_limit: Option<LimitExceeded>,
    /// The size of the last returned request, which is still in `buffer`.
    consumed_bytes: usize,
    next_read_bytes: usize,
    /// The size of the incomplete request, as far as its headers reveal it.
    expected_bytes: usize,
    /// The size of the allocation behind `buffer`, which its capacity doesn't reveal.
    allocated_bytes: usize,
    /// Whether the node has no memory for the rest of the incomplete request.
    is_refused: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LimitExceeded {
    ArgSize(usize),
    RequestSize,
    ArgCount(usize),
    Memory,
}

/// A protocol violation, which closes the connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ProtocolError {
    /// The client sent an HTTP request.
    Http,
    /// The client began a TLS handshake.
    Tls,
    /// A length is missing or is not a number.
    InvalidLength,
    /// A bulk string lacks its `$` prefix or trailing CRLF.
    InvalidBulkString,
    InlineTooLong,
}

impl ProtocolError {
    /// Returns the reply to send before closing the connection.
    pub(crate) fn to_reply(self) -> String {
        match self {
        Self::Http => bad_request_response(
            "this port speaks the Redis protocol; the HTTP API is at the address in api.listen",
        ),
        Self::Tls => {
            "-ERR this port speaks Redis without TLS; use an address that begins with redis://\r\n"
                .to_owned()
        }
        Self::InvalidLength => "-ERR Protocol error: invalid length\r\n".to_owned(),
        Self::InvalidBulkString => "-ERR Protocol error: expected a bulk string\r\n".to_owned(),
        Self::InlineTooLong => "-ERR Protocol error: too big inline request\r\n".to_owned(),
    }
    }
}

/// A request's arguments, starting with the command name.
#[derive(Clone, Copy)]
pub(crate) struct Args<'a> {
    bytes: &'a [u8],
    ranges: &'a [Range<u32>],
    exceeded_limit: Option<LimitExceeded>,
    is_last: bool,
}

#[derive(Clone)]
pub(crate) struct OwnedArgs {
    bytes: Vec<u8>,
    ranges: Vec<Range<u32>>,
}

/// Parses input that arrives in `chunks`, and describes each request and any final error. For the
/// fuzz targets.
#[doc(hidden)]
pub fn describe_requests<'a>(chunks: impl Iterator<Item = &'a [u8]>) -> Vec<String> {
    let (mut reader, mut results) = (RequestReader::default(), Vec::new());
    for chunk in chunks {
        reader.read_buffer().extend_from_slice(chunk);
        while let Some(result) = reader.next(&RequestLimits::UNAUTHENTICATED).transpose() {
            let request =
                result.map(|args| (Vec::from_iter(args.iter_from(0)), args.exceeded_limit));
            results.push(format!("{request:?}"));
            if result.is_err() {
                return results;
            }
        }
    }
    results
}

impl RequestReader {
    /// Reserves space for the next read and returns the buffer.
    pub(crate) fn read_buffer(&mut self) -> &mut BytesMut {
        let missing = self.expected_bytes.saturating_sub(self.buffer.len());
        let wanted = self.next_read_bytes.max(missing).max(READ_MIN_BYTES);
        self.buffer.reserve(wanted);
        self.allocated_bytes = self.allocated_bytes.max(self.buffer.capacity());
        &mut self.buffer
    }

    /// Returns the size of the unprocessed input, including what a header has announced.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.buffer.len().max(self.expected_bytes)
    }

    pub(crate) fn allocated_bytes(&self) -> usize {
        self.allocated_bytes.max(self.next_read_bytes)
    }

    /// Rejects the incomplete request, if there is one, when more of it arrives.
    pub(crate) fn refuse(&mut self) {
        self.is_refused = self.remaining_args > 0;
        self.expected_bytes = 0;
    }

    /// Gives back the memory that earlier requests needed.
    pub(crate) fn shrink(&mut self) {
        self.next_read_bytes = 0;
        if self.remaining_args == 0 && self.allocated_bytes > READ_MIN_BYTES {
            self.buffer = BytesMut::from(&self.buffer[..]);
            self.arg_ranges = Vec::new();
            self.allocated_bytes = self.buffer.len();
        }
    }

    /// Adapts the next read's size to the number of bytes just read.
    pub(crate) fn record_read(&mut self, bytes: usize) {
        let has_filled = bytes >= self.next_read_bytes.max(READ_MIN_BYTES);
        self.next_read_bytes = if has_filled {
            (bytes * 2).min(READ_MAX_BYTES)
        } else {
            READ_MIN_BYTES
        };
    }

    /// Returns the next complete request, if any.
    pub(crate) fn next(
        &mut self,
        limits: &RequestLimits,
    ) -> Result<Option<Args<'_>>, ProtocolError> {
        self.discard_consumed();
        if !self.read_request(limits)? {
            return Ok(None);
        }
        self.consumed_bytes = self.position;
        Ok(Some(Args {
            bytes: &self.buffer,
            ranges: &self.arg_ranges,
            exceeded_limit: self.exceeded_limit,
            is_last: self.buffer.len() == self.position,
        }))
    }

    fn discard_consumed(&mut self) {
        if self.consumed_bytes == 0 {
            return;
        }
        self.buffer.advance(self.consumed_bytes);
        self.consumed_bytes = 0;
        self.position = 0;
        self.exceeded_limit = None;
        self.arg_ranges.clear();
        self.expected_bytes = 0;
    }

    /// Skips the buffered part of a rejected request. Returns `true` once nothing is left to skip.
    fn skip_rejected(&mut self) -> Result<bool, ProtocolError> {
        loop {
            let skipped = self.skip_bytes.min(self.buffer.len());
            self.buffer.advance(skipped);
            self.skip_bytes -= skipped;
            if self.skip_bytes > 0 || self.skip_args == 0 {
                return Ok(self.skip_bytes == 0);
            }
            let Some((length, start)) = self.parse_arg_header()? else {
                return Ok(false);
            };
            self.skip_bytes = start + length + 2;
            self.skip_args -= 1;
        }
    }

    /// Rejects the current request and skips its remaining arguments.
    fn reject(&mut self, exceeded: LimitExceeded) {
        self.exceeded_limit = Some(exceeded);
        self.skip_args = std::mem::take(&mut self.remaining_args);
    }

    fn read_request(&mut self, limits: &RequestLimits) -> Result<bool, ProtocolError> {
        if !self.skip_rejected()? {
            return Ok(false);
        }
        while self.remaining_args == 0 {
            match self.buffer.first() {
                None => return Ok(false),
                Some(&TLS_HANDSHAKE) => return Err(ProtocolError::Tls),
                Some(b'*') => {
                    let Some((arg_count, end)) = self.parse_length(0)? else {
                        return Ok(false);
                    };
                    // An empty array is not a request.
                    self.remaining_args = arg_count.unwrap_or(0);
                    if self.remaining_args == 0 {
                        self.buffer.advance(end);
                    } else {
                        self.position = end;
                    }
                    if self.remaining_args > limits.args_max {
                        self.reject(LimitExceeded::ArgCount(self.remaining_args));
                        return Ok(true);
                    }
                }
                Some(_) => match self.read_inline_command()? {
                    LineResult::Complete => return Ok(true),
                    LineResult::Empty => {}
                    LineResult::Incomplete => return Ok(false),
                },
            }
        }
        while self.remaining_args > 0 {
            if !self.read_arg(limits)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the next argument's length and offset, or `None` if its header is incomplete.
    fn parse_arg_header(&self) -> Result<Option<(usize, usize)>, ProtocolError> {
        match self.buffer.get(self.position) {
            None => return Ok(None),
            Some(b'$') => {}
            Some(_) => return Err(ProtocolError::InvalidBulkString),
        }
        match self.parse_length(self.position)? {
            None => Ok(None),
            Some((Some(length @ ..=BULK_STRING_MAX_BYTES), start)) => Ok(Some((length, start))),
            Some(_) => Err(ProtocolError::InvalidLength),
        }
    }

    /// Reads one bulk string or rejects the request. Returns `false` if more input is needed.
    fn read_arg(&mut self, limits: &RequestLimits) -> Result<bool, ProtocolError> {
        let Some((length, start)) = self.parse_arg_header()? else {
            return Ok(false);
        };
        if std::mem::take(&mut self.is_refused) {
            self.reject(LimitExceeded::Memory);
            return Ok(true);
        }
        if length > limits.arg_max_bytes {
            self.reject(LimitExceeded::ArgSize(length));
            return Ok(true);
        }
        if start + length > limits.request_max_bytes {
            self.reject(LimitExceeded::RequestSize);
            return Ok(true);
        }
        let end = start + length;
        let Some(terminator) = self.buffer.get(end..end + 2) else {
            self.expected_bytes = end + 2;
            return Ok(false);
        };
        if terminator != b"\r\n" {
            return Err(ProtocolError::InvalidBulkString);
        }
        self.arg_ranges.push(to_u32_range(start..end));
        self.position = end + 2;
        self.remaining_args -= 1;
        Ok(true)
    }

    /// Parses a header such as `$12` into its length (`None` if negative) and the offset of the
    /// next line. Returns `None` if the header is incomplete.
    #[allow(clippy::type_complexity)]
    fn parse_length(&self, offset: usize) -> Result<Option<(Option<usize>, usize)>, ProtocolError> {
        let rest = &self.buffer[offset + 1..];
        let line = &rest[..rest.len().min(LENGTH_LINE_MAX_BYTES)];
        let Some(end) = line.iter().position(|byte| *byte == b'\n') else {
            return if line.len() < LENGTH_LINE_MAX_BYTES {
                Ok(None)
            } else {
                Err(ProtocolError::InvalidLength)
            };
        };
        let number = line[..end]
            .strip_suffix(b"\r")
            .and_then(|digits| std::str::from_utf8(digits).ok())
            .and_then(|digits| digits.parse::<i64>().ok())
            .ok_or(ProtocolError::InvalidLength)?;
        Ok(Some((usize::try_from(number).ok(), offset + end + 2)))
    }

    /// Reads an inline command, whose arguments are separated by spaces and may be quoted.
    fn read_inline_command(&mut self) -> Result<LineResult, ProtocolError> {
        let line = &self.buffer[..self.buffer.len().min(INLINE_MAX_BYTES)];
        let Some(end) = line.iter().position(|byte| *byte == b'\n') else {
            return if line.len() < INLINE_MAX_BYTES {
                Ok(LineResult::Incomplete)
            } else {
                Err(ProtocolError::InlineTooLong)
            };
        };
        let line = line[..end].trim_ascii_end();
        if line.ends_with(b" HTTP/1.1") || line.ends_with(b" HTTP/1.0") {
            return Err(ProtocolError::Http);
        }
        split_line(line, &mut self.arg_ranges);
        if self.arg_ranges.is_empty() {
            self.buffer.advance(end + 1);
            return Ok(LineResult::Empty);
        }
        self.position = end + 1;
        Ok(LineResult::Complete)
    }
}

enum LineResult {
    Complete,
    Empty,
    Incomplete,
}

fn split_line(line: &[u8], ranges: &mut Vec<Range<u32>>) {
    let mut offset = 0;
    while let Some(start) = line[offset..]
        .iter()
        .position(|byte| !byte.is_ascii_whitespace())
    {
        let start = offset + start;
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
        ranges.push(to_u32_range(start..end));
        offset = (end + 1).min(line.len());
    }
}

/// Request limits keep all offsets below 4 GiB.
fn to_u32_range(range: Range<usize>) -> Range<u32> {
    let to_u32 = |offset| u32::try_from(offset).unwrap_or(u32::MAX);
    to_u32(range.start)..to_u32(range.end)
}

impl<'a> Args<'a> {
    /// Returns the command name in its original case.
    pub(crate) fn name(&self) -> &'a [u8] {
        self.get(0).unwrap_or_default()
    }

    /// Includes the command name.
    pub(crate) fn len(&self) -> usize {
        self.ranges.len()
    }

    pub(crate) fn get(&self, index: usize) -> Option<&'a [u8]> {
        let range = self.ranges.get(index)?;
        self.bytes.get(range.start as usize..range.end as usize)
    }

    pub(crate) fn iter_from(self, first: usize) -> impl Iterator<Item = &'a [u8]> {
        (first..self.len()).filter_map(move |index| self.get(index))
    }

    /// Returns the limit that the request exceeded, in which case its arguments are incomplete.
    pub(crate) fn exceeded_limit(&self) -> Option<LimitExceeded> {
        self.exceeded_limit
    }

    /// Whether no further input is buffered after this request.
    pub(crate) fn is_last(&self) -> bool {
        self.is_last
    }

    pub(crate) fn copy_to_owned(&self) -> OwnedArgs {
        let bytes = self.iter_from(0).map(<[u8]>::len).sum();
        OwnedArgs::new(self.iter_from(0), self.len(), bytes)
    }

    /// Returns the same command with `key` as its only argument.
    pub(crate) fn with_single_key(&self, key: &[u8]) -> OwnedArgs {
        OwnedArgs::new([self.name(), key], 2, self.name().len() + key.len())
    }
}

impl OwnedArgs {
    fn new<'a>(args: impl IntoIterator<Item = &'a [u8]>, count: usize, bytes: usize) -> Self {
        let mut owned = Self {
            bytes: Vec::with_capacity(bytes),
            ranges: Vec::with_capacity(count),
        };
        for arg in args {
            let start = owned.bytes.len();
            owned.bytes.extend_from_slice(arg);
            owned.ranges.push(to_u32_range(start..owned.bytes.len()));
        }
        owned
    }

    pub(crate) fn as_args(&self) -> Args<'_> {
        Args {
            bytes: &self.bytes,
            ranges: &self.ranges,
            exceeded_limit: None,
            is_last: true,
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes.len() + self.ranges.len() * size_of::<Range<u32>>()
    }
}

#[cfg(test)]
mod tests;
