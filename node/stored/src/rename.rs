//! Moves a stored session to another key.

use crate::handle::{Lifetime, StoredSessions};
use crate::transaction_draft::{PendingValue, RenamedSession, StoredValue};
use crate::write::Condition;
use curfew_model::command::RequestedLifetime;
use curfew_service::error::Problem;
use curfew_service::scope::ApiScope;

impl StoredSessions<'_> {
    /// Revokes the session at `from` and recreates it at `to` with the same value, user, link, and
    /// TTL, so that a late save cannot restore the old key. Returns `None` if `from` is missing,
    /// and `Some(false)` if `to` exists and `overwrite` is not set.
    pub async fn rename(
        self,
        from: &[u8],
        to: &[u8],
        overwrite: bool,
    ) -> Result<Option<bool>, Problem> {
        self.call.caller.require_scope(ApiScope::SessionsWrite)?;
        self.call.caller.require_scope(ApiScope::SessionsRevoke)?;
        self.atomically(async |store| {
            let (old_token, new_token) = (store.token(from)?, store.token(to)?);
            let Some(stored) = store.get(from).await? else {
                return Ok(None);
            };
            if store.is_non_session_key(from) != store.is_non_session_key(to) {
                return Err(Problem::invalid_field(
                    "one key is a session key and the other is a non-session key; RENAME cannot convert between the two",
                ));
            }
            if old_token != new_token && store.resolve_non_session_key(from).await?.is_some() {
                return store.rename_non_session(from, to, &stored, overwrite).await.map(Some);
            }
            let is_taken = old_token == new_token || store.exists_in_draft(to).await?;
            if old_token == new_token || is_taken && !overwrite {
                return Ok(Some(overwrite));
            }
            store.remove_record_in_draft(to).await?;
            let renamed_from = store.with_draft_entry(old_token, |key| {
                let renamed = key.retained_session().map(|current| RenamedSession {
                    user_id: current.session.user_id.clone(),
                    is_provisional: current.session.is_provisional,
                    link: store.call.state().link(current.session.rev),
                    rev: current.session.rev,
continues: current.session.max_age_at.and(Some(current.session.rev)),
                });
                key.remove();
                renamed.unwrap_or_default()
            })?;
            store.with_draft_entry(new_token, |key| {
                key.remove();
                key.pending = Some(PendingValue {
                    key: to.to_vec(),
                    value: stored.value,
                    database: store.database,
                    renamed_from,
                });
                key.renew(
                    stored
                        .ttl_ms
                        .map_or(RequestedLifetime::Unspecified, RequestedLifetime::Ms),
                );
            })?;
            Ok(Some(true))
        })
        .await
    }

    async fn rename_non_session(
        self,
        from: &[u8],
        to: &[u8],
        stored: &StoredValue,
        overwrite: bool,
    ) -> Result<bool, Problem> {
        let lifetime = stored.ttl_ms.map_or(Lifetime::Policy, Lifetime::Ms);
        let condition = if overwrite {
            Condition::Always
        } else {
            Condition::IfAbsent
        };
        let is_renamed = self
            .put_value(to, &stored.value, lifetime, condition)
            .await?;
        if is_renamed {
            self.remove(&[from]).await?;
        }
        Ok(is_renamed)
    }
}
