//! Atomic commands and transactions.
//!
//! The node runs the commands against a draft. A single log entry then checks the versions of the
//! keys and applies the writes (`state/src/apply/stored/transaction.rs`). If a key has changed, the
//! node starts over. `requests/key_locks.rs` avoids most of these conflicts.
//!
//! Without `WATCH`, most writes don't depend on the values that the draft has read: `INCR` adds to
//! any number. Such a key is *rebasable*. If it has changed, the entry is applied anyway and returns
//! the newer value, and the node *replays* the commands on that value to get their replies.

use crate::handle::StoredSessions;
use crate::transaction_draft::{FailedWrite, SessionDraft, TransactionDraft};
use crate::write::map_key_conflict;
use curfew_consensus::propose::NotApplied;
use curfew_crypto::tokens::hash_session_key;
use curfew_model::command::{
    Command, MovedLogin, NonSessionChange, PutCondition, Rebased, RemoveCondition,
    RequestedLifetime, StoreSession, StoredVersion, StoredWrite, Transaction,
};
use curfew_model::domain::{ProviderLink, TokenHash, non_session_slot};
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::scope::ApiScope;
use curfew_service::write::partial_write_error;
use curfew_state::is_unsuitable_value;
use curfew_telemetry::names;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// The keys as they were at the time of `WATCH`.
#[derive(Clone, Default)]
pub struct WatchedKeys {
    versions: Vec<(TokenHash, Option<StoredVersion>)>,
    /// The hash and database of each missing key. Where it will be stored depends on other databases.
    missing: BTreeSet<(TokenHash, u16)>,
}

impl WatchedKeys {
    pub fn len(&self) -> usize {
        self.versions.len() + self.missing.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The most data that a transaction without `WATCH` puts in one log entry.
const VALUES_MAX_BYTES: usize = 2 << 20;
/// The most updates of declared hashes in such an entry. `apply` rewrites the hash for each one.
const HASH_UPDATES_MAX: usize = 1_000;

/// Describes a transaction without `WATCH`.
#[derive(Clone, Copy)]
pub struct Unwatched {
    /// Whether to try it without a read barrier. The log entry checks what it has read.
    pub is_write_only: bool,
    /// Whether its writes to one key can succeed without those to another.
    pub has_independent_keys: bool,
}

/// The result of an attempt to commit a draft.
enum Attempt {
    Committed,
    /// The draft has been rewound, and the commands must be replayed.
    Rebased,
    Conflict,
    /// A single log entry can't do what the commands would do separately. Nothing was written.
    DoesNotFit,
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
            if version.is_none() {
                watched
                    .missing
                    .insert((hash_session_key(key), self.database));
            } else if watched.versions.iter().all(|(other, _)| *other != token) {
                watched.versions.push((token, version));
            }
        }
        Ok(watched)
    }

    /// Adds the places where the missing keys would be stored now to the versions.
    fn locate_missing(self, watched: &WatchedKeys) -> WatchedKeys {
        let mut located = watched.clone();
        for (hash, database) in std::mem::take(&mut located.missing) {
            let token = (self.call.state()).token_in_database(hash, self.application(), database);
            let slot = non_session_slot(self.application(), &token);
            located.versions.extend([(token, None), (slot, None)]);
        }
        located
    }

