//! Imports sessions from another store, which remains in use during the import. An import never
//! overwrites what an application has written to Curfew, and never restores a session that has
//! ended in Curfew.

use super::draft::Present;
use super::handle::{StoredSessions, token_of};
use super::list::PLAIN_CURSOR;
use super::plain::PlainKey;
use crate::audit::open;
use crate::call::ServiceCall;
use crate::error::{Kind, Problem};
use crate::scope::ApiScope;
use curfew_crypto::tokens::hash_of_key;
use curfew_model::codec::APPLICATIONS_LEVEL;
use curfew_model::command::{
    AskedLifetime, Command, OpenImport, PlainChange, PutCondition, RemoveCondition,
};
use curfew_model::domain::{
    Blob, ImportOrigin, LogIndex, RevocationScope, Timestamp, TokenHash, plain_slot,
};
use curfew_values::{Reading, StoredHash};
use futures::{StreamExt as _, stream};
use std::collections::HashSet;

/// Maximum revocations to check a batch against.
const REVOCATIONS_MAX: usize = 100_000;
/// How much earlier a session may expire here than in the source, to allow for transfer time.
const TOLERANCE_MS: u64 = 1_000;
const AT_ONCE: usize = 256;

const PAGE_MAX: usize = 1_000;

/// Settings shared by all requests of an import run.
pub struct ImportRun {
    pub application: String,
    /// The values were read after this log index.
    pub read_after: Option<LogIndex>,
    /// The name of the source store.
    pub source: Option<String>,
    /// The Redis database to label the sessions with.
    pub database: u16,
    /// Whether to ignore logouts recorded since an earlier import.
    pub anew: bool,
}

/// A page of previously imported keys.
#[derive(Default)]
pub struct ImportedKeys {
    /// Keys that should still exist in the source, unless the user logged out there.
    pub tokens: Vec<TokenHash>,
    /// The number of keys imported from other sources.
    pub of_other_sources: u64,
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
pub enum Imported {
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
    everybody: bool,
    users: HashSet<String>,
}

impl<'a> ServiceCall<'a> {
    /// Imports `sessions` and revokes the previously imported sessions in `removed`. Returns each
    /// import's outcome and the number revoked.
    ///
    /// # Errors
    /// If a quorum does not respond, or relevant revocations have been pruned.
    pub async fn import(
        self,
        run: &'a ImportRun,
        sessions: &[ImportedValue],
        removed: &[TokenHash],
    ) -> Result<(Vec<Result<Imported, Problem>>, u64), Problem> {
        let (application, read_after) = (run.application.as_str(), run.read_after);
        self.audit
            .selects(Some(format!("application {}", open(application))), None);
        self.caller.need(ApiScope::AdminWrite)?;
        let store = StoredSessions {
            imported_for: Some(application),
            database: run.database,
            ..self.stored(None)
        };
        store.open_import(run).await?;
        let revoked = store.revoked_after(read_after).await?;
        let imports = sessions.iter().map(|new| store.import(&revoked, run, new));
        let mut imported: Vec<_> = stream::iter(imports).buffered(AT_ONCE).collect().await;
        // A revocation may have arrived between the first check and the write.
        let revoked = store.revoked_after(read_after).await?;
        for (new, result) in sessions.iter().zip(&mut imported) {
            if matches!(result, Ok(Imported::Stored)) && store.is_covered(&revoked, new) {
                let ended = store.remove_imported(hash_of_key(&new.key)).await;
                *result = ended.map(|_| Imported::Revoked);
            }
        }
        if !removed.is_empty() {
            // Another node may have just imported one of these keys (G10).
            self.catch_up().await?;
        }
        let mut ended = 0;
        for token in removed {
            ended += store.remove_imported(*token).await?;
        }
        Ok((imported, ended))
    }

