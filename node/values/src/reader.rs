//! Reads bytes, numbers, and strings from the front of a value.

use crate::work;

/// What is left of a value. Each method returns `None` if the value ends too early.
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

    /// Reads up to `end`, which is left out, and continues after it.
    pub(crate) fn until(&mut self, end: u8) -> Option<&'a [u8]> {
        let length = self.rest.iter().position(|byte| *byte == end)?;
        let taken = self.take(length)?;
        self.byte()?;
        Some(taken)
    }

    /// Reads exactly these bytes.
    pub(crate) fn expect(&mut self, bytes: &[u8]) -> Option<()> {
        self.rest = self.rest.strip_prefix(bytes)?;
        Some(())
    }

    /// An unsigned number of up to 8 bytes, highest byte first.
    pub(crate) fn big_endian(&mut self, length: usize) -> Option<u64> {
        let bytes = self.take(length)?.iter();
        Some(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// An unsigned number of up to 8 bytes, lowest byte first.
    pub(crate) fn little_endian(&mut self, length: usize) -> Option<u64> {
        let bytes = self.take(length)?.iter().rev();
        Some(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Reads a length of this many bytes, highest byte first, and then as many bytes.
    pub(crate) fn counted(&mut self, length: usize) -> Option<&'a [u8]> {
        let count = self.big_endian(length)?;
        self.take(usize::try_from(count).ok()?)
    }
}

/// The value of a signed number of `length` bytes, from its bits.
pub(crate) fn signed(bits: u64, length: usize) -> i64 {
    let unused = 64 - 8 * length as u32;
    (bits << unused).cast_signed() >> unused
}
