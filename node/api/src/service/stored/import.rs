//! Takes over the sessions of another store. It is the old store that is in use meanwhile, so an
//! import never replaces what an application has written here, and revives nothing that ended here.

use super::draft::Present;
use super::handle::{StoredSessions, token_of};
use crate::error::{Kind, Problem};
use crate::service::arrival::Arrival;
use crate::service::audit::open;
use crate::service::call::ServiceCall;
use crate::service::scope::ApiScope;
use curfew_base::tokens::hash_of_key;
use curfew_core::command::{AskedLifetime, Command, PutCondition, RemoveCondition};
use curfew_core::domain::{LogIndex, RevocationScope, TokenHash};
use futures::{StreamExt as _, stream};
use std::collections::HashSet;

/// The most revocations that are compared with the users of a batch.
const REVOCATIONS_MAX: usize = 100_000;
/// How much earlier a session may end here than there, milliseconds: the value travels for a while.
const TOLERANCE_MS: u64 = 1_000;
/// How many sessions of a batch are written at once.
const AT_ONCE: usize = 256;

/// A session as the old store has it.
pub(crate) struct ImportedValue {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Vec<u8>,
    /// How much longer it lives. `None`: the old store sets no limit.
    pub(crate) ttl_ms: Option<u64>,
}

/// What became of an imported session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Imported {
    /// It is stored.
    Stored,
    /// It was stored already, with the same value.
    Unchanged,
    /// A session has ended here under this key.
    Ended,
    /// An application has written here under this key.
    Changed,
    /// The sessions of its user were revoked after the value was read.
    Revoked,
}

/// Whose sessions were revoked after a log index.
#[derive(Default)]
struct RevokedUsers {
    everybody: bool,
    users: HashSet<String>,
}

impl<'a> ServiceCall<'a> {
    /// Takes over sessions for an application, and ends the imported ones under `removed`. The values
    /// were read after the index `read_after`. Returns what became of each, and how many were ended.
    ///
    /// # Errors
    /// When no majority answers, or the revocations since that index are forgotten.
    pub(crate) async fn import(
        self,
        application: &'a str,
        read_after: Option<LogIndex>,
        sessions: &[ImportedValue],
        removed: &[TokenHash],
    ) -> Result<(Vec<Result<Imported, Problem>>, u64), Problem> {
        self.audit
            .selects(Some(format!("application {}", open(application))), None);
        self.caller.need(ApiScope::AdminWrite)?;
        let store = StoredSessions {
            imported_for: Some(application),
            ..self.stored(None)
        };
        let revoked = store.revoked_after(read_after).await?;
        let imports = sessions.iter().map(|new| store.import(&revoked, new));
        let mut imported: Vec<_> = stream::iter(imports).buffered(AT_ONCE).collect().await;
        // A revocation may have come between the first look and the write.
        let revoked = store.revoked_after(read_after).await?;
        for (new, result) in sessions.iter().zip(&mut imported) {
            if matches!(result, Ok(Imported::Stored)) && store.is_covered(&revoked, &new.value) {
                let ended = store.remove_imported(hash_of_key(&new.key)).await;
                *result = ended.map(|_| Imported::Revoked);
            }
        }
        if !removed.is_empty() {
            // Another node may have imported one of these a moment ago (G10).
            self.catch_up().await?;
        }
        let mut ended = 0;
        for token in removed {
            ended += store.remove_imported(*token).await?;
        }
        Ok((imported, ended))
    }
}

impl StoredSessions<'_> {
    /// Waits until this node knows every acknowledged revocation.
    async fn revoked_after(self, after: Option<LogIndex>) -> Result<RevokedUsers, Problem> {
        let mut revoked = RevokedUsers::default();
        let Some(after) = after else {
            return Ok(revoked);
        };
        self.call.catch_up().await?;
        let state = self.call.state();
        let entries = state.revocations_after(after, LogIndex::MAX, REVOCATIONS_MAX);
        if after < state.revocations_floor() || entries.len() == REVOCATIONS_MAX {
            let what = "the cluster has forgotten some revocations after read_after; read the sessions again, with a new position";
            return Err(Problem::new(Kind::Conflict, what));
        }
        let users = state.user_group(self.application());
        for revocation in entries.iter().flat_map(|entry| &entry.revocations) {
            revoked
                .users
                .extend(revocation.revoked_user(users).map(str::to_owned));
            revoked.everybody |= matches!(revocation.scope, RevocationScope::All(_));
        }
        Ok(revoked)
    }

    /// Whether the sessions of the user in a value were revoked.
    fn is_covered(self, revoked: &RevokedUsers, value: &[u8]) -> bool {
        let user = || self.call.service.inspect(value).user;
        revoked.everybody
            || !revoked.users.is_empty() && user().is_some_and(|user| revoked.users.contains(&user))
    }

    /// Runs one write of an import. Its age counts from now: it replaces nothing that an application
    /// has written, however late it comes.
    async fn anew<T>(self, work: impl AsyncFnOnce(StoredSessions<'_>) -> T) -> T {
        let arrival = &Arrival::new(self.call.service.clock.boot());
        let call = ServiceCall {
            arrival,
            ..self.call
        };
        work(StoredSessions { call, ..self }).await
    }

    async fn import(
        self,
        revoked: &RevokedUsers,
        new: &ImportedValue,
    ) -> Result<Imported, Problem> {
        let token = token_of(&new.key)?;
        self.must_fit(&new.value)?;
        if self.is_covered(revoked, &new.value) {
            return Ok(Imported::Revoked);
        }
        let lifetime = new.ttl_ms.map_or(AskedLifetime::Any(()), AskedLifetime::Ms);
        match self.present(&token)? {
            Some(present) if !present.is_imported => return Ok(Imported::Changed),
            Some(present) if present.has_value(&new.value) => {
                if new
                    .ttl_ms
                    .is_some_and(|ttl_ms| self.ends_early(&present, ttl_ms))
                {
                    self.anew(async |store| store.renew(&present, lifetime).await)
                        .await?;
                }
                return Ok(Imported::Unchanged);
            }
            None if self
                .call
                .state()
                .has_had_session(&token, self.application()) =>
            {
                return Ok(Imported::Ended);
            }
            _ => {}
        }
        let put = self.store_command(
            token,
            &new.key,
            &new.value,
            lifetime,
            PutCondition::Import(()),
        );
        Ok(
            match self.anew(async |store| store.store(put).await).await? {
                0 if self.present(&token)?.is_some() => Imported::Changed,
                0 => Imported::Ended,
                _ => Imported::Stored,
            },
        )
    }

    /// Ends an imported session again, unless an application has changed it here. Returns how many
    /// have ended.
    async fn remove_imported(self, token: TokenHash) -> Result<u64, Problem> {
        let Some(present) = self.present(&token)?.filter(|present| present.is_imported) else {
            return Ok(0);
        };
        let end = self.end_command(&present.session, RemoveCondition::Imported(()));
        self.anew(async |store| store.write(Command::EndStoredSession(end)).await)
            .await
    }

    /// Whether a session ends here earlier than there. It may have been renewed here, so an import
    /// never shortens its life.
    fn ends_early(self, present: &Present, ttl_ms: u64) -> bool {
        let lifetime = self.lifetime(present, Some(ttl_ms));
        let expires_at = present.session.expires_at.plus_ms(TOLERANCE_MS);
        expires_at < self.call.now().plus_ms(lifetime.asked_ms)
    }
}
