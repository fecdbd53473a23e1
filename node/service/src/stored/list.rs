//! Lists, counts, and revokes all of an application's stored sessions.

use super::handle::StoredSessions;
use super::move_keys::secret_lacking;
use crate::actors::Audited;
use crate::audit::open;
use crate::caller::Access;
use crate::error::{Kind, Problem};
use crate::scope::ApiScope;
use crate::write::in_part;
use curfew_consensus::propose::NotDone;
use curfew_model::command::{Command, LISTED_MAX, PlainChange, Selector, StoredWrite, Transaction};
use curfew_model::domain::{LogIndex, Session};
use curfew_state::{PlainValue, SessionData};
use curfew_values::StoredHash;
use std::sync::Arc;

/// Cursors at or above this value refer to non-session keys. JavaScript can still represent them
/// exactly.
pub(super) const PLAIN_CURSOR: u64 = 1 << 52;

pub struct ListedKey {
    pub key: Vec<u8>,
    pub is_hash: bool,
}

impl StoredSessions<'_> {
    /// Returns a page of keys: sessions, oldest first, then non-session keys. The scan starts and
    /// ends at cursor 0, and any page may be empty.
    ///
    /// # Errors
    /// If a quorum does not respond, or this node cannot decrypt a key.
    pub async fn keys(self, cursor: u64, count: usize) -> Result<(Vec<ListedKey>, u64), Problem> {
        self.call.caller.need(ApiScope::SessionsRead)?;
        if cursor == 0 {
            self.catch_up().await?;
        } else {
            // Let other requests on this thread run.
            tokio::task::yield_now().await;
            self.call.service.must_be_fresh()?;
        }
        if let Some(from) = cursor.checked_sub(PLAIN_CURSOR) {
            return self.plain_keys(from, count);
        }
        let (found, next) = self.page(cursor, count, None);
        let keys =
            found.iter().map(|(session, data)| {
                let key = self.call.service.key_of(session, data);
                let is_hash = StoredHash::has_signature(&data.data.0);
                key.map(|key| ListedKey { key, is_hash }).ok_or_else(|| {
                Problem::new(Kind::SecretLacking, format!(
                    "the key of session {} is encrypted under a cluster secret that this node \
                     lacks, so the list would be incomplete; add that secret to the nodes and run \
                     `curfew secret rewrap`",
                    session.id
                ))
            })
            });
        let next = next.or_else(|| self.has_plain_values().then_some(PLAIN_CURSOR));
        Ok((keys.collect::<Result<_, _>>()?, next.unwrap_or(0)))
    }

    fn plain_keys(self, from: u64, count: usize) -> Result<(Vec<ListedKey>, u64), Problem> {
        let (found, next) = self.plain_page(from, count);
        let keys = found.iter().map(|it| {
            let key = self
                .call
                .service
                .plain_key_of(it)
                .ok_or_else(secret_lacking)?;
            let is_hash = StoredHash::has_signature(&it.content.value.0);
            Ok(ListedKey { key, is_hash })
        });
        let keys = keys.collect::<Result<_, Problem>>()?;
        Ok((keys, next.map_or(0, |next| PLAIN_CURSOR + next)))
    }

    pub(super) fn has_plain_values(self) -> bool {
        self.call.state().plain_in(self.application()).values > 0
    }

    pub(super) fn plain_page(self, from: u64, count: usize) -> (Vec<Arc<PlainValue>>, Option<u64>) {
        let now = self.call.now();
        (self.call.state()).plain_page(self.application(), now, from, count)
    }

    /// Returns the number of keys.
    ///
    /// # Errors
    /// If a quorum does not respond.
    pub async fn count(self) -> Result<u64, Problem> {
        self.call.caller.need(ApiScope::SessionsRead)?;
        self.catch_up().await?;
        let is_own = |application: &str| {
            self.call
                .caller
                .reaches(Access::StoredKeys, application, &[])
        };
        let (now, state) = (self.call.now(), self.call.state());
        Ok(state.count_stored(is_own, now) + state.count_plain(self.application(), now))
    }

    /// Counts the keys that never expire, using this node's state.
    #[must_use]
    pub fn count_permanent(self) -> u64 {
        self.call.state().plain_in(self.application()).permanent
    }

    /// Deletes anonymous sessions. User sessions and non-session keys are deleted only if the
    /// caller may revoke every user's sessions. `selected_database_only` restricts this to keys
    /// last written in the selected database.
    ///
    /// # Errors
    /// If no leader responds.
    pub async fn clear(self, is_labelled: bool) -> Result<(), Problem> {
        let call = self.call;
        call.caller.need(ApiScope::SessionsRevoke)?;
        if let Some(draft) = self.draft {
            return Err(draft
                .borrow_mut()
                .refuse("a transaction after WATCH cannot revoke all sessions".to_owned()));
        }
        call.audit.begin(Audited::Change, call.caller);
        call.audit.selects(
            Some(format!("application {}", open(self.application()))),
            None,
        );
        self.catch_up().await?;
        if call.arrival.is_late(call.service.clock.boot()) {
            return Err(NotDone::TooOld.into());
        }
        let mut ended = 0;
        let label = is_labelled.then(|| self.label());
        self.clear_upto(call.service.cluster.applied(), label, &mut ended)
            .await
            .map_err(|problem| match ended {
                0 => problem,
                _ => in_part("only some sessions were revoked", &problem),
            })
    }

    async fn clear_upto(
        self,
        last: LogIndex,
        label: Option<u16>,
        ended: &mut u64,
    ) -> Result<(), Problem> {
        let mut cursor = 0;
        while cursor <= last {
            let (found, next) = self.page(cursor, LISTED_MAX, label);
            let revs = |has_user: bool| -> Vec<LogIndex> {
                let sessions = found.iter().map(|(session, _)| session);
                let wanted =
                    sessions.filter(|it| it.rev <= last && it.user_id.is_some() == has_user);
                wanted.map(|session| session.rev).collect()
            };
            let (visitors, logins) = (revs(false), revs(true));
            if !visitors.is_empty() {
                *ended += self.write(Command::DropVisitors(visitors)).await?;
            }
            if !logins.is_empty() && self.call.caller.scopes.has(ApiScope::AdminWrite) {
                let written = self
                    .call
                    .revoke(Selector::Listed(logins), Some("FLUSHDB"))
                    .await?;
                *ended += written.count.unwrap_or(0);
            }
            cursor = next.unwrap_or(LogIndex::MAX);
            tokio::task::yield_now().await;
        }
        if self.call.caller.scopes.has(ApiScope::AdminWrite) {
            self.clear_plain(last, label, ended).await?;
        }
        Ok(())
    }

    async fn clear_plain(
        self,
        last: LogIndex,
        label: Option<u16>,
        ended: &mut u64,
    ) -> Result<(), Problem> {
        let mut next = Some(0);
        while let Some(from) = next {
            let mut found;
            (found, next) = self.plain_page(from, LISTED_MAX);
            found.retain(|it| {
                it.version().data <= last && label.is_none_or(|label| label == it.database)
            });
            let deletions = found
                .iter()
                .map(|it| self.plain_deletion(it.token, PlainChange::Delete(())));
            let transaction = Transaction {
                read: Vec::new(),
                writes: deletions.map(StoredWrite::Plain).collect(),
            };
            if !found.is_empty() {
                *ended += self
                    .anew(async |store| store.write(Command::Transaction(transaction)).await)
                    .await?;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn page(
        self,
        from: LogIndex,
        count: usize,
        label: Option<u16>,
    ) -> (Vec<(Arc<Session>, SessionData)>, Option<LogIndex>) {
        let is_own = |session: &Session| {
            let has = |label| {
                session
                    .own_key
                    .is_some_and(|key| key.notes.database == label)
            };
            self.call.caller.may_act_on(Access::StoredKeys, session) && label.is_none_or(has)
        };
        let now = self.call.now();
        self.call.state().stored_page(is_own, now, from, count)
    }
}
