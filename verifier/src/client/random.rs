//! Generates nonces, and the jitter that keeps many verifiers from acting at the same time.

use aws_lc_rs::rand;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::time::Duration;

/// Returns 128 random bits as base64url. A response that was written before the request cannot
/// contain this value.
pub fn nonce() -> String {
    URL_SAFE_NO_PAD.encode(random_bytes::<16>())
}

/// Returns a random number below `bound`, or 0 if `bound` is 0.
pub(super) fn number_below(bound: usize) -> usize {
    let value = usize::from_ne_bytes(random_bytes());
    value.checked_rem(bound).unwrap_or(0)
}

/// Shuffles a slice uniformly.
pub(super) fn shuffle<T>(items: &mut [T]) {
    for last in (1..items.len()).rev() {
        items.swap(last, number_below(last + 1));
    }
}

/// Returns a random duration between zero and `duration`.
pub(super) fn full_jitter(duration: Duration) -> Duration {
    let micros = usize::try_from(duration.as_micros()).unwrap_or(usize::MAX);
    Duration::from_micros(u64::try_from(number_below(micros)).unwrap_or(u64::MAX))
}

/// Returns a random duration between `duration / 2` and `duration`.
pub fn jitter(duration: Duration) -> Duration {
    duration / 2 + full_jitter(duration / 2)
}

fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    rand::fill(&mut bytes).expect("the operating system provides random bytes");
    bytes
}