    /// Returns a page of an application's imported keys, so that a later run can check them against
    /// the source.
    ///
    /// # Errors
    /// If the caller may not import, or a quorum does not respond.
    pub async fn imported_keys(
        self,
        application: &str,
        source: &str,
        from: LogIndex,
    ) -> Result<ImportedKeys, Problem> {
        self.caller.need(ApiScope::AdminWrite)?;
        self.catch_up().await?;
        let (source, now) = (source_hash(source), self.now());
        let store = StoredSessions {
            imported_for: Some(application),
            ..self.stored(None)
        };
        if let Some(from) = from.checked_sub(PLAIN_CURSOR) {
            let (page, next) = store.plain_page(from, PAGE_MAX);
            let imported = page
                .iter()
                .filter(|it| it.content.origin.is_some_and(|it| it.source == source));
            return Ok(ImportedKeys {
                tokens: imported.map(|it| it.token).collect(),
                of_other_sources: 0,
                next: next.map(|next| PLAIN_CURSOR + next),
            });
        }
        let (page, next) =
            self.state()
                .stored_page(|it| it.client_id == application, now, from, PAGE_MAX);
        let mut keys = ImportedKeys {
            next: next.or_else(|| store.has_plain_values().then_some(PLAIN_CURSOR)),
            ..ImportedKeys::default()
        };
        for (session, data) in page
            .iter()
            .filter(|(_, it)| it.is_imported || it.origin.is_some())
        {
            match data.origin.filter(|origin| origin.source == source) {
                // The session was renewed in Curfew but has expired in the source.
                Some(origin) if origin.expires_at.is_some_and(|at| at <= now) => {}
                Some(_) => keys.tokens.push(session.token),
                None => keys.of_other_sources += 1,
            }
        }
        Ok(keys)
    }
}

fn source_hash(source: &str) -> u64 {
    let TokenHash(hash) = hash_of_key(source.as_bytes());
    u64::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))
}