    /// Runs `operation` atomically, retrying it on conflict.
    ///
    /// # Errors
    /// If `operation` fails, in which case nothing is written, or if the commit fails.
    pub async fn atomically<T, E: From<Problem>>(
        self,
        operation: impl AsyncFn(StoredSessions<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        if let Some(draft) = self.draft {
            let outer = std::mem::replace(&mut draft.borrow_mut().is_reading_exactly, true);
            let result = operation(self).await;
            draft.borrow_mut().is_reading_exactly = outer;
            return result;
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
        self.run(watched, None, operation).await
    }

    /// Like [`Self::atomically`], but returns `None` without writing if the operation doesn't fit in
    /// one log entry. Only its nested calls to [`Self::atomically`] may base a write on a value.
    pub async fn run_if_it_fits<T, E: From<Problem>>(
        self,
        unwatched: Unwatched,
        operation: impl AsyncFn(StoredSessions<'_>) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        if !self.call.state().rebases_transactions() {
            return Ok(None);
        }
        self.run(&WatchedKeys::default(), Some(unwatched), operation)
            .await
    }

    pub fn is_in_transaction(self) -> bool {
        self.draft.is_some()
    }

    async fn run<T, E: From<Problem>>(
        self,
        watched: &WatchedKeys,
        unwatched: Option<Unwatched>,
        operation: impl AsyncFn(StoredSessions<'_>) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let clock = &self.call.service.clock;
        let mut guard = None;
        let mut has_conflicted = false;
        let mut may_skip_barrier = unwatched.is_some_and(|unwatched| unwatched.is_write_only);
        loop {
            let mut started = clock.boot();
            let is_current = !std::mem::take(&mut may_skip_barrier);
            if is_current {
                self.catch_up().await?;
            }
            let watched = &self.locate_missing(watched);
            if !self.versions_match(&self.with_other_kinds(watched.versions.clone())) {
                return Ok(None);
            }
            let draft = RefCell::new(TransactionDraft {
                is_rebasable: unwatched.is_some_and(|unwatched| unwatched.has_independent_keys),
                ..TransactionDraft::default()
            });
            let result = match operation(StoredSessions {
                draft: Some(&draft),
                ..self
            })
            .await
            {
                Err(_) if !is_current => continue,
                _ if draft.borrow().has_moved_key && !self.call.arrival.is_late(clock.boot()) => {
                    continue;
                }
                result => result?,
            };
            let mut draft = draft.into_inner();
            if let Some(problem) = draft.rejection.take() {
                return unwatched.map(|_| None).ok_or_else(|| E::from(problem));
            }
            let may_conflict = |token: &TokenHash| {
                has_conflicted
                    || !draft.is_rebasable
                    || draft.exact_keys.contains(token)
                    || (draft.keys.iter()).any(|key| key.token == *token && key.is_removed)
            };
            let mut keys = draft.read_set().into_iter().map(|(token, _)| token);
            if guard.is_none()
                && let Some(key) = keys.find(may_conflict)
            {
                guard = Some(self.store.key_locks.lock(key, clock).await);
                started = clock.boot();
            }
            let attempt = self
                .commit(watched, &mut draft, unwatched.is_some(), is_current)
                .await?;
            if let Some(turn) =
                guard.take_if(|_| matches!(attempt, Attempt::Committed | Attempt::Rebased))
            {
                turn.finish(started, clock.boot());
            }
            match attempt {
                Attempt::Committed => return Ok(Some(result)),
                Attempt::Rebased => {
                    let draft = RefCell::new(draft);
                    let store = StoredSessions {
                        draft: Some(&draft),
                        recent_reads: None,
                        ..self
                    };
                    let replayed = operation(store).await.map_err(|_| {
                        Problem::new(Kind::OutcomeUnknown, "the transaction's replies were lost")
                    });
                    return Ok(Some(replayed?));
                }
                Attempt::DoesNotFit if is_current => return Ok(None),
                Attempt::DoesNotFit => {}
                Attempt::Conflict => has_conflicted = true,
            }
            if self.call.arrival.is_late(clock.boot()) {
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

    /// `may_split` allows [`Attempt::DoesNotFit`]. `is_current` says whether the draft followed a
    /// read barrier.
    async fn commit(
        self,
        watched: &WatchedKeys,
        draft: &mut TransactionDraft,
        may_split: bool,
        is_current: bool,
    ) -> Result<Attempt, Problem> {
        // A log entry can start only one session. Put watched keys first, so that a competing
        // transaction sees the conflict.
        draft.keys.sort_by_key(|key| {
            watched
                .versions
                .iter()
                .all(|(token, _)| *token != key.token)
        });
        let non_session_writes = draft.take_non_session_writes().into_iter();
        let mut writes: Vec<_> = non_session_writes.map(StoredWrite::NonSession).collect();
        let mut starts = Vec::new();
        for key in &mut draft.keys {
            let count = writes.len() + starts.len();
            self.add_writes(key, &mut writes, &mut starts).await?;
            // A skipped renewal relies on the current expiration time.
            if count == writes.len() + starts.len() && key.lifetime != RequestedLifetime::Keep {
                draft.exact_keys.insert(key.token);
            }
        }
        let mut read_set = self.with_other_kinds(watched.versions.clone());
        read_set.extend(self.with_other_kinds(draft.read_set()));
        let rebasable = draft.rebasable_keys();
        let now = self.call.now();
        let rebasable_keys = rebasable.as_deref().unwrap_or_default();
        let values = (self.call.state()).changed_values(&read_set, rebasable_keys, now);
        let Some(values) = values else {
            return Ok(Attempt::Conflict);
        };
        if writes.is_empty() && starts.is_empty() {
            return Ok(match is_current {
                false => Attempt::DoesNotFit,
                true if values.is_empty() => Attempt::Committed,
                true => {
                    draft.rewind(values, Vec::new());
                    Attempt::Rebased
                }
            });
        }
        let late_saves = self.find_late_saves(&writes, &starts);
        if may_split && !(fits_in_one_entry(&writes, &starts) && late_saves.is_empty()) {
            return Ok(Attempt::DoesNotFit);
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
        let removed = draft
            .keys
            .iter()
            .filter(|key| key.is_removed)
            .filter_map(|key| Some(&key.original.as_ref()?.session));
        let is_single_key = draft.keys.len() == 1
            && draft
                .non_session_keys
                .iter()
                .all(|key| key.slot == non_session_slot(self.application(), &draft.keys[0].token));
        let may_skip = draft.may_skip_renewal
            && !may_split
            && watched.is_empty()
            && writes.iter().all(|write| self.can_skip(write));
        let mut saved_keys: Vec<_> = (writes.iter())
            .map(|write| {
                (
                    write.saved_key(),
                    matches!(write, StoredWrite::NonSession(_)),
                )
            })
            .collect();
        let transaction = Transaction {
            read_set,
            writes,
            rebasable,
        };
        let result = match self
            .write_transaction(transaction, &mut starts, may_split)
            .await
        {
            Err(problem) if problem.kind() == Kind::VersionMismatch => {
                return Ok(Attempt::Conflict);
            }
            Err(problem) if may_skip && problem.kind() == Kind::DiskFull => {
                self.report_skipped_renewal();
                return Ok(Attempt::Committed);
            }
            // Each command must get its own error.
            Err(problem)
                if may_split
                    && problem.kind() != Kind::OutcomeUnknown
                    && (problem.is_storage_full() || problem.kind().status() != 503) =>
            {
                return Ok(Attempt::DoesNotFit);
            }
            result => result,
        };
        self.audit_revocations(removed.clone().chain(replaced));
        let rebased = result?;
        if rebased
            .as_ref()
            .is_none_or(|rebased| rebased.failures.is_empty())
        {
            metrics::counter!(names::SESSIONS_STARTED_TOTAL).increment(start_count);
        }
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
        let Some(Rebased { values, failures }) = rebased else {
            return Ok(Attempt::Committed);
        };
        let failures = failures.into_iter().filter_map(|(position, rejection)| {
            if is_unsuitable_value(&rejection) {
                // The replay won't queue this write.
                saved_keys.get_mut(position)?.0 = None;
            }
            let key @ (token, is_non_session) = *saved_keys.get(position)?;
            let earlier = saved_keys[..position].iter().filter(|other| **other == key);
            Some(FailedWrite {
                token: token?,
                earlier_writes: is_non_session.then(|| earlier.count()),
                problem: map_key_conflict(problems::from_rejection(rejection)),
            })
        });
        draft.rewind(values, failures.collect());
        Ok(Attempt::Rebased)
    }

    async fn add_writes(
        self,
        key: &mut SessionDraft,
        writes: &mut Vec<StoredWrite>,
        starts: &mut Vec<StoreSession>,
    ) -> Result<(), Problem> {
        let removed = (key.original.as_ref())
            .filter(|_| key.is_removed && !key.is_converted)
            .map(|original| &original.session);
        let end = removed.map(|session| self.remove_command(session, RemoveCondition::Always));
        let Some(pending) = &key.pending else {
            writes.extend(end.map(StoredWrite::End));
            let renew = key
                .retained_session()
                .filter(|_| !key.is_renewal_needless)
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
            .store_command(
                (&pending.key, store.token(&pending.key)?),
                &pending.value,
                key.lifetime,
                always,
            )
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
        // Deleting a login and saving it again in one step only replaces its value.
        let is_replaced = pending.renamed_from.is_none()
            && put.user_id.is_some()
            && !put.metadata.is_unreadable
            && removed.is_some_and(|session| self.call.state().keeps_session(session, &put));
        if is_replaced {
            key.is_removed = false;
            if put.lifetime == RequestedLifetime::Keep {
                put.lifetime = RequestedLifetime::Unspecified;
            }
        } else {
            writes.extend(end.map(StoredWrite::End));
        }
        if key
            .retained_session()
            .is_some_and(|current| self.call.state().keeps_session(&current.session, &put))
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

    /// If the entry hits a limit, this still applies the logouts among the `later` writes, unless
    /// the caller `may_split` the transaction to do that.
    async fn write_transaction(
        self,
        transaction: Transaction,
        later: impl Iterator<Item = StoredWrite>,
        may_split: bool,
    ) -> Result<Option<Rebased>, Problem> {
        let mut logouts = self.select_logouts(&transaction.writes);
        let total = transaction.writes.len() as u64;
        self.call.catch_up_if_stale().await?;
        match self
            .call
            .write(Command::Transaction(transaction), None)
            .await
        {
            Ok(applied) if applied.count.is_none_or(|count| count == total) => {
                Ok(applied.rebased.map(|rebased| *rebased))
            }
            Ok(_) => {
                let cause = Problem::invalid_field("a cluster limit has been reached");
                let problem = partial_write_error(PARTIAL_WRITE_MESSAGE, &cause);
                Err(self.finish_logouts(later, problem).await)
            }
            Err(problem) if problem.is_storage_full() && !may_split => {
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

fn fits_in_one_entry(writes: &[StoredWrite], starts: &[StoreSession]) -> bool {
    let mut bytes: usize = starts.iter().map(|put| put.data.0.len()).sum();
    let mut hash_updates = 0;
    for write in writes {
        match write {
            StoredWrite::Store(put) => bytes += put.data.0.len(),
            StoredWrite::NonSession(write) => match &write.change {
                NonSessionChange::Set(set) => bytes += set.value.0.len(),
                NonSessionChange::UpdateHash(_) => hash_updates += 1,
                _ => {}
            },
            StoredWrite::End(_) | StoredWrite::Renew(_) => {}
        }
    }
    starts.len() <= 1 && bytes <= VALUES_MAX_BYTES && hash_updates <= HASH_UPDATES_MAX
}

const PARTIAL_WRITE_MESSAGE: &str = "only some of the transaction's writes were applied";
