//! Webhooks: the leader posts each revocation to a receiver.

use super::{
    AttemptHistory, LogIndex, RevocationEntry, RevocationScope, SealedSecret, Timestamp, UserGroup,
};
use crate::codec::Since;
use crate::tagged;
use serde::{Deserialize, Serialize};

/// An HTTP endpoint that is notified of revocations.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Webhook {
    /// The index of the log entry that added the webhook.
    pub index: LogIndex,
    /// Unique among webhooks.
    pub name: String,
    pub url: String,
    /// Limits the webhook to this application's users. `None` means all applications.
    pub application: Option<(String, UserGroup)>,
    /// The signing secrets, newest first.
    pub secrets: Vec<WebhookSecret>,
    /// The receiver has accepted all messages up to this index.
    pub cursor: LogIndex,
    /// Messages up to this index were dropped, and the receiver has not been notified yet.
    pub dropped_through: Option<LogIndex>,
    /// Set while delivery is paused. Messages are still queued.
    pub pause: Option<WebhookPause>,
    /// The log index of the last change by an operator. Any change resets the retry backoff.
    pub changed_at: LogIndex,
    pub attempts: AttemptHistory,
    pub created_at: Timestamp,
    /// The name of the API key that added the webhook.
    pub created_by: String,
    #[serde(with = "Since::<22>")]
    pub headers: WebhookHeaders,
    /// Set while the file that created the webhook no longer declares it.
    #[serde(with = "Since::<27>")]
    pub is_disabled: bool,
}

/// Custom headers to send with each message, such as `Authorization`.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct WebhookHeaders {
    pub names: Vec<String>,
    /// The header values, one per line. `None` if there are no headers, or after a compromise.
    pub values: Option<SealedSecret>,
}

/// A secret that a webhook shares with its receiver.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WebhookSecret {
    pub sealed: SealedSecret,
    /// When the secret expires, if it has been rotated.
    pub until: Option<Timestamp>,
}

tagged! {
    /// The reason that a webhook is paused.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum WebhookPause {
        /// The receiver responded with 410 Gone.
        1 => Gone,
        /// The cluster was restored from a backup. Delivery is paused so that a test restore does
        /// not send messages to production receivers.
        2 => Restored,
        /// The webhook's secrets were deleted after a compromise.
        3 => Compromised,
    }
}

impl Webhook {
    /// Returns whether the leader sends the queued messages.
    pub fn is_active(&self) -> bool {
        self.pause.is_none() && !self.is_disabled
    }

    /// Returns the signing secrets that are valid at `now`.
    pub fn active_secrets(&self, now: Timestamp) -> impl Iterator<Item = &SealedSecret> {
        let secrets = self.secrets.iter();
        secrets
            .filter(move |secret| secret.until.is_none_or(|until| now < until))
            .map(|secret| &secret.sealed)
    }

    /// Returns whether this entry should be delivered to the receiver.
    pub fn should_deliver(&self, entry: &RevocationEntry) -> bool {
        self.application.as_ref().is_none_or(|(_, users)| {
            let mut revocations = entry.revocations.iter();
            entry.affects(*users) || revocations.any(|revocation| revocation.sessions.is_empty())
        })
    }

    /// Filters an entry down to the revocations that can affect the receiver's users.
    pub fn filter_entry(&self, entry: &RevocationEntry) -> RevocationEntry {
        let Some((_, users)) = &self.application else {
            return entry.clone();
        };
        let mut filtered = entry.clone();
        filtered.revocations.retain_mut(|revocation| {
            let had_sessions = !revocation.sessions.is_empty();
            revocation
                .sessions
                .retain(|session| session.users == *users);
            !had_sessions || !revocation.sessions.is_empty()
        });
        filtered.redact(*users)
    }
}

impl RevocationScope {
    /// Returns whether webhooks receive this scope. They don't if it revokes only JWTs. A revoked
    /// application reaches them as individual sessions.
    pub fn is_sent_to_webhooks(&self) -> bool {
        matches!(self, Self::Session(_) | Self::User(_) | Self::All(_))
    }
}
