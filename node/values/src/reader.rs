//! Reads bytes, numbers, and strings from the front of a value.

use crate::work;

/// A cursor over a byte slice. Reads return `None` if the input is truncated.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        work::count(bytes.len());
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
        let (taken, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(taken)
    }

    /// Consumes the input through `delimiter`, and returns the bytes before it.
    pub(crate) fn until(&mut self, end: u8) -> Option<&'a [u8]> {
        let length = self.rest.iter().position(|byte| *byte == end)?;
        let taken = self.take(length)?;
        self.byte()?;
        Some(taken)
    }

    /// Consumes `bytes` if the input starts with them.
    pub(crate) fn expect(&mut self, bytes: &[u8]) -> Option<()> {
        self.rest = self.rest.strip_prefix(bytes)?;
        Some(())
    }

    /// Reads a big-endian integer of up to 8 bytes.
    pub(crate) fn big_endian(&mut self, length: usize) -> Option<u64> {
        let bytes = self.take(length)?.iter();
        Some(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Reads a little-endian integer of up to 8 bytes.
    pub(crate) fn little_endian(&mut self, length: usize) -> Option<u64> {
        let bytes = self.take(length)?.iter().rev();
        Some(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Reads a byte string with a big-endian length prefix of `width` bytes.
    pub(crate) fn counted(&mut self, length: usize) -> Option<&'a [u8]> {
        let count = self.big_endian(length)?;
        self.take(usize::try_from(count).ok()?)
    }
}

/// Sign-extends an integer that is `length` bytes wide.
pub(crate) fn signed(bits: u64, length: usize) -> i64 {
    let unused = 64 - 8 * length as u32;
    (bits << unused).cast_signed() >> unused
}