impl StoredSessions<'_> {
    /// Tells the cluster to start recording logouts, if every member supports it.
    async fn open_import(self, run: &ImportRun) -> Result<(), Problem> {
        let (anew, has_source) = (run.anew, run.source.is_some());
        let (application, now) = (self.application().to_owned(), self.call.now());
        let must_open = {
            let state = self.call.state();
            state.has_level(APPLICATIONS_LEVEL)
                && (anew || state.must_open_import(&application, has_source, now))
        };
        if must_open {
            self.call
                .write(Command::OpenImport(OpenImport { application, anew }), None)
                .await?;
        }
        Ok(())
    }

    /// Catches up, then returns the users revoked after a log index.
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
        for revocation in entries.iter().flat_map(|entry| &entry.revocations) {
            match &revocation.scope {
                RevocationScope::User(it) => drop(revoked.users.insert(it.user_id.clone())),
                RevocationScope::All(_) => revoked.everybody = true,
                _ => {}
            }
        }
        Ok(revoked)
    }

    fn is_covered(self, revoked: &RevokedUsers, new: &ImportedValue) -> bool {
        let user = || self.reader().inspect(&new.key, &new.value).ok()?.user;
        let is_revoked = revoked.everybody
            || !revoked.users.is_empty()
                && user().is_some_and(|user| revoked.users.contains(&user));
        is_revoked && !self.is_plain(&new.key)
    }

    async fn import(
        self,
        revoked: &RevokedUsers,
        run: &ImportRun,
        new: &ImportedValue,
    ) -> Result<Imported, Problem> {
        let token = token_of(&new.key)?;
        self.must_fit(&new.value)?;
        if StoredHash::has_signature(&new.value) {
            self.must_know_hashes()?;
        }
        if let Some(plain) = self.plain_key(&new.key).await? {
            return self
                .anew(async |store| store.import_plain(plain, run, new).await)
                .await;
        }
        if self.is_covered(revoked, new) {
            return Ok(Imported::Revoked);
        }
        let mut lifetime = new.ttl_ms.map_or(AskedLifetime::Any(()), AskedLifetime::Ms);
        let has_level = self.call.state().has_level(APPLICATIONS_LEVEL);
        let origin = run
            .source
            .as_deref()
            .filter(|_| has_level)
            .map(|source| ImportOrigin {
                source: source_hash(source),
                expires_at: new.ttl_ms.map(|ms| self.call.now().plus_ms(ms)),
            });
        let mut result = Imported::Stored;
        match self.present(&token)? {
            Some(present) if !present.is_imported && self.was_logged_out(&present, new) => {
                self.remove_imported(token).await?;
                return Ok(Imported::Ended);
            }
            Some(present) if !present.is_imported => return Ok(Imported::Changed),
            Some(present) if present.has_value(&new.value) => {
                result = Imported::Unchanged;
                if !new
                    .ttl_ms
                    .is_some_and(|ttl_ms| self.ends_early(&present, ttl_ms))
                {
                    if !is_outdated(present.origin, origin, self.call.now()) {
                        return Ok(result);
                    }
                    lifetime = AskedLifetime::Keep(());
                }
            }
            None if self.has_ended_here(token) => return Ok(Imported::Ended),
            _ => {}
        }
        let command = async || {
            let mut put = self
                .store_command(
                    token,
                    &new.key,
                    &new.value,
                    lifetime,
                    PutCondition::Import(()),
                )
                .await?;
            put.facts.origin = origin;
            // Without a source, the caller's `read_after` determines which revocations apply.
            if has_level && origin.is_none() {
                put.facts.read_after = run.read_after.unwrap_or(LogIndex::MAX);
            }
            Ok(put)
        };
        Ok(
            match self.anew(async |store| store.store(command).await).await? {
                1.. => result,
                0 => match self.present(&token)? {
                    Some(present) if !present.is_imported => Imported::Changed,
                    _ if self.has_ended_here(token) => Imported::Ended,
                    _ => Imported::Revoked,
                },
            },
        )
    }

    async fn import_plain(
        self,
        key: PlainKey<'_>,
        run: &ImportRun,
        new: &ImportedValue,
    ) -> Result<Imported, Problem> {
        let origin = ImportOrigin {
            source: run.source.as_deref().map_or(0, source_hash),
            expires_at: new.ttl_ms.map(|ms| self.call.now().plus_ms(ms)),
        };
        let old = self.plain_value(key)?;
        let change = PlainChange::Import((Blob(new.value.as_slice().into()), origin));
        Ok(match (self.change_plain(key, change).await?, old) {
            (0, None) => Imported::Ended,
            (0, Some(_)) => Imported::Changed,
            (_, Some(old)) if old.value == new.value => Imported::Unchanged,
            _ => Imported::Stored,
        })
    }

    /// Whether the source's value no longer identifies the user that the session was imported with.
    fn was_logged_out(self, present: &Present, new: &ImportedValue) -> bool {
        let user = &present.session.user_id;
        present.origin.is_some()
            && user.is_some()
            && (self.reader().inspect(&new.key, &new.value))
                .is_ok_and(|it| it.reading == Reading::Read && it.user != *user)
    }

    fn has_ended_here(self, token: TokenHash) -> bool {
        let (state, application) = (self.call.state(), self.application());
        state.has_ended_for_import(&token, application) || state.is_key_excluded(application, token)
    }

    /// Removes an imported key and returns the number removed. A session with no known source is
    /// retained if an application has modified it.
    async fn remove_imported(self, token: TokenHash) -> Result<u64, Problem> {
        let Some(present) = self
            .present(&token)?
            .filter(|it| it.is_imported || it.origin.is_some())
        else {
            let (slot, now) = (plain_slot(self.application(), &token), self.call.now());
            if self.call.state().plain_value(&slot, now).is_none() {
                return Ok(0);
            }
            let delete = self.plain_deletion(token, PlainChange::DeleteImported(()));
            return self
                .anew(async |store| store.write(Command::WritePlain(delete)).await)
                .await;
        };
        let end = self.end_command(&present.session, RemoveCondition::Imported(()));
        self.anew(async |store| store.write(Command::EndStoredSession(end)).await)
            .await
    }

    /// Whether a session would expire earlier here than in the source. An import never shortens a
    /// lifetime, because the session may have been renewed here.
    fn ends_early(self, present: &Present, ttl_ms: u64) -> bool {
        let lifetime = self.lifetime(present, Some(ttl_ms));
        let expires_at = present.session.expires_at.plus_ms(TOLERANCE_MS);
        expires_at < self.call.now().plus_ms(lifetime.asked_ms)
    }
}

/// Whether the source has changed, or has extended the session's lifetime by more than 10%.
fn is_outdated(known: Option<ImportOrigin>, new: Option<ImportOrigin>, now: Timestamp) -> bool {
    let (Some(known), Some(new)) = (known, new) else {
        return new.is_some();
    };
    let is_renewed = |old: Timestamp, new: Timestamp| {
        new.ms_since(old) > TOLERANCE_MS.max(new.ms_since(now) / 10)
    };
    known.source != new.source
        || known
            .expires_at
            .is_some_and(|old| new.expires_at.is_none_or(|new| is_renewed(old, new)))
}
