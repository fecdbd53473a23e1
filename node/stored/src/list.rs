//! Lists, counts, and revokes all of an application's stored sessions.

use crate::handle::StoredSessions;
use crate::handle::decrypt_session_key;
use crate::key_conversion::decrypt_non_session_key;
use crate::key_conversion::missing_secret_error;
use curfew_consensus::propose::NotApplied;
use curfew_model::command::{
    Command, LISTED_SESSIONS_MAX, NonSessionChange, Selector, StoredWrite, Transaction,
};
use curfew_model::domain::{LogIndex, Session};
use curfew_service::actors::AuditKind;
use curfew_service::audit::redact_credential;
use curfew_service::caller::Access;
use curfew_service::error::{Kind, Problem};
use curfew_service::fairness::{LISTING_BYTES, wait_for_bytes};
use curfew_service::scope::ApiScope;
use curfew_service::write::partial_write_error;
use curfew_state::NonSessionValue;
use curfew_values::StoredHash;
use std::collections::BTreeMap;
use std::sync::Arc;

pub struct ListedKey {
    pub key: Vec<u8>,
    pub is_hash: bool,
}

impl StoredSessions<'_> {
    /// Returns a page of keys. The scan starts and ends at cursor 0, and any page may be empty.
    ///
    /// The cursor is the index of the entry that created a session or a record. A key that is
    /// replaced or converted therefore moves ahead of every cursor, so no scan misses it.
    pub async fn keys(self, cursor: u64, count: usize) -> Result<(Vec<ListedKey>, u64), Problem> {
        self.call.caller.require_scope(ApiScope::SessionsRead)?;
        wait_for_bytes(self.call.caller, LISTING_BYTES).await;
        self.catch_up().await?;
        let now = self.call.now();
        let (mut sessions, mut records, next) = {
            let state = self.call.state();
            let is_listed = |session: &Session| self.is_listed(session, Some(self.database));
            let (sessions, next_rev) = state.stored_sessions_page(is_listed, now, cursor, count);
            let mut records = Vec::new();
            let has_records = state.non_session_counts(self.application()).values > 0;
            let mut next_id = has_records.then_some(NonSessionValue::first_id_at(cursor));
            // One entry's records can't be split between pages.
            while let Some(id) = next_id.filter(|id| NonSessionValue::index_of(*id) <= cursor) {
                let page;
                (page, next_id) = state.scan_non_session_values(self.application(), now, id, count);
                records.extend(page);
            }
            let next = next_rev
                .into_iter()
                .chain(next_id.map(NonSessionValue::index_of));
            (sessions, records, next.min())
        };
        let is_on_page = |index| next.is_none_or(|next| index < next);
        sessions.retain(|(session, _)| is_on_page(session.rev));
        records.retain(|value| {
            value.database == self.database && is_on_page(NonSessionValue::index_of(value.id))
        });
        let service = self.call.service;
        let sessions =
            sessions.iter().map(|(session, data)| {
                let key = decrypt_session_key(service, session, data).ok_or_else(|| {
                Problem::new(Kind::ClusterSecretMissing, format!(
                    "the key of session {} is encrypted under a cluster secret that this node \
                     lacks, so the list would be incomplete; add that secret to the nodes and run \
                     `curfew secret rewrap`",
                    session.id
                ))
            });
                (key, &data.data.0)
            });
        let records = records.iter().map(|value| {
            let key = decrypt_non_session_key(service, value);
            (key.ok_or_else(missing_secret_error), &value.content.value.0)
        });
        let keys = sessions.chain(records).map(|(key, value)| {
            let is_hash = StoredHash::has_signature(value);
            key.map(|key| ListedKey { key, is_hash })
        });
        Ok((keys.collect::<Result<_, _>>()?, next.unwrap_or(0)))
    }

    pub(crate) fn has_non_session_values(self) -> bool {
        self.call
            .state()
            .non_session_counts(self.application())
            .values
            > 0
    }

    pub(crate) fn non_session_page(
        self,
        from: u64,
        count: usize,
    ) -> (Vec<Arc<NonSessionValue>>, Option<u64>) {
        let now = self.call.now();
        (self.call.state()).scan_non_session_values(self.application(), now, from, count)
    }

    /// Returns the number of keys in each database that has any, and how many of them never expire.
    pub async fn count_by_database(self) -> Result<BTreeMap<u16, (u64, u64)>, Problem> {
        self.call.caller.require_scope(ApiScope::SessionsRead)?;
        self.catch_up().await?;
        let is_accessible = |name: &str| self.call.caller.can_access(Access::StoredKeys, name, &[]);
        let now = self.call.now();
        let state = self.call.state();
        let mut values = state.count_non_session_values(self.application(), now);
        for (_, databases) in state
            .stored_counts()
            .iter()
            .filter(|(name, _)| is_accessible(name))
        {
            for number in databases.keys() {
                values.entry(*number).or_default();
            }
        }
        let counts = values.into_iter().map(|(number, counts)| {
            let filter = |name: &str, database| database == number && is_accessible(name);
            let keys = counts.values + state.count_stored_sessions(filter, now);
            (number, (keys, counts.permanent))
        });
        Ok(counts.filter(|(_, (keys, _))| *keys > 0).collect())
    }

    /// Deletes every key of the selected database, or of all databases.
    pub async fn clear(self, selected_database_only: bool) -> Result<(), Problem> {
        let call = self.call;
        call.caller.require_scope(ApiScope::SessionsRevoke)?;
        if let Some(draft) = self.draft {
            return Err(draft
                .borrow_mut()
                .reject("a transaction after WATCH cannot revoke all sessions".to_owned()));
        }
        call.audit.begin(AuditKind::Change, call.caller);
        call.audit.set_target(
            Some(format!(
                "application {}",
                redact_credential(self.application())
            )),
            None,
        );
        self.catch_up().await?;
        if call.arrival.is_late(call.service.clock.boot()) {
            return Err(NotApplied::TooOld.into());
        }
        let mut removed = 0;
        let label = selected_database_only.then_some(self.database);
        self.clear_up_to(call.service.cluster.last_applied(), label, &mut removed)
            .await
            .map_err(|problem| match removed {
                0 => problem,
                _ => partial_write_error("only some sessions were revoked", &problem),
            })
    }

    async fn clear_up_to(
        self,
        last: LogIndex,
        label: Option<u16>,
        removed: &mut u64,
    ) -> Result<(), Problem> {
        let mut cursor = 0;
        while cursor <= last {
            let is_listed = |session: &Session| self.is_listed(session, label);
            let now = self.call.now();
            let (page, next) = (self.call.state()).stored_sessions_page(
                is_listed,
                now,
                cursor,
                LISTED_SESSIONS_MAX,
            );
            let revs = |has_user: bool| -> Vec<LogIndex> {
                let sessions = page.iter().map(|(session, _)| session);
                let matches = sessions
                    .filter(|session| session.rev <= last && session.user_id.is_some() == has_user);
                matches.map(|session| session.rev).collect()
            };
            let anonymous_revs = revs(false);
            let user_revs = revs(true);
            if !user_revs.is_empty() {
                let applied = self
                    .call
                    .revoke(Selector::Listed(user_revs), Some("FLUSHDB"))
                    .await?;
                *removed += applied.count.unwrap_or(0);
            }
            if !anonymous_revs.is_empty() {
                *removed += self.write(Command::DropVisitors(anonymous_revs)).await?;
            }
            cursor = next.unwrap_or(LogIndex::MAX);
            tokio::task::yield_now().await;
        }
        self.clear_non_session_keys(last, label, removed).await
    }

    async fn clear_non_session_keys(
        self,
        last: LogIndex,
        label: Option<u16>,
        removed: &mut u64,
    ) -> Result<(), Problem> {
        let mut next = self.has_non_session_values().then_some(0);
        while let Some(from) = next {
            let mut page;
            (page, next) = self.non_session_page(from, LISTED_SESSIONS_MAX);
            next = next.filter(|id| NonSessionValue::index_of(*id) <= last);
            page.retain(|value| label.is_none_or(|label| label == value.database));
            let deletions = page
                .iter()
                .map(|value| self.build_non_session_deletion(value, NonSessionChange::Delete));
            let transaction = Transaction {
                writes: deletions.map(StoredWrite::NonSession).collect(),
                ..Transaction::default()
            };
            if !page.is_empty() {
                *removed += self
                    .with_fresh_deadline(async |store| {
                        store.write(Command::Transaction(transaction)).await
                    })
                    .await?;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn is_listed(self, session: &Session, database: Option<u16>) -> bool {
        let stored_in = session.stored_key.map(|key| key.metadata.database);
        (self.call.caller).can_access_session(Access::StoredKeys, session)
            && (database.is_none() || database == stored_in)
    }
}
