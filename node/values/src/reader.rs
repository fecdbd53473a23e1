//! Reads bytes, numbers, and strings from the front of a value.

use crate::work_counter;

/// A cursor over a byte slice. Reads return `None` if the input is truncated.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        work_counter::count(bytes.len());
        Self { rest: bytes }
    }

    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn peek(&self) -> Option<u8> {
        self.rest.first().copied()
    }

    pub(crate) fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(*first)
    }

    pub(crate) fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (bytes, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(bytes)
    }

    /// Consumes the input through `delimiter`, and returns the bytes before it.
    pub(crate) fn take_until(&mut self, delimiter: u8) -> Option<&'a [u8]> {
        let length = self.rest.iter().position(|byte| *byte == delimiter)?;
        let bytes = self.take(length)?;
        self.byte()?;
        Some(bytes)
    }

    /// Consumes `bytes` if the input starts with them.
    pub(crate) fn expect(&mut self, bytes: &[u8]) -> Option<()> {
        self.rest = self.rest.strip_prefix(bytes)?;
        Some(())
    }

    /// Reads a big-endian integer of up to 8 bytes.
    pub(crate) fn read_uint_be(&mut self, length: usize) -> Option<u64> {
        let bytes = self.take(length)?.iter();
        Some(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Reads a little-endian integer of up to 8 bytes.
    pub(crate) fn read_uint_le(&mut self, length: usize) -> Option<u64> {
        let bytes = self.take(length)?.iter().rev();
        Some(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Reads a byte string with a big-endian length prefix of `width` bytes.
    pub(crate) fn take_prefixed(&mut self, width: usize) -> Option<&'a [u8]> {
        let count = self.read_uint_be(width)?;
        self.take(usize::try_from(count).ok()?)
    }
}

/// Sign-extends an integer that is `length` bytes wide.
pub(crate) fn sign_extend(bits: u64, length: usize) -> i64 {
    let unused = 64 - 8 * length as u32;
    (bits << unused).cast_signed() >> unused
}
