//! Webhooks: the leader posts each revocation to a receiver.

use super::{
    Attempts, LogIndex, RevocationEntry, RevocationScope, SealedSecret, Timestamp, UserGroup,
};
use crate::codec::Since;
use crate::tagged;
use serde::{Deserialize, Serialize};

/// A receiver of revocations.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Webhook {
    /// The log index of the entry that added it.
    pub index: LogIndex,
    /// Its unique name.
    pub name: String,
    /// Where the messages go.
    pub url: String,
    /// The application whose users it hears of; `None`: all applications.
    pub application: Option<(String, UserGroup)>,
    /// The secrets that sign its messages, the newest first.
    pub secrets: Vec<WebhookSecret>,
    /// The receiver has accepted all messages up to this index.
    pub cursor: LogIndex,
    /// The receiver has yet to learn that it misses messages up to this index.
    pub dropped_through: Option<LogIndex>,
    /// Why the leader sends nothing. Messages still wait for it.
    pub pause: Option<WebhookPause>,
    /// The index of the last change by an operator. It ends the wait after a failure.
    pub changed_at: LogIndex,
    /// How the deliveries went.
    pub attempts: Attempts,
    /// When it was added.
    pub created_at: Timestamp,
    /// The name of the API key that added it.
    pub created_by: String,
    /// The headers that its receiver needs.
    #[serde(with = "Since::<22>")]
    pub headers: WebhookHeaders,
}

/// Further headers of each message, such as `Authorization`.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct WebhookHeaders {
    /// Their names.
    pub names: Vec<String>,
    /// The header values, one per line. `None` if there are no headers, or after a compromise.
    pub values: Option<SealedSecret>,
}

/// A secret that a webhook shares with its receiver.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WebhookSecret {
    /// The secret.
    pub sealed: SealedSecret,
    /// When it stops signing, if a newer one has replaced it.
    pub until: Option<Timestamp>,
}

tagged! {
    /// Why a webhook sends nothing.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum WebhookPause {
        /// The receiver has responded with 410.
        1 => Gone(()),
        /// The cluster was restored. It may be a copy for a test.
        2 => Restored(()),
        /// Its secrets were stolen, and are deleted.
        3 => Stolen(()),
    }
}

impl Webhook {
    /// The secrets that sign at this time.
    pub fn secrets_at(&self, now: Timestamp) -> impl Iterator<Item = &SealedSecret> {
        let secrets = self.secrets.iter();
        secrets
            .filter(move |it| it.until.is_none_or(|until| now < until))
            .map(|it| &it.sealed)
    }

    /// Whether the receiver gets a message for this entry.
    #[must_use]
    pub fn hears(&self, entry: &RevocationEntry) -> bool {
        self.application.as_ref().is_none_or(|(_, users)| {
            let mut all = entry.revocations.iter();
            entry.concerns(*users) || all.any(|it| it.sessions.is_empty())
        })
    }

    /// The revocations of an entry that the receiver gets: those of its users, and those of all users.
    #[must_use]
    pub fn heard(&self, entry: &RevocationEntry) -> RevocationEntry {
        let Some((_, users)) = &self.application else {
            return entry.clone();
        };
        let mut own = entry.clone();
        own.revocations.retain_mut(|revocation| {
            let was_listed = !revocation.sessions.is_empty();
            revocation.sessions.retain(|it| it.users == *users);
            !was_listed || !revocation.sessions.is_empty()
        });
        own.seen_by(*users)
    }
}

impl RevocationScope {
    /// Whether it ends logins, and not only JWTs.
    pub fn ends_logins(&self) -> bool {
        matches!(self, Self::Session(_) | Self::User(_) | Self::All(_))
    }
}
