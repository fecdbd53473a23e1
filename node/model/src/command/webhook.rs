//! The commands for webhooks.

use crate::domain::{LogIndex, SealedSecret, WebhookHeaders};
use crate::tagged;
use serde::{Deserialize, Serialize};

/// Adds, updates, or removes the named webhook.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangeWebhook {
    pub name: String,
    pub change: WebhookChange,
}

tagged! {
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum WebhookChange {
        /// Adds the webhook. It receives all revocations after this entry.
        1 => Add(NewWebhook),
        /// Replaces the secret. Messages are also signed with the previous secret for one day.
        2 => Rotate(SealedSecret),
        /// Resumes delivery after a pause, or skips the current retry backoff.
        3 => Resume,
        /// Removes the webhook and its pending messages.
        4 => Remove,
        5 => SetHeaders(WebhookHeaders) since 22,
        /// Drops the messages for this log entry if they are next in the queue. The receiver is
        /// notified of the gap.
        6 => Skip(LogIndex) since 22,
        /// Skips the notification that messages up to this index were dropped, if that notification
        /// is next in the queue.
        7 => SkipGap(LogIndex) since 22,
        /// Keeps the queued messages, but removes the custom headers, which are credentials for the
        /// previous receiver.
        8 => SetUrl(String) since 25,
        /// Like `Rotate`, but the secrets that were replaced earlier keep signing until they expire.
        9 => AddSecret(SealedSecret) since 26,
        /// Like `AddSecret`, for one of the webhook's replaced secrets, which must not have expired.
        10 => RestoreSecret(SealedSecret) since 26,
        /// Stops delivery until `Enable`. Messages are still queued.
        11 => Disable since 27,
        12 => Enable since 27,
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewWebhook {
    pub url: String,
    /// Limits the webhook to this application's users. `None` means all applications.
    pub application: Option<String>,
    pub secret: SealedSecret,
    /// The name of the caller's API key.
    pub created_by: String,
}

/// A command that records which messages a webhook's receiver has accepted. Progress never moves
/// backward, even if a former leader's report arrives late.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct NoteDelivery {
    /// The index of the entry that added the webhook.
    pub webhook: LogIndex,
    /// The receiver has accepted all messages up to this index.
    pub cursor: LogIndex,
    /// The receiver has been notified that messages up to this index were dropped.
    pub dropped_through: Option<LogIndex>,
    /// The error from the attempt to deliver the next message, if it failed.
    pub error: Option<String>,
    /// Whether the receiver responded with 410 Gone.
    pub is_gone: bool,
}
