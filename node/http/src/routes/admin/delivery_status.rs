//! The delivery status, which providers and webhooks share.

use curfew_model::domain::AttemptHistory;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most recent success and error across all nodes.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct DeliveryStatus {
    /// When an attempt last succeeded, or `null` if none has.
    pub last_success_at: Option<String>,
    /// When an attempt last failed, or `null` if none has.
    pub last_error_at: Option<String>,
    /// The most recent error, or `null` if no attempt has failed.
    pub last_error: Option<String>,
    /// Whether the most recent error has not been followed by a success.
    pub is_failing: bool,
}

impl From<&AttemptHistory> for DeliveryStatus {
    fn from(attempts: &AttemptHistory) -> Self {
        let (failed_at, error) = attempts.last_failure.clone().unzip();
        Self {
            last_success_at: attempts.succeeded_at.map(|time| time.to_string()),
            last_error_at: failed_at.map(|time| time.to_string()),
            last_error: error,
            is_failing: attempts.is_failing,
        }
    }
}
