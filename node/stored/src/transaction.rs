//! Writes that depend on earlier reads: `GETDEL`, `SET` with `GET`, and the commands after `WATCH`.
//!
//! The node runs the operations against a draft. A single log entry then checks the versions of all
//! the keys involved and applies the writes. If a key has changed, the node starts over. To avoid most of these
//! conflicts, transactions on the same key and node commit one at a time.
//!
//! `state/src/apply/stored/transaction.rs` applies the entry.

use crate::handle::StoredSessions;
use crate::transaction_draft::{SessionDraft, TransactionDraft};
use crate::write::map_key_conflict;
use curfew_consensus::propose::NotApplied;
use curfew_model::command::{
    Command, MovedLogin, PutCondition, RemoveCondition, RequestedLifetime, StoreSession,
    StoredVersion, StoredWrite, Transaction,
};
use curfew_model::domain::{ProviderLink, TokenHash, non_session_slot};
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::scope::ApiScope;
use curfew_service::write::partial_write_error;
use curfew_telemetry::names;
use std::cell::RefCell;

/// Each key's version at the time of `WATCH`, or `None` if the key did not exist.
#[derive(Clone, Default)]
pub struct WatchedKeys(Vec<(TokenHash, Option<StoredVersion>)>);

impl WatchedKeys {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl StoredSessions<'_> {
    /// Adds `keys` to a connection's watched keys.
    pub async fn watch(
        self,
        keys: &[&[u8]],
        mut watched: WatchedKeys,
    ) -> Result<WatchedKeys, Problem> {
        self.call.caller.require_scope(ApiScope::SessionsRead)?;
        self.catch_up().await?;
        for key in keys {
            let (token, version) =
                if let Some(non_session_key) = self.resolve_non_session_key(key).await? {
                    let now = self.call.now();
                    let state = self.call.state();
                    (
                        non_session_key.slot,
                        state
                            .non_session_value(&non_session_key.slot, now)
                            .map(|stored| stored.version()),
                    )
                } else {
                    let token = self.token(key)?;
                    (
                        token,
                        self.find_active(&token)?.map(|active| active.version),
                    )
                };
            if watched
                .0
                .iter()
                .all(|(watched_token, _)| *watched_token != token)
            {
                watched.0.push((token, version));
            }
        }
        Ok(watched)
    }

