//! Helpers for running blocking I/O and reporting its errors.

use std::io;

/// Maximum length of a failure reason reported to other members.
const REASON_MAX_CHARS: usize = 300;

pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())
}

/// Omits the middle of a long reason, because the path comes first and the cause comes last.
pub(super) fn truncate_middle(reason: &str) -> String {
    let mut characters: Vec<char> = reason.chars().collect();
    if characters.len() > REASON_MAX_CHARS {
        let middle = REASON_MAX_CHARS / 2..characters.len() - REASON_MAX_CHARS / 2;
        characters.splice(middle, " ... ".chars());
    }
    characters.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_preserves_path_and_cause() {
        let short = truncate_middle(&format!("s3://backups {} 507", "é".repeat(999)));
        assert!(short.starts_with("s3://backups") && short.ends_with("507"));
        assert_eq!(short.chars().count(), REASON_MAX_CHARS + 5);
    }
}
