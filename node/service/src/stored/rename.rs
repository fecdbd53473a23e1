//! Moves a stored session to another key.

use super::draft::{MovedSession, NewValue};
use super::handle::{StoredSessions, token_of};
use crate::error::Problem;
use crate::scope::ApiScope;
use curfew_core::codec::APPLICATIONS_LEVEL;
use curfew_core::command::AskedLifetime;

impl StoredSessions<'_> {
    /// Ends the session under `from`, and starts it under `to` with its value, user, link and time
    /// left. So a late write under the old key brings nothing back. Returns whether it has moved: if
    /// `to` has a session, only with `replaces`. `None`: `from` has no session.
    ///
    /// # Errors
    /// As [`Self::atomically`].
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
}
