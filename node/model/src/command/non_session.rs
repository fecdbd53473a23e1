//! The commands for non-session keys.

use super::counter::{CounterIncrement, ValueError};
use super::float::Float;
use super::hash::HashUpdate;
use super::lifetime::RequestedLifetime;
use crate::codec::Since;
use crate::domain::{
    Blob, ImportOrigin, LogIndex, NonSessionContent, SealedSecret, SessionId, Timestamp, TokenHash,
    ValueClass,
};
use crate::tagged;
use serde::{Deserialize, Serialize};

/// Writes a non-session key. The outcome is the integer result of [`NonSessionChange::apply_to`],
/// cast to `u64`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NonSessionWrite {
    /// The application that the caller's API key belongs to.
    pub application: String,
    /// The version of the application's settings when the key was classified as a non-session key.
    /// `apply` returns `VersionConflict` if the settings have changed since.
    pub fields_version: LogIndex,
    /// The hash of the key.
    pub token: TokenHash,
    /// Required only if the change can create the key.
    pub encrypted_key: Option<SealedSecret>,
    /// The Redis database that the key belongs to.
    pub database: u16,
    pub change: NonSessionChange,
}

tagged! {
    /// An operation on a non-session key.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum NonSessionChange {
        1 => Set(SetValue),
        /// Increments a counter. A missing key is treated as 0.
        2 => Add(CounterIncrement),
        /// Sets the TTL in milliseconds, or removes it if `None`.
        3 => Expire(Option<u64>),
        4 => Delete,
        /// Imports a value from another store, unless an application has already written the key.
        5 => Import((Blob, ImportOrigin)),
        /// Deletes the value if it was imported and has not been modified since.
        6 => DeleteImported,
        7 => UpdateHash(HashUpdate) since 23,
        /// Increments a floating-point counter, and returns the bits of the sum.
        8 => AddFloat(Float) since 24,
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetValue {
    pub value: Blob,
    /// If unspecified, the value never expires.
    pub lifetime: RequestedLifetime,
    /// Requires the key to exist (`true`) or to be absent (`false`). `None` makes the write
    /// unconditional.
    pub must_exist: Option<bool>,
    /// Whether the key locks a login. A logout needs that lock, so no capacity limit applies.
    #[serde(with = "Since::<25>")]
    pub is_login_lock: bool,
}

impl NonSessionChange {
    /// Applies the change, and returns the key's new content and an integer result. Counter and
    /// hash updates define their own result. For other changes, it is 1 if the change took effect
    /// and 0 otherwise.
    pub fn apply_to(
        &self,
        old: Option<&NonSessionContent>,
        now: Timestamp,
    ) -> Result<(Option<NonSessionContent>, i64), ValueError> {
        let expiry_after = |ms: Option<u64>| ms.map(|ms| now.plus_ms(ms));
        let old_expiry = old.and_then(|old| old.expires_at);
        let new_content = |value: &[u8], expires_at| NonSessionContent {
            value: Blob(value.into()),
            expires_at,
            origin: None,
        };
        let is_imported = old.is_some_and(|old| old.origin.is_some());
        Ok(match (self, old) {
            (Self::Set(set), _)
                if set
                    .must_exist
                    .is_none_or(|must_exist| must_exist == old.is_some()) =>
            {
                let expires_at = match set.lifetime {
                    RequestedLifetime::Keep => old_expiry,
                    requested => expiry_after(requested.ms()),
                };
                (Some(new_content(&set.value.0, expires_at)), 1)
            }
            (Self::Add(add), _) => {
                let old = old.filter(|_| old_expiry.is_some() || !add.reset_if_no_ttl);
                let sum = CounterIncrement::sum(add.amount, old.map(|old| &*old.value.0))?;
                let expires_at = old_expiry.or(expiry_after(add.initial_ttl_ms));
                (
                    Some(new_content(sum.to_string().as_bytes(), expires_at)),
                    sum,
                )
            }
            (Self::AddFloat(amount), _) => {
                let sum = amount.add_to(old.map(|old| &*old.value.0))?;
                let new = new_content(sum.to_string().as_bytes(), old_expiry);
                (Some(new), sum.0)
            }
            (Self::UpdateHash(update), _) => {
                let (new, result) = update.apply_to(old.map(|old| &*old.value.0))?;
                let unchanged = old.filter(|old| new.as_deref() == Some(&old.value.0));
                (
                    unchanged
                        .cloned()
                        .or_else(|| Some(new_content(&new?, old_expiry))),
                    result,
                )
            }
            (Self::Expire(ms), Some(old)) => {
                (Some(new_content(&old.value.0, expiry_after(*ms))), 1)
            }
            (Self::Delete, Some(_)) => (None, 1),
            (Self::DeleteImported, _) if is_imported => (None, 1),
            (Self::Import((value, origin)), _) if old.is_none() || is_imported => {
                let content = NonSessionContent {
                    origin: Some(*origin),
                    ..new_content(&value.0, origin.expires_at)
                };
                (Some(content), 1)
            }
            _ => (old.cloned(), 0),
        })
    }
}

/// Converts keys between sessions and non-session keys after an application's key patterns change.
/// The outcome is the number of converted keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MoveKeys {
    pub application: String,
    /// See [`NonSessionWrite::fields_version`].
    pub fields_version: LogIndex,
    pub step: MoveStep,
}

tagged! {
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum MoveStep {
        /// Converts the sessions with these start indexes to non-session keys.
        1 => ToNonSession(Vec<LogIndex>),
        /// Converts a non-session key to a session.
        2 => ToSession(SessionConversion),
        /// All keys have been converted.
        3 => Done,
    }
}

/// A non-session key to convert to a session.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionConversion {
    /// The hash of the key.
    pub token: TokenHash,
    pub session_id: SessionId,
    /// The user ID extracted from the value.
    pub user_id: Option<String>,
    /// Whether the user could not be determined from the value.
    pub is_unreadable: bool,
    #[serde(with = "Since::<28>")]
    pub class: ValueClass,
}
