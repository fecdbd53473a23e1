//! Writes that depend on earlier reads: `GETDEL`, `SET` with `GET`, and the commands after `WATCH`.
//!
//! The node runs the operations against a draft. A single log entry then checks the versions of all
//! the keys involved and applies the writes. If a key has changed, the node starts over. To avoid most of these
//! conflicts, transactions on the same key and node commit one at a time.

use super::draft::{Draft, DraftKey};
use super::handle::{StoredSessions, token_of};
use super::write::as_other_application;
use crate::error::{Kind, Problem};
use crate::scope::ApiScope;
use crate::write::in_part;
use curfew_consensus::propose::NotDone;
use curfew_model::codec::APPLICATIONS_LEVEL;
use curfew_model::command::{
    AskedLifetime, Command, PlainChange, PutCondition, RemoveCondition, StoreSession,
    StoredVersion, StoredWrite, Transaction,
};
use curfew_model::domain::{Link, TokenHash};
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
    ///
    /// # Errors
    /// If a quorum does not respond, or a key belongs to another application.
    pub async fn watch(
        self,
        keys: &[&[u8]],
        mut watched: WatchedKeys,
    ) -> Result<WatchedKeys, Problem> {
        self.call.caller.need(ApiScope::SessionsRead)?;
        self.catch_up().await?;
        for key in keys {
            let (token, version) = if let Some(plain) = self.plain_key(key).await? {
                let (now, state) = (self.call.now(), self.call.state());
                (
                    plain.slot,
                    state.plain_value(&plain.slot, now).map(|it| it.version()),
                )
            } else {
                let token = token_of(key)?;
                (token, self.present(&token)?.map(|present| present.version))
            };
            if watched.0.iter().all(|(known, _)| *known != token) {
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
        work: impl AsyncFn(StoredSessions<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        if self.draft.is_some() {
            return work(self).await;
        }
        let done = self.if_unchanged(&WatchedKeys::default(), work).await?;
        Ok(done.expect("no key is watched, so none has changed"))
    }

    /// Like [`Self::atomically`], but returns `None` without writing if a watched key has changed.
    ///
    /// # Errors
    /// Same as [`Self::atomically`].
    pub async fn if_unchanged<T, E: From<Problem>>(
        self,
        watched: &WatchedKeys,
        work: impl AsyncFn(StoredSessions<'_>) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let mut guard = None;
        loop {
            self.catch_up().await?;
            if !self.has_versions(&watched.0) {
                return Ok(None);
            }
            let draft = RefCell::default();
            let result = work(StoredSessions {
                draft: Some(&draft),
                ..self
            })
            .await?;
            let draft = draft.into_inner();
            if let Some(key) = draft.first_key().filter(|_| guard.is_none()) {
                guard = Some(self.call.service.key_locks.lock(key).await);
            }
            if self.commit(watched, draft).await? {
                return Ok(Some(result));
            }
            if self.call.arrival.is_late(self.call.service.clock.boot()) {
                return Err(Problem::from(NotDone::TooOld).into());
            }
        }
    }

    /// Deletes `key` if it holds `value`.
    ///
    /// # Errors
    /// Same as [`Self::atomically`].
    pub async fn remove_if_equal(self, key: &[u8], value: &[u8]) -> Result<bool, Problem> {
        self.call.caller.need(ApiScope::SessionsRevoke)?;
        let token = token_of(key)?;
        self.atomically(async |store| {
            if let Some(plain) = store.plain_key(key).await? {
                let is_equal = store
                    .plain_value(plain)?
                    .is_some_and(|it| it.value == value);
                return Ok(is_equal && store.remove(&[key]).await? > 0);
            }
            let ended = store.drafted(token, |it| {
                it.value().is_some_and(|it| it.value == value) && it.end()
            });
            Ok(ended? == Some(true))
        })
        .await
    }

    fn has_versions(self, read: &[(TokenHash, Option<StoredVersion>)]) -> bool {
        let now = self.call.now();
        self.call.state().has_versions(read, now)
    }

    /// Returns `false` without writing if a key has changed.
    async fn commit(self, watched: &WatchedKeys, mut draft: Draft) -> Result<bool, Problem> {
        if let Some(problem) = draft.refused {
            return Err(problem);
        }
        let used = draft
            .keys
            .iter()
            .map(|key| (key.token, key.found.as_ref().map(|it| it.version)));
        let plain = draft.plain.iter().map(|key| (key.slot, key.found));
        let read: Vec<_> = watched.0.iter().copied().chain(used).chain(plain).collect();
        if !self.has_versions(&read) {
            return Ok(false);
        }
        // A log entry can start only one session. Put watched keys first, so that a competing
        // transaction sees the conflict.
        draft
            .keys
            .sort_by_key(|key| watched.0.iter().all(|(token, _)| *token != key.token));
        let plain = draft.plain_writes.drain(..).map(StoredWrite::Plain);
        let (mut writes, mut starts) = (plain.collect::<Vec<_>>(), Vec::new());
        for key in &draft.keys {
            self.add_writes(key, &mut writes, &mut starts).await?;
        }
        // If a rename spanned two entries, a revocation between them would miss the session.
        if starts
            .iter()
            .skip(1)
            .any(|put| put.condition == PutCondition::Moved(()))
        {
            return Err(Problem::field(
                "a transaction after WATCH that renames a key cannot start another session; no changes were made",
            ));
        }
        let late = self.late_saves(&writes, &starts);
        let started = u64::from(!starts.is_empty());
        let mut starts = starts.into_iter().map(StoredWrite::Store);
        writes.extend(starts.next());
        if writes.is_empty() {
            return Ok(true);
        }
        let ended = draft
            .keys
            .iter()
            .filter(|key| key.is_ended)
            .filter_map(|key| key.found.as_ref());
        self.audit_ends(ended.clone().map(|found| &found.session));
        let is_done = if self.call.state().has_level(APPLICATIONS_LEVEL) {
            let may_skip =
                draft.may_skip_renewal && watched.is_empty() && writes.iter().all(is_renewal);
            let is_done = match self.write_together(Transaction { read, writes }).await {
                Err(problem) if may_skip && problem.kind() == Kind::DiskFull => {
                    self.report_skipped_renewal();
                    return Ok(true);
                }
                result => result?,
            };
            if is_done {
                metrics::counter!(names::SESSIONS_STARTED_TOTAL).increment(started);
                metrics::counter!(names::SESSIONS_REVOKED_TOTAL).increment(ended.count() as u64);
            }
            is_done
        } else {
            // Members on an earlier release cannot decode transactions. Even so, if two clients
            // delete the same session, only one succeeds.
            let first = writes.remove(0);
            let ends = matches!(first, StoredWrite::End(_));
            let is_done = self
                .write(first.into())
                .await
                .map_err(as_other_application)?
                > 0
                || !ends;
            if is_done {
                self.write_rest(writes).await?;
            }
            is_done
        };
        if is_done {
            self.write_rest(starts).await?;
            for key in draft.keys.iter().filter(|key| late.contains(&key.token)) {
                let tombstone = self.call.state().last_drop(&key.token, self.application());
                let name = key.new.as_ref().map_or(&[][..], |new| &new.key);
                self.report_late_write(name, tombstone);
            }
        } else {
            self.call.audit.forget();
        }
        Ok(is_done)
    }

    async fn add_writes(
        self,
        key: &DraftKey,
        writes: &mut Vec<StoredWrite>,
        starts: &mut Vec<StoreSession>,
    ) -> Result<(), Problem> {
        if let Some(found) = key.found.as_ref().filter(|_| key.is_ended) {
            writes.push(StoredWrite::End(
                self.end_command(&found.session, RemoveCondition::Always(())),
            ));
        }
        let Some(new) = &key.new else {
            let renew = key
                .kept()
                .and_then(|kept| self.renew_command(kept, key.lifetime));
            writes.extend(renew.map(StoredWrite::Renew));
            return Ok(());
        };
        let store = StoredSessions {
            database: new.database,
            ..self
        };
        let always = PutCondition::Always(());
        let mut put = store
            .store_command(key.token, &new.key, &new.value, key.lifetime, always)
            .await?;
        if let Some(moved) = &new.moved {
            put.condition = PutCondition::Moved(());
            if put.facts.is_unreadable {
                put.user_id.clone_from(&moved.user_id);
            }
            let link = Link::after_write(moved.link, put.facts.link.as_deref().copied());
            put.facts.link = link.map(Box::new);
        }
        if key
            .kept()
            .is_some_and(|kept| kept.session.user_id == put.user_id)
        {
            writes.push(StoredWrite::Store(put));
        } else {
            // The key keeps its TTL when its user changes.
            let kept_ms = key.value().and_then(|it| it.ttl_ms);
            put.lifetime = kept_ms.map_or(put.lifetime, AskedLifetime::Ms);
            starts.push(put);
        }
        Ok(())
    }

    /// Predicts which saves `apply` will drop, because its outcome does not report them.
    fn late_saves(self, writes: &[StoredWrite], starts: &[StoreSession]) -> Vec<TokenHash> {
        let (now, state) = (self.call.now(), self.call.state());
        let updates = writes.iter().filter_map(|write| match write {
            StoredWrite::Store(put) => Some(put),
            StoredWrite::End(_) | StoredWrite::Renew(_) | StoredWrite::Plain(_) => None,
        });
        let is_late = |put: &&StoreSession| {
            let present = state.active_by_token(&put.token, now);
            state.blocking_tombstone(present.as_deref(), put).is_some()
        };
        updates
            .chain(starts)
            .filter(is_late)
            .map(|put| put.token)
            .collect()
    }

    async fn write_together(self, transaction: Transaction) -> Result<bool, Problem> {
        let all = transaction.writes.len() as u64;
        match self.write(Command::Transaction(transaction)).await {
            Ok(done) if done == all => Ok(true),
            Ok(_) => Err(in_part(
                IN_PART,
                &Problem::field("a cluster limit has been reached"),
            )),
            Err(problem) if problem.kind() == Kind::VersionMismatch => Ok(false),
            Err(problem) => Err(as_other_application(problem)),
        }
    }

    /// Sequentially applies the writes that did not fit in the first entry.
    async fn write_rest(
        self,
        writes: impl IntoIterator<Item = StoredWrite>,
    ) -> Result<(), Problem> {
        let clock = &self.call.service.clock;
        for write in writes {
            let started = clock.boot();
            self.write(write.into())
                .await
                .map_err(|problem| in_part(IN_PART, &problem))?;
            self.call.arrival.note_progress(started, clock.boot());
        }
        Ok(())
    }
}

fn is_renewal(write: &StoredWrite) -> bool {
    match write {
        StoredWrite::Renew(_) => true,
        StoredWrite::Plain(write) => matches!(write.change, PlainChange::Expire(_)),
        StoredWrite::Store(_) | StoredWrite::End(_) => false,
    }
}

const IN_PART: &str = "only some of the transaction's writes were applied";
