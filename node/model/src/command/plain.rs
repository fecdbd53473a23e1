//! The commands for non-session keys.

use super::counter::{AddToCounter, ValueFault};
use super::hash::HashUpdate;
use super::lifetime::AskedLifetime;
use crate::domain::{
    Blob, ImportOrigin, LogIndex, PlainContent, SealedSecret, SessionId, Timestamp, TokenHash,
};
use crate::tagged;
use serde::{Deserialize, Serialize};

/// Changes a plain value. The outcome is the number of [`PlainChange::applied_to`], in two's complement.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PlainWrite {
    /// The application name of the API key.
    pub application: String,
    /// The version of the application's fields by which the key is plain. `apply` refuses any but the
    /// current one, with `VersionConflict`.
    pub fields_version: LogIndex,
    /// The hash of the key.
    pub token: TokenHash,
    /// The key, encrypted. Only a change that can create the value needs it.
    pub name: Option<SealedSecret>,
    /// The number of the Redis database. It is only a label.
    pub database: u16,
    /// What to do.
    pub change: PlainChange,
}

tagged! {
    /// What a write does to a plain value.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum PlainChange {
        /// Stores a value.
        1 => Set(SetPlain),
        /// Adds to a counter. A missing one counts as 0.
        2 => Add(AddToCounter),
        /// Gives the value a lifetime in milliseconds, or takes its lifetime away.
        3 => Expire(Option<u64>),
        /// Deletes the value.
        4 => Delete(()),
        /// Stores a value of an old store, unless an application has written the key.
        5 => Import((Blob, ImportOrigin)),
        /// Deletes the value if it is imported, and no application has changed it.
        6 => DeleteImported(()),
        /// Updates the fields of a hash.
        7 => UpdateHash(HashUpdate) since 23,
    }
}

/// Stores a plain value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetPlain {
    /// The value.
    pub value: Blob,
    /// Without one, the value never expires.
    pub lifetime: AskedLifetime,
    /// Whether the key must have a value, or must have none. `None`: either will do.
    pub must_exist: Option<bool>,
}

impl PlainChange {
    /// Returns the key's content after the change at `now`, and a number. For a counter, the number
    /// is the new count. Otherwise it is 1 if the change was applied and 0 if not.
    ///
    /// # Errors
    /// See [`ValueFault`].
    pub fn applied_to(
        &self,
        old: Option<&PlainContent>,
        now: Timestamp,
    ) -> Result<(Option<PlainContent>, i64), ValueFault> {
        let after = |ms: Option<u64>| ms.map(|ms| now.plus_ms(ms));
        let old_expiry = old.and_then(|it| it.expires_at);
        let own = |value: &[u8], expires_at| PlainContent {
            value: Blob(value.into()),
            expires_at,
            origin: None,
        };
        let is_imported = old.is_some_and(|it| it.origin.is_some());
        Ok(match (self, old) {
            (Self::Set(set), _) if set.must_exist.is_none_or(|it| it == old.is_some()) => {
                let expires_at = match set.lifetime {
                    AskedLifetime::Keep(()) => old_expiry,
                    asked => after(asked.ms()),
                };
                (Some(own(&set.value.0, expires_at)), 1)
            }
            (Self::Add(add), _) => {
                let old = old.filter(|_| old_expiry.is_some() || !add.restarts);
                let sum = AddToCounter::sum(add.amount, old.map(|it| &*it.value.0))?;
                let expires_at = old_expiry.or(after(add.first_ttl_ms));
                (Some(own(sum.to_string().as_bytes(), expires_at)), sum)
            }
            (Self::UpdateHash(update), _) => {
                let (new, result) = update.applied_to(old.map(|old| &*old.value.0))?;
                let unchanged = old.filter(|old| new.as_deref() == Some(&old.value.0));
                (
                    unchanged.cloned().or_else(|| Some(own(&new?, old_expiry))),
                    result,
                )
            }
            (Self::Expire(ms), Some(old)) => (Some(own(&old.value.0, after(*ms))), 1),
            (Self::Delete(()), Some(_)) => (None, 1),
            (Self::DeleteImported(()), _) if is_imported => (None, 1),
            (Self::Import((value, origin)), _) if old.is_none() || is_imported => {
                let content = PlainContent {
                    origin: Some(*origin),
                    ..own(&value.0, origin.expires_at)
                };
                (Some(content), 1)
            }
            _ => (old.cloned(), 0),
        })
    }
}

/// Gives stored keys the kind that they have by the new patterns of their application. The outcome
/// counts the keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MoveKeys {
    /// The `client_id` of its sessions.
    pub application: String,
    /// As [`PlainWrite::fields_version`].
    pub fields_version: LogIndex,
    /// What to do.
    pub step: MoveStep,
}

tagged! {
    /// One step of [`MoveKeys`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum MoveStep {
        /// The sessions with these start indexes become plain values.
        1 => ToPlain(Vec<LogIndex>),
        /// A plain value becomes a session.
        2 => ToSession(MovedValue),
        /// All keys have their kind.
        3 => Done(()),
    }
}

/// A plain value that becomes a session.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MovedValue {
    /// The hash of its key.
    pub token: TokenHash,
    /// The id of the session.
    pub session_id: SessionId,
    /// The user that the node has found in the value.
    pub user_id: Option<String>,
    /// Whether the node could not tell the user.
    pub is_unreadable: bool,
}
