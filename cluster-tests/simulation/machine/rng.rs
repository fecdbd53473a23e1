//! Random choices, from the same RNG that the nodes use.

use curfew_platform::random;
use std::ops::RangeInclusive;

/// Returns a random number in `0..count`. `count` must not be zero.
pub fn below(count: u64) -> u64 {
    u64::from_le_bytes(random::bytes()) % count
}

/// Returns a uniformly distributed number in `range`.
pub fn uniform(range: RangeInclusive<u64>) -> u64 {
    range.start() + below(range.end() - range.start() + 1)
}

/// Returns a roughly log-uniformly distributed number in `range`, which must not include zero.
pub fn log_uniform(range: RangeInclusive<u64>) -> u64 {
    let (min, max) = range.into_inner();
    let bucket_start = min << below(u64::from((max / min).ilog2()) + 1);
    uniform(bucket_start..=max.min(2 * bucket_start))
}

/// Returns true with probability `1 / count`.
pub fn one_in(count: u64) -> bool {
    below(count) == 0
}

/// Returns a random item, or `None` if the slice is empty.
pub fn pick<T>(items: &[T]) -> Option<&T> {
    items.get(below(items.len().max(1) as u64) as usize)
}
