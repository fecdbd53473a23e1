//! Name validation and delivery status, which providers and webhooks share.

use curfew_model::domain::Attempts;
use curfew_service::error::Problem;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most recent success and error across all nodes.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AttemptsShape {
    pub last_success_at: Option<String>,
    pub last_error_at: Option<String>,
    pub last_error: Option<String>,
    /// Whether the most recent error has not been followed by a success.
    pub is_failing: bool,
}

impl From<&Attempts> for AttemptsShape {
    fn from(attempts: &Attempts) -> Self {
        let (at, error) = attempts.failed.clone().unzip();
        Self {
            last_success_at: attempts.succeeded_at.map(|it| it.to_string()),
            last_error_at: at.map(|it| it.to_string()),
            last_error: error,
            is_failing: attempts.is_failing,
        }
    }
}

/// Checks that `name` is safe to use in a URL path and as a metric label.
pub(super) fn check_name(name: &str) -> Result<(), Problem> {
    let is_plain = name
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it));
    if is_plain && name.len() <= 64 && name.starts_with(char::is_alphanumeric) {
        return Ok(());
    }
    Err(Problem::field(
        "name must be 1 to 64 letters, digits, dots, hyphens, or underscores, and must begin with a letter or digit",
    ))
}
