//! Checks connection limits and explains how to raise them.

use crate::cli::error::CliError;
use curfew_service::error::Kind;
use rustix::process::{Resource, getrlimit, setrlimit};

/// Each verifier has a feed stream, and a connection for its other requests.
const DESCRIPTORS_PER_VERIFIER: u64 = 2;
/// Reserved for everything except the benchmark's connections.
const RESERVED_DESCRIPTORS: u64 = 128;

/// Raises the soft limit of file descriptors to the hard limit.
pub(super) fn raise_fd_limit(verifiers: u32, other_connections: u32) -> Result<(), CliError> {
    let needed = u64::from(verifiers) * DESCRIPTORS_PER_VERIFIER
        + u64::from(other_connections)
        + RESERVED_DESCRIPTORS;
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // Ignore a failure, because the current limit may suffice.
    let _ = setrlimit(Resource::Nofile, limit);
    check_limit(needed, getrlimit(Resource::Nofile).current)
}

/// A `limit` of `None` means unlimited.
fn check_limit(needed: u64, limit: Option<u64>) -> Result<(), CliError> {
    match limit {
        Some(limit) if limit < needed => {
            let advice = format!(
                "raise the hard limit (ulimit -Hn {needed}; LimitNOFILE= of a systemd unit), or use fewer --subscribers"
            );
            Err(CliError::Usage(format!(
                "the connections need {needed} file descriptors, but the limit is {limit}: {advice}"
            )))
        }
        _ => Ok(()),
    }
}

/// Suggests which node setting to raise, if `error` was caused by a stream limit.
pub(super) fn limit_hint(error: &CliError) -> Option<String> {
    let hint = |setting: &str| {
        format!(
            "{setting} on that node sets this limit: raise it, or distribute the verifiers across more nodes with --node"
        )
    };
    if error.has_kind(Kind::TooManyStreams) {
        Some(hint("feed.streams_per_key_max"))
    } else if error.has_kind(Kind::Overloaded) {
        Some(hint("feed.subscribers_max"))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejection(code: &str) -> CliError {
        let document = serde_json::json!({
            "type": "", "title": "", "status": 429, "detail": "", "code": code, "request_id": "r"
        });
        CliError::Problem {
            message: String::new(),
            document: document.as_object().unwrap().clone(),
        }
    }

    #[test]
    fn fd_limit_error_includes_required_count() {
        assert!(check_limit(1_000, None).is_ok());
        assert!(check_limit(1_000, Some(1_000)).is_ok());
        let message = check_limit(1_000, Some(999)).unwrap_err().to_string();
        assert!(
            message.contains("1000") && message.contains("999") && message.contains("ulimit"),
            "{message}"
        );
    }

    #[test]
    fn hint_mentions_setting_for_each_stream_limit() {
        assert!(
            limit_hint(&rejection("too_many_streams"))
                .unwrap()
                .starts_with("feed.streams_per_key_max")
        );
        assert!(
            limit_hint(&rejection("overloaded"))
                .unwrap()
                .starts_with("feed.subscribers_max")
        );
        assert_eq!(limit_hint(&rejection("forbidden")), None);
    }
}
