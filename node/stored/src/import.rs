//! Imports sessions from another store, which remains in use during the import. An import never
//! overwrites what an application has written to Curfew, and never restores a session that has
//! ended in Curfew.

use crate::handle::StoredSessions;
use crate::handle::decrypt_session_key;
use crate::key_conversion::decrypt_non_session_key;
use crate::non_session::NonSessionKey;
use crate::transaction_draft::ActiveSession;
use curfew_crypto::tokens::hash_session_key;
use curfew_model::command::{
    Command, NonSessionChange, OpenImport, PutCondition, RemoveCondition, RequestedLifetime,
};
use curfew_model::domain::{
    Blob, ImportOrigin, LogIndex, RevocationScope, Timestamp, TokenHash, non_session_slot,
};
use curfew_service::audit::redact_credential;
use curfew_service::error::{Kind, Problem};
use curfew_service::scope::ApiScope;
use curfew_values::ParseStatus;
use futures::{StreamExt as _, stream};
use std::collections::HashSet;

/// Cursors at or above this value refer to non-session keys.
const NON_SESSION_CURSOR_BASE: u64 = 1 << 52;
/// Maximum revocations to check a batch against.
const REVOCATIONS_MAX: usize = 100_000;
/// How much earlier a session may expire here than in the source, to allow for transfer time.
const TOLERANCE_MS: u64 = 1_000;
const CONCURRENT_WRITES_MAX: usize = 256;

const PAGE_KEYS_MAX: usize = 1_000;

/// Settings shared by all requests of an import run.
pub struct ImportRun {
    pub application: String,
    /// The values were read after this log index.
    pub read_after: Option<LogIndex>,
    /// The name of the source store.
    pub source: Option<String>,
    /// The Redis database to import into.
    pub database: u16,
    /// Whether to ignore logouts recorded since an earlier import.
    pub start_over: bool,
}

/// A page of previously imported keys.
#[derive(Default)]
pub struct ImportedKeys {
    /// Keys that should still exist in the source, unless the user logged out there.
    pub tokens: Vec<TokenHash>,
    /// The number of keys imported from other sources.
    pub other_source_count: u64,
    /// The cursor for the next page.
    pub next: Option<LogIndex>,
}

/// A session read from the source store.
pub struct ImportedValue {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    /// The remaining TTL, or `None` if the key never expires.
    pub ttl_ms: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ImportOutcome {
    Stored,
    /// The same value was already stored.
    Unchanged,
    /// The key's session has ended in Curfew.
    Ended,
    /// An application has written to the key in Curfew.
    Changed,
    /// The user's sessions were revoked after the import began.
    Revoked,
}

#[derive(Default)]
struct RevokedUsers {
    all_users: bool,
    users: HashSet<String>,
}

impl<'a> StoredSessions<'a> {
    /// Imports `sessions` and revokes the previously imported sessions in `removed`. Returns each
    /// import's outcome and the number revoked.
    pub async fn import_batch(
        self,
        run: &'a ImportRun,
        sessions: &[ImportedValue],
        removed: &[TokenHash],
    ) -> Result<(Vec<Result<ImportOutcome, Problem>>, u64), Problem> {
        let application = run.application.as_str();
        let read_after = run.read_after;
        self.call.audit.set_target(
            Some(format!("application {}", redact_credential(application))),
            None,
        );
        self.call.caller.require_scope(ApiScope::AdminWrite)?;
        let store = StoredSessions {
            import_application: Some(application),
            database: run.database,
            ..self
        };
        store.open_import(run).await?;
        let revoked = store.users_revoked_after(read_after).await?;
        let imports = sessions
            .iter()
            .map(|incoming| store.import(&revoked, run, incoming));
        let mut outcomes: Vec<_> = stream::iter(imports)
            .buffered(CONCURRENT_WRITES_MAX)
            .collect()
            .await;
        // A revocation may have arrived between the first check and the write.
        let revoked = store.users_revoked_after(read_after).await?;
        for (incoming, result) in sessions.iter().zip(&mut outcomes) {
            if matches!(result, Ok(ImportOutcome::Stored))
                && store.is_user_revoked(&revoked, incoming)
            {
                let removal = store.remove_imported(hash_session_key(&incoming.key)).await;
                *result = removal.map(|_| ImportOutcome::Revoked);
            }
        }
        if !removed.is_empty() {
            // Another node may have just imported one of these keys (G10).
            self.call.catch_up().await?;
        }
        let mut removed_count = 0;
        for token in removed {
            removed_count += store.remove_imported(*token).await?;
        }
        Ok((outcomes, removed_count))
    }

