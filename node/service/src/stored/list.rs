//! Lists, counts and ends all stored sessions of an application.

use super::handle::StoredSessions;
use crate::actors::Audited;
use crate::audit::open;
use crate::caller::Access;
use crate::error::{Kind, Problem};
use crate::scope::ApiScope;
use crate::write::in_part;
use curfew_consensus::propose::NotDone;
use curfew_core::command::{Command, LISTED_MAX, Selector};
use curfew_core::domain::{LogIndex, Session};
use curfew_state::SessionData;
use std::sync::Arc;

impl StoredSessions<'_> {
    /// A page of the keys, oldest first. `cursor` is 0 for the first page; 0 comes back after the
    /// last. A page may be empty before the end.
    ///
    /// # Errors
    /// When no majority answers, or this node cannot decrypt a key.
    pub async fn keys(self, cursor: u64, count: usize) -> Result<(Vec<Vec<u8>>, u64), Problem> {
        self.call.caller.need(ApiScope::SessionsRead)?;
        if cursor == 0 {
            self.catch_up().await?;
        } else {
            // Other requests of this thread get their turn.
            tokio::task::yield_now().await;
            self.call.service.must_be_fresh()?;
        }
        let (found, next) = self.page(cursor, count, None);
        let keys = found.iter().map(|(session, data)| {
            let key = self.call.service.key_of(session, data);
            key.ok_or_else(|| {
                Problem::new(Kind::SecretLacking, format!(
                    "the key of session {} is encrypted under a cluster secret that this node lacks, so the list would be \
                     incomplete; give the nodes that secret too, and run `curfew secret rewrap`",
                    session.id
                ))
            })
        });
        Ok((keys.collect::<Result<_, _>>()?, next.unwrap_or(0)))
    }

    /// How many keys there are.
    ///
    /// # Errors
    /// When no majority answers.
    pub async fn count(self) -> Result<u64, Problem> {
        self.call.caller.need(ApiScope::SessionsRead)?;
        self.catch_up().await?;
        let is_own = |application: &str| {
            self.call
                .caller
                .reaches(Access::StoredKeys, application, &[])
        };
        let now = self.call.now();
        Ok(self.call.state().count_stored(is_own, now))
    }

    /// Deletes the sessions of visitors. Logins end only if the caller may end those of everybody.
    /// With `is_labelled`, only those that were last written in the selected database.
    ///
    /// # Errors
    /// When no leader answers.
    pub async fn clear(self, is_labelled: bool) -> Result<(), Problem> {
        let call = self.call;
        call.caller.need(ApiScope::SessionsRevoke)?;
        if let Some(draft) = self.draft {
            return Err(draft
                .borrow_mut()
                .refuse("a transaction after WATCH cannot end all sessions".to_owned()));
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
                _ => in_part("only some sessions have ended", &problem),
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
        Ok(())
    }

    /// The sessions on a page, as this node knows them.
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
