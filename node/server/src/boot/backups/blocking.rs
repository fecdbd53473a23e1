//! Runs blocking disk and network work, and reports why it failed.

use std::io;

/// How much of the reason of a failure other members can ask for, characters.
const FAILURE_MAX: usize = 300;

pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())
}

pub(super) fn shorten(reason: &str) -> String {
    reason.chars().take(FAILURE_MAX).collect()
}