    /// Returns a page of an application's imported keys, so that a later run can check them against
    /// the source.
    pub async fn imported_keys(
        self,
        application: &str,
        source: &str,
        from: LogIndex,
    ) -> Result<ImportedKeys, Problem> {
        self.call.caller.require_scope(ApiScope::AdminWrite)?;
        self.call.catch_up().await?;
        let source = source_hash(source);
        let now = self.call.now();
        let store = StoredSessions {
            import_application: Some(application),
            ..self
        };
        if let Some(from) = from.checked_sub(NON_SESSION_CURSOR_BASE) {
            let (page, next) = store.non_session_page(from, PAGE_KEYS_MAX);
            let imported = page.iter().filter(|value| {
                value
                    .content
                    .origin
                    .is_some_and(|origin| origin.source == source)
            });
            return Ok(ImportedKeys {
                tokens: imported
                    .map(|value| {
                        key_hash(
                            decrypt_non_session_key(self.call.service, value),
                            value.token,
                        )
                    })
                    .collect(),
                other_source_count: 0,
                next: next.map(|next| NON_SESSION_CURSOR_BASE + next),
            });
        }
        let (page, next) = self.call.state().stored_sessions_page(
            |session| session.client_id == application,
            now,
            from,
            PAGE_KEYS_MAX,
        );
        let mut keys = ImportedKeys {
            next: next.or_else(|| {
                store
                    .has_non_session_values()
                    .then_some(NON_SESSION_CURSOR_BASE)
            }),
            ..ImportedKeys::default()
        };
        for (session, data) in page
            .iter()
            .filter(|(_, data)| data.is_imported || data.origin.is_some())
        {
            match data.origin.filter(|origin| origin.source == source) {
                // The session was renewed in Curfew but has expired in the source.
                Some(origin) if origin.expires_at.is_some_and(|at| at <= now) => {}
                Some(_) => {
                    let key = decrypt_session_key(self.call.service, session, data);
                    keys.tokens.push(key_hash(key, session.token));
                }
                None => keys.other_source_count += 1,
            }
        }
        Ok(keys)
    }
}

/// Returns the hash by which the importer knows a key. If two databases use the key, `token` differs.
fn key_hash(key: Option<Vec<u8>>, token: TokenHash) -> TokenHash {
    key.map_or(token, |key| hash_session_key(&key))
}

fn source_hash(source: &str) -> u64 {
    let TokenHash(hash) = hash_session_key(source.as_bytes());
    u64::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))
}

