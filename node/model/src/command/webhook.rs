//! The commands for webhooks.

use crate::domain::{LogIndex, SealedSecret, WebhookHeaders};
use crate::tagged;
use serde::{Deserialize, Serialize};

/// Changes the webhook with this name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangeWebhook {
    /// Its name.
    pub name: String,
    /// What to do.
    pub change: WebhookChange,
}

tagged! {
    /// What an operator does with a webhook.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum WebhookChange {
        /// Adds it. It gets the revocations after this entry.
        1 => Add(NewWebhook),
        /// Gives it a new secret. The one before signs too, for a day.
        2 => Rotate(SealedSecret),
        /// Ends its pause, or its wait after a failure.
        3 => Resume(()),
        /// Removes it with the messages that wait for it.
        4 => Remove(()),
        /// Replaces its headers.
        5 => SetHeaders(WebhookHeaders) since 22,
        /// Drops the messages of this entry, if they are the next. The receiver learns of the gap.
        6 => Skip(LogIndex) since 22,
        /// Drops the message about the gap up to this index, if that is the next.
        7 => SkipGap(LogIndex) since 22,
    }
}

/// A webhook to add.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewWebhook {
    /// Where the messages go.
    pub url: String,
    /// The added application whose users it hears of; `None`: all applications.
    pub application: Option<String>,
    /// Its secret.
    pub secret: SealedSecret,
    /// The name of the API key that adds it.
    pub by: String,
}

/// What a leader has sent to a receiver. A report of an earlier leader takes nothing back.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct NoteDelivery {
    /// The index of the entry that added the webhook.
    pub webhook: LogIndex,
    /// The receiver has accepted all messages up to this index.
    pub cursor: LogIndex,
    /// It has learned that it misses messages up to this index.
    pub dropped_through: Option<LogIndex>,
    /// Why the message after these was not delivered.
    pub error: Option<String>,
    /// Whether the receiver wants no more messages.
    pub is_gone: bool,
}