    /// Runs `operation` atomically, retrying it on conflict.
    ///
    /// # Errors
    /// If `operation` fails, in which case nothing is written, or if the commit fails.
    pub async fn atomically<T, E: From<Problem>>(
        self,
        operation: impl AsyncFn(StoredSessions<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        if self.draft.is_some() {
            return operation(self).await;
        }
        let result = self
            .run_if_unchanged(&WatchedKeys::default(), operation)
            .await?;
        Ok(result.expect("no key is watched, so none has changed"))
    }

    /// Like [`Self::atomically`], but returns `None` without writing if a watched key has changed.
    pub async fn run_if_unchanged<T, E: From<Problem>>(
        self,
        watched: &WatchedKeys,
        operation: impl AsyncFn(StoredSessions<'_>) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let mut guard = None;
        loop {
            self.catch_up().await?;
            if !self.versions_match(&self.with_other_kinds(watched.0.clone())) {
                return Ok(None);
            }
            let draft = RefCell::default();
            let result = operation(StoredSessions {
                draft: Some(&draft),
                ..self
            })
            .await?;
            let draft = draft.into_inner();
            if let Some(key) = draft.first_key().filter(|_| guard.is_none()) {
                guard = Some(self.store.key_locks.lock(key).await);
            }
            if self.commit(watched, draft).await? {
                return Ok(Some(result));
            }
            if self.call.arrival.is_late(self.call.service.clock.boot()) {
                return Err(Problem::from(NotApplied::TooOld).into());
            }
        }
    }

    /// Deletes `key` if it holds `value`.
    pub async fn remove_if_equal(self, key: &[u8], value: &[u8]) -> Result<bool, Problem> {
        self.call.caller.require_scope(ApiScope::SessionsRevoke)?;
        let token = self.token(key)?;
        self.atomically(async |store| {
            if let Some(non_session_key) = store.resolve_non_session_key(key).await? {
                let is_equal = store
                    .non_session_value(non_session_key)?
                    .is_some_and(|stored| stored.value == value);
                return Ok(is_equal && store.remove(&[key]).await? > 0);
            }
            let removed = store.with_draft_entry(token, |entry| {
                entry.value().is_some_and(|stored| stored.value == value) && entry.remove()
            });
            Ok(removed? == Some(true))
        })
        .await
    }

    /// A missing session key must not have become a record either.
    fn with_other_kinds(
        self,
        mut read_set: Vec<(TokenHash, Option<StoredVersion>)>,
    ) -> Vec<(TokenHash, Option<StoredVersion>)> {
        let missing = read_set.iter().filter(|(_, version)| version.is_none());
        let slots = missing.map(|(token, _)| non_session_slot(self.application(), token));
        let mut slots: Vec<_> = slots.map(|slot| (slot, None)).collect();
        slots.retain(|(slot, _)| read_set.iter().all(|(token, _)| token != slot));
        read_set.append(&mut slots);
        read_set
    }

    fn versions_match(self, read_set: &[(TokenHash, Option<StoredVersion>)]) -> bool {
        let now = self.call.now();
        self.call.state().versions_match(read_set, now)
    }

    /// Returns `false` without writing if a key has changed.
    async fn commit(
        self,
        watched: &WatchedKeys,
        mut draft: TransactionDraft,
    ) -> Result<bool, Problem> {
        if let Some(problem) = draft.rejection {
            return Err(problem);
        }
        let session_reads = draft.keys.iter().map(|key| {
            (
                key.token,
                key.original.as_ref().map(|original| original.version),
            )
        });
        let non_session_reads = draft
            .non_session_keys
            .iter()
            .map(|key| (key.slot, key.original_version));
        let mut read_set = self.with_other_kinds(watched.0.clone());
        read_set.extend(self.with_other_kinds(session_reads.chain(non_session_reads).collect()));
        if !self.versions_match(&read_set) {
            return Ok(false);
        }
        // A log entry can start only one session. Put watched keys first, so that a competing
        // transaction sees the conflict.
        draft
            .keys
            .sort_by_key(|key| watched.0.iter().all(|(token, _)| *token != key.token));
        let non_session_writes = draft
            .non_session_writes
            .drain(..)
            .map(StoredWrite::NonSession);
        let mut writes = non_session_writes.collect::<Vec<_>>();
        let mut starts = Vec::new();
        for key in &draft.keys {
            self.add_writes(key, &mut writes, &mut starts).await?;
        }
        // If a rename spanned two entries, a revocation between them would miss the session.
        if starts
            .iter()
            .skip(1)
            .any(|put| put.condition == PutCondition::Moved)
        {
            return Err(Problem::invalid_field(
                "a transaction after WATCH that renames a key cannot start another session; no changes were made",
            ));
        }
        let late_saves = self.find_late_saves(&writes, &starts);
        let start_count = u64::from(!starts.is_empty());
        // A save that removes or changes the user also ends a login.
        let replaced = draft.keys.iter().filter_map(|key| {
            let session = &key.retained_session()?.session;
            starts
                .iter()
                .any(|put| put.token == key.token)
                .then_some(session)
        });
        let replaced: Vec<_> = replaced.collect();
        let mut starts = starts.into_iter().map(StoredWrite::Store);
        writes.extend(starts.next());
        if writes.is_empty() {
            return Ok(true);
        }
        let removed = draft
            .keys
            .iter()
            .filter(|key| key.is_removed)
            .filter_map(|key| key.original.as_ref());
        self.audit_revocations(
            removed
                .clone()
                .map(|original| &original.session)
                .chain(replaced),
        );
        let is_single_key = draft.keys.len() == 1
            && draft
                .non_session_keys
                .iter()
                .all(|key| key.slot == non_session_slot(self.application(), &draft.keys[0].token));
        let may_skip = draft.may_skip_renewal
            && watched.is_empty()
            && writes.iter().all(|write| self.can_skip(write));
        let is_committed = match self
            .write_transaction(Transaction { read_set, writes }, &mut starts)
            .await
        {
            Err(problem) if may_skip && problem.kind() == Kind::DiskFull => {
                self.report_skipped_renewal();
                return Ok(true);
            }
            result => result?,
        };
        if is_committed {
            metrics::counter!(names::SESSIONS_STARTED_TOTAL).increment(start_count);
            metrics::counter!(names::SESSIONS_REVOKED_TOTAL).increment(removed.count() as u64);
            self.write_remaining(starts).await?;
            for (token, _) in &late_saves {
                let tombstone = self
                    .call
                    .state()
                    .last_dropped_save(token, self.application());
                self.report_late_write(tombstone);
            }
            if late_saves.iter().any(|(_, may_be_login)| *may_be_login) {
                return Err(if is_single_key {
                    problems::late_save()
                } else {
                    partial_write_error(PARTIAL_WRITE_MESSAGE, &problems::late_save())
                });
            }
        } else {
            self.call.audit.discard();
        }
        Ok(is_committed)
    }

    async fn add_writes(
        self,
        key: &SessionDraft,
        writes: &mut Vec<StoredWrite>,
        starts: &mut Vec<StoreSession>,
    ) -> Result<(), Problem> {
        if let Some(original) = key
            .original
            .as_ref()
            .filter(|_| key.is_removed && !key.is_converted)
        {
            writes.push(StoredWrite::End(
                self.remove_command(&original.session, RemoveCondition::Always),
            ));
        }
        let Some(pending) = &key.pending else {
            let renew = key
                .retained_session()
                .and_then(|current| self.renew_command(current, key.lifetime));
            writes.extend(renew.map(StoredWrite::Renew));
            return Ok(());
        };
        let store = StoredSessions {
            database: pending.database,
            ..self
        };
        let always = PutCondition::Always;
        let mut put = store
            .store_command(&pending.key, &pending.value, key.lifetime, always)
            .await?;
        if let Some(renamed) = &pending.renamed_from {
            put.condition = PutCondition::Moved;
            put.metadata.continues = renamed.continues;
            put.metadata.is_age_uncertain = false;
            let is_followed = renamed.rev > 0 && self.call.state().drops_only_on_evidence();
            put.metadata.moved_from = is_followed.then(|| MovedLogin {
                rev: renamed.rev,
                ..MovedLogin::default()
            });
            if put.metadata.is_unreadable {
                put.user_id.clone_from(&renamed.user_id);
                put.metadata.is_provisional = renamed.is_provisional;
            }
            let link =
                ProviderLink::merge_optional(renamed.link, put.metadata.link.as_deref().copied());
            put.metadata.link = link.map(Box::new);
        }
        if key
            .retained_session()
            .is_some_and(|current| current.session.user_id == put.user_id)
        {
            writes.push(StoredWrite::Store(put));
        } else {
            // The key keeps its TTL when its user changes.
            let ttl_ms = key.value().and_then(|stored| stored.ttl_ms);
            put.lifetime = ttl_ms.map_or(put.lifetime, RequestedLifetime::Ms);
            starts.push(put);
        }
        Ok(())
    }

    /// Predicts which saves `apply` will drop, because its outcome does not report them. Also says
    /// whether each may be a real login.
    fn find_late_saves(
        self,
        writes: &[StoredWrite],
        starts: &[StoreSession],
    ) -> Vec<(TokenHash, bool)> {
        let now = self.call.now();
        let state = self.call.state();
        let updates = writes.iter().filter_map(|write| match write {
            StoredWrite::Store(put) => Some(put),
            StoredWrite::End(_) | StoredWrite::Renew(_) | StoredWrite::NonSession(_) => None,
        });
        let late_save = |put: &StoreSession| {
            let current = state.active_session_by_token(&put.token, now);
            Some((
                put.token,
                state.late_save(current.as_deref(), put, now)?.fails,
            ))
        };
        updates.chain(starts).filter_map(late_save).collect()
    }

    /// If the entry hits a limit, this still applies the logouts among the `later` writes.
    async fn write_transaction(
        self,
        transaction: Transaction,
        later: impl Iterator<Item = StoredWrite>,
    ) -> Result<bool, Problem> {
        let mut logouts = self.select_logouts(&transaction.writes);
        let total = transaction.writes.len() as u64;
        match self.write(Command::Transaction(transaction)).await {
            Ok(applied) if applied == total => Ok(true),
            Ok(_) => {
                let cause = Problem::invalid_field("a cluster limit has been reached");
                let problem = partial_write_error(PARTIAL_WRITE_MESSAGE, &cause);
                Err(self.finish_logouts(later, problem).await)
            }
            Err(problem) if problem.kind() == Kind::VersionMismatch => Ok(false),
            Err(problem) if problem.is_storage_full() => {
                // `apply` has tried the entry's own logouts, unless a full disk kept it out of the log.
                logouts.retain(|_| problem.kind() == Kind::DiskFull);
                Err(self
                    .finish_logouts(logouts.into_iter().chain(later), problem)
                    .await)
            }
            Err(problem) => Err(map_key_conflict(problem)),
        }
    }

    /// Sequentially applies the writes that did not fit in the first entry.
    async fn write_remaining(
        self,
        writes: impl IntoIterator<Item = StoredWrite>,
    ) -> Result<(), Problem> {
        let clock = &self.call.service.clock;
        let mut writes = writes.into_iter();
        while let Some(write) = writes.next() {
            let started = clock.boot();
            if let Err(problem) = self.write(write.into()).await {
                let problem = partial_write_error(PARTIAL_WRITE_MESSAGE, &problem);
                return Err(self.finish_logouts(writes, problem).await);
            }
            self.call.arrival.record_progress(started, clock.boot());
        }
        Ok(())
    }

    fn select_logouts(self, writes: &[StoredWrite]) -> Vec<StoredWrite> {
        let now = self.call.now();
        let state = self.call.state();
        let logouts = writes.iter().filter(|write| state.is_logout(write, now));
        logouts.cloned().collect()
    }

    /// Applies the logouts among the writes that follow a failed one, because no limit may prevent
    /// a logout (G11). Returns the error to report.
    async fn finish_logouts(
        self,
        writes: impl Iterator<Item = StoredWrite>,
        mut problem: Problem,
    ) -> Problem {
        for logout in self.select_logouts(&writes.collect::<Vec<_>>()) {
            match self.write(logout.into()).await {
                Err(error) if error.kind() != Kind::OutcomeUnknown => {}
                _ if problem.kind() == Kind::OutcomeUnknown => {}
                _ => problem = partial_write_error(PARTIAL_WRITE_MESSAGE, &problem),
            }
        }
        problem
    }
}

const PARTIAL_WRITE_MESSAGE: &str = "only some of the transaction's writes were applied";
