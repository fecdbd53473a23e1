//! Waits for conditions, so that a slow machine makes a test slower instead of failing it.

#![allow(clippy::disallowed_methods, reason = "tests use the real clock")]

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// The limit for every wait and socket timeout. It only catches hangs: a test that asserts how long
/// something takes belongs in a `timing` target.
pub const DEADLINE: Duration = Duration::from_secs(120);

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// The result of one check: `true`, `Some`, or `Ok` ends the wait.
pub trait Condition {
    /// The value returned once the condition is met.
    type Value;

    /// Returns the value, or a description of why the condition is not met.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Condition for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).ok_or_else(|| "false".to_owned())
    }
}

impl<T> Condition for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(|| "None".to_owned())
    }
}

impl<T, E: Debug> Condition for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| format!("{error:?}"))
    }
}

/// Calls `check` until its condition is met.
///
/// # Panics
/// If the condition is not met within [`DEADLINE`].
#[track_caller]
pub fn wait_until<C: Condition>(description: &str, mut check: impl FnMut() -> C) -> C::Value {
    match retry_until_ok(|| check().into_result()) {
        Ok(value) => value,
        Err(last) => {
            panic!("timed out waiting until {description}; the last check returned {last}")
        }
    }
}

/// Calls `attempt` until it succeeds. The polling interval grows with the elapsed time, so short
/// waits end promptly and long waits use little CPU.
pub fn retry_until_ok<T, E>(attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    retry_with_timeout(DEADLINE, attempt)
}

/// Like [`retry_until_ok`], with a custom timeout.
pub fn retry_with_timeout<T, E>(
    timeout: Duration,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let start = Instant::now();
    loop {
        let result = attempt();
        if result.is_ok() || start.elapsed() >= timeout {
            return result;
        }
        std::thread::sleep((start.elapsed() / 8).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX));
    }
}
