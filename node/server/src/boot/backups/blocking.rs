//! Helpers for running blocking I/O and reporting its errors.

use std::io;

/// Maximum length of a failure reason reported to other members.
const FAILURE_MAX: usize = 300;

pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())
}

/// Omits the middle of a long reason, because the path comes first and the cause comes last.
pub(super) fn shorten(reason: &str) -> String {
    let mut characters: Vec<char> = reason.chars().collect();
    if characters.len() > FAILURE_MAX {
        let middle = FAILURE_MAX / 2..characters.len() - FAILURE_MAX / 2;
        characters.splice(middle, " ... ".chars());
    }
    characters.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_reason_keeps_its_path_and_cause() {
        let short = shorten(&format!("s3://backups {} 507", "é".repeat(999)));
        assert!(short.starts_with("s3://backups") && short.ends_with("507"));
        assert_eq!(short.chars().count(), FAILURE_MAX + 5);
    }
}
