//! Moves a stored session to another key.

use super::draft::{MovedSession, NewValue, StoredValue};
use super::handle::{Lifetime, StoredSessions, token_of};
use super::write::Condition;
use crate::error::Problem;
use crate::scope::ApiScope;
use curfew_model::codec::APPLICATIONS_LEVEL;
use curfew_model::command::AskedLifetime;

impl StoredSessions<'_> {
    /// Revokes the session at `from` and recreates it at `to` with the same value, user, link, and
    /// TTL, so that a late save cannot restore the old key. Returns `None` if `from` is missing,
    /// and `Some(false)` if `to` exists and `overwrite` is not set.
    ///
    /// # Errors
    /// Same as [`Self::atomically`].
    pub async fn rename(
        self,
        from: &[u8],
        to: &[u8],
        replaces: bool,
    ) -> Result<Option<bool>, Problem> {
        self.call.caller.need(ApiScope::SessionsWrite)?;
        self.call.caller.need(ApiScope::SessionsRevoke)?;
        if !self.call.state().has_level(APPLICATIONS_LEVEL) {
            return Err(Problem::field(
                "a member runs an earlier release, which cannot move a session; finish the upgrade",
            ));
        }
        let (old, new) = (token_of(from)?, token_of(to)?);
        self.atomically(async |store| {
            let Some(found) = store.get(from).await? else {
                return Ok(None);
            };
            match (store.plain_key(from).await?, store.plain_key(to).await?) {
                (None, None) => {}
                (Some(_), Some(_)) if old == new => return Ok(Some(replaces)),
                (Some(_), Some(_)) => return store.rename_plain(from, to, &found, replaces).await.map(Some),
                _ => return Err(Problem::field(
                    "one key is a session key and the other is a non-session key; RENAME cannot convert between the two",
                )),
            }
            let is_taken = store.drafted(new, |key| key.has_session())? == Some(true);
            if old == new || is_taken && !replaces {
                return Ok(Some(replaces));
            }
            let moved = store.drafted(old, |key| {
                let moved = key.kept().map(|kept| MovedSession {
                    user_id: kept.session.user_id.clone(),
                    link: store.call.state().link(kept.session.rev),
                });
                key.end();
                moved.unwrap_or_default()
            })?;
            store.drafted(new, |key| {
                key.end();
                key.new = Some(NewValue {
                    key: to.to_vec(),
                    value: found.value,
                    database: store.database,
                    moved,
                });
                key.renew(
                    found
                        .ttl_ms
                        .map_or(AskedLifetime::Any(()), AskedLifetime::Ms),
                );
            })?;
            Ok(Some(true))
        })
        .await
    }

    async fn rename_plain(
        self,
        from: &[u8],
        to: &[u8],
        found: &StoredValue,
        replaces: bool,
    ) -> Result<bool, Problem> {
        let lifetime = found.ttl_ms.map_or(Lifetime::Policy, Lifetime::Ms);
        let condition = if replaces {
            Condition::Always
        } else {
            Condition::IfAbsent
        };
        let has_moved = self
            .put_value(to, &found.value, lifetime, condition)
            .await?;
        if has_moved {
            self.remove(&[from]).await?;
        }
        Ok(has_moved)
    }
}
