//! Random choices, from the same RNG that the nodes use.

use curfew_platform::random;
use std::ops::RangeInclusive;

/// A number below `count`, which is at least 1.
#[must_use]
pub fn below(count: u64) -> u64 {
    u64::from_le_bytes(random::bytes()) % count
}

/// A number in the range.
#[must_use]
pub fn within(range: RangeInclusive<u64>) -> u64 {
    range.start() + below(range.end() - range.start() + 1)
}

/// A number in the range, whose start is at least 1. Each doubling is equally likely.
#[must_use]
pub fn magnitude(range: RangeInclusive<u64>) -> u64 {
    let (least, most) = range.into_inner();
    let from = least << below(u64::from((most / least).ilog2()) + 1);
    within(from..=most.min(2 * from))
}

/// True once in `count` times.
#[must_use]
pub fn one_in(count: u64) -> bool {
    below(count) == 0
}

/// Returns a random item, or `None` if the slice is empty.
#[must_use]
pub fn pick<T>(items: &[T]) -> Option<&T> {
    items.get(below(items.len().max(1) as u64) as usize)
}