impl StoredSessions<'_> {
    /// Opens an import, during which the cluster records logouts so that imported sessions cannot
    /// undo them.
    async fn open_import(self, run: &ImportRun) -> Result<(), Problem> {
        let restart = run.start_over;
        let has_source = run.source.is_some();
        let application = self.application().to_owned();
        let now = self.call.now();
        if restart
            || self
                .call
                .state()
                .must_open_import(&application, has_source, now)
        {
            self.call
                .write(
                    Command::OpenImport(OpenImport {
                        application,
                        restart,
                    }),
                    None,
                )
                .await?;
        }
        Ok(())
    }

    /// Catches up, then returns the users revoked after a log index.
    async fn users_revoked_after(self, after: Option<LogIndex>) -> Result<RevokedUsers, Problem> {
        let mut revoked = RevokedUsers::default();
        let Some(after) = after else {
            return Ok(revoked);
        };
        self.call.catch_up().await?;
        let state = self.call.state();
        let entries = state.revocations_after(after, LogIndex::MAX, REVOCATIONS_MAX);
        if after < state.revocations_floor() || entries.len() == REVOCATIONS_MAX {
            let detail = "the cluster has forgotten some revocations after read_after; read the sessions again, with a new position";
            return Err(Problem::new(Kind::Conflict, detail));
        }
        for revocation in entries.iter().flat_map(|entry| &entry.revocations) {
            match &revocation.scope {
                RevocationScope::User(scope) => drop(revoked.users.insert(scope.user_id.clone())),
                RevocationScope::All(_) => revoked.all_users = true,
                RevocationScope::Application(scope) => {
                    revoked.all_users |= scope.name == self.application()
                }
                _ => {}
            }
        }
        Ok(revoked)
    }

    fn is_user_revoked(self, revoked: &RevokedUsers, incoming: &ImportedValue) -> bool {
        let user = || {
            self.reader()
                .inspect(&incoming.key, &incoming.value, None)
                .ok()?
                .inspection
                .user
        };
        let is_revoked = revoked.all_users
            || !revoked.users.is_empty()
                && user().is_some_and(|user| revoked.users.contains(&user));
        is_revoked && !self.is_non_session_key(&incoming.key)
    }

    async fn import(
        self,
        revoked: &RevokedUsers,
        run: &ImportRun,
        incoming: &ImportedValue,
    ) -> Result<ImportOutcome, Problem> {
        let token = self.token(&incoming.key)?;
        self.check_value_size(&incoming.value)?;
        let mut lifetime = incoming
            .ttl_ms
            .map_or(RequestedLifetime::Unspecified, RequestedLifetime::Ms);
        let target = self.non_session_target(&incoming.key, &incoming.value, lifetime);
        if let Some(non_session_key) = target.await?
            && (self
                .find_active(&token)
                .is_ok_and(|session| session.is_none())
                || self.is_non_session_key(&incoming.key))
        {
            return self
                .with_fresh_deadline(async |store| {
                    store
                        .import_non_session(non_session_key, run, incoming)
                        .await
                })
                .await;
        }
        if self.is_user_revoked(revoked, incoming) {
            return Ok(ImportOutcome::Revoked);
        }
        let origin = run.source.as_deref().map(|source| ImportOrigin {
            source: source_hash(source),
            expires_at: incoming.ttl_ms.map(|ms| self.call.now().plus_ms(ms)),
        });
        let mut result = ImportOutcome::Stored;
        match self.find_active(&token)? {
            Some(current) if !current.is_imported && self.was_logged_out(&current, incoming) => {
                self.remove_imported(hash_session_key(&incoming.key))
                    .await?;
                return Ok(ImportOutcome::Ended);
            }
            Some(current) if !current.is_imported => return Ok(ImportOutcome::Changed),
            Some(current) if current.has_value(&incoming.value) => {
                result = ImportOutcome::Unchanged;
                if !incoming
                    .ttl_ms
                    .is_some_and(|ttl_ms| self.expires_before_source(&current, ttl_ms))
                {
                    if !is_origin_outdated(current.origin, origin, self.call.now()) {
                        return Ok(result);
                    }
                    lifetime = RequestedLifetime::Keep;
                }
            }
            None if self.has_ended_in_cluster(token) => return Ok(ImportOutcome::Ended),
            _ => {}
        }
        let build_command = async || {
            let mut put = self
                .store_command(
                    (&incoming.key, self.token(&incoming.key)?),
                    &incoming.value,
                    lifetime,
                    PutCondition::Import,
                )
                .await?;
            put.metadata.origin = origin;
            // Without a source, the caller's `read_after` determines which revocations apply.
            if origin.is_none() {
                put.metadata.read_after = run.read_after.unwrap_or(LogIndex::MAX);
            }
            Ok(put)
        };
        Ok(
            if self
                .with_fresh_deadline(async |store| store.store(build_command).await)
                .await?
            {
                result
            } else {
                match self.find_active(&token)? {
                    Some(current) if !current.is_imported => ImportOutcome::Changed,
                    _ if self.has_ended_in_cluster(token) => ImportOutcome::Ended,
                    _ => ImportOutcome::Revoked,
                }
            },
        )
    }

    async fn import_non_session(
        self,
        key: NonSessionKey<'_>,
        run: &ImportRun,
        incoming: &ImportedValue,
    ) -> Result<ImportOutcome, Problem> {
        let origin = ImportOrigin {
            source: run.source.as_deref().map_or(0, source_hash),
            expires_at: incoming.ttl_ms.map(|ms| self.call.now().plus_ms(ms)),
        };
        let old = self.non_session_value(key)?;
        let change = NonSessionChange::Import((Blob(incoming.value.as_slice().into()), origin));
        Ok(match (self.update_non_session(key, change).await?, old) {
            (0, None) => ImportOutcome::Ended,
            (0, Some(_)) => ImportOutcome::Changed,
            (_, Some(old)) if old.value == incoming.value => ImportOutcome::Unchanged,
            _ => ImportOutcome::Stored,
        })
    }

    /// Whether the source's value no longer identifies the user that the session was imported with.
    fn was_logged_out(self, current: &ActiveSession, incoming: &ImportedValue) -> bool {
        let user = &current.session.user_id;
        current.origin.is_some()
            && user.is_some()
            && (self.reader().inspect(&incoming.key, &incoming.value, None)).is_ok_and(|parsed| {
                let inspection = parsed.inspection;
                inspection.status == ParseStatus::Parsed && inspection.user != *user
            })
    }

    fn has_ended_in_cluster(self, token: TokenHash) -> bool {
        let state = self.call.state();
        let application = self.application();
        state.tombstone_blocks_import(&token, application)
            || state.is_key_excluded(application, token)
    }

    /// Removes an imported key and returns the number removed. A session with no known source is
    /// retained if an application has modified it.
    async fn remove_imported(self, key: TokenHash) -> Result<u64, Problem> {
        let token = (self.call.state()).token_in_database(key, self.application(), self.database);
        let Some(current) = self
            .find_active(&token)?
            .filter(|current| current.is_imported || current.origin.is_some())
        else {
            let slot = non_session_slot(self.application(), &token);
            let now = self.call.now();
            let Some(value) = self.call.state().non_session_value(&slot, now).cloned() else {
                return Ok(0);
            };
            let delete = self.build_non_session_deletion(&value, NonSessionChange::DeleteImported);
            return self
                .with_fresh_deadline(async |store| store.write(Command::WritePlain(delete)).await)
                .await;
        };
        let end = self.remove_command(&current.session, RemoveCondition::Imported);
        self.with_fresh_deadline(async |store| store.write(Command::EndStoredSession(end)).await)
            .await
    }

    /// Whether a session would expire earlier here than in the source. An import never shortens a
    /// lifetime, because the session may have been renewed here.
    fn expires_before_source(self, current: &ActiveSession, ttl_ms: u64) -> bool {
        let lifetime = self.lifetime(current, Some(ttl_ms));
        let expires_at = current.session.expires_at.plus_ms(TOLERANCE_MS);
        expires_at < self.call.now().plus_ms(lifetime.requested_ms)
    }
}

/// Whether the source has changed, or has extended the session's lifetime by more than 10%.
fn is_origin_outdated(
    stored: Option<ImportOrigin>,
    new: Option<ImportOrigin>,
    now: Timestamp,
) -> bool {
    let (Some(stored), Some(new)) = (stored, new) else {
        return new.is_some();
    };
    let is_renewed = |old: Timestamp, new: Timestamp| {
        new.ms_since(old) > TOLERANCE_MS.max(new.ms_since(now) / 10)
    };
    stored.source != new.source
        || stored
            .expires_at
            .is_some_and(|old| new.expires_at.is_none_or(|new| is_renewed(old, new)))
}
