//! Reads the value under a key.

use crate::handle::{StoredSessions, locked_key};
use crate::requests::recent_reads::{Found, Read};
use crate::transaction_draft::StoredValue;
use bytes::Bytes;
use curfew_model::command::{ApplicationRead, Command};
use curfew_model::domain::TokenHash;
use curfew_service::error::{Problem, problems};
use curfew_service::scope::ApiScope;

impl StoredSessions<'_> {
    /// Returns the value at `key`.
    pub async fn get(self, key: &[u8]) -> Result<Option<StoredValue>, Problem> {
        self.call.caller.require_scope(ApiScope::SessionsRead)?;
        self.find(key).await
    }

    /// Returns an empty session for a missing key if the framework would otherwise load the ended
    /// login from its own database.
    pub fn empty_value(self, key: &[u8]) -> Result<Option<Bytes>, Problem> {
        let token = self.token(key)?;
        let now = self.call.now();
        let value = self
            .call
            .state()
            .empty_value(&token, self.application(), now);
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    pub(crate) async fn find(self, key: &[u8]) -> Result<Option<StoredValue>, Problem> {
        self.retry_if_moved(async || self.find_once(key).await)
            .await
    }

    async fn find_once(self, key: &[u8]) -> Result<Option<StoredValue>, Problem> {
        let at = self.call.service.clock.boot();
        self.catch_up().await?;
        // Don't let a command with many keys starve other connections.
        tokio::task::coop::consume_budget().await;
        let token = self.token(key)?;
        self.reindex_if_needed(key, &token).await?;
        if let Some(non_session_key) = self.resolve_non_session_key(key).await? {
            return self.non_session_value(non_session_key);
        }
        // Fast path: most keys have only ever had one session, so decode it once and skip recording
        // the read.
        let current = self
            .draft
            .map_or_else(|| self.find_active(&token), |_| Ok(None))?;
        let sole_session = current.filter(|_| self.call.state().has_single_record(&token));
        if sole_session.is_none() {
            self.record_read(token).await?;
        }
        // Get the index before reading the state, so that a login in between counts as unread.
        let next_index = self.call.service.cluster.last_applied() + 1;
        let draft_result = self.with_draft_entry(token, |key| {
            (
                key.retained_session().map(|active| active.session.clone()),
                key.value(),
            )
        })?;
        let (session, value) = match draft_result {
            Some(draft_result) => draft_result,
            None => sole_session
                .map_or_else(|| self.find_active(&token), |active| Ok(Some(active)))?
                .map_or((None, None), |active| (Some(active.session), active.value)),
        };
        if let Some(reads) = self.recent_reads.filter(|_| locked_key(key).is_none()) {
            let index = session.as_ref().map_or(next_index, |session| session.rev);
            let found = match &session {
                None => Found::Nothing,
                Some(session) if session.user_id.is_none() => Found::Anonymous,
                Some(_) => Found::Login,
            };
            reads.borrow_mut().record(token, Read { index, at, found });
        }
        match session {
            Some(session) => self.touch(&session).await,
            None if self.resolve_non_session_key(key).await?.is_some() => {
                return Err(problems::key_moved());
            }
            None => {}
        }
        Ok(value)
    }

    /// Records that the key of an ended session was read. This distinguishes a new login from a
    /// save by a request that began before the logout.
    async fn record_read(self, token: TokenHash) -> Result<(), Problem> {
        let command = {
            let now = self.call.now();
            let state = self.call.state();
            if !state.must_record_read(&token, self.application(), now) {
                return Ok(());
            }
            if state.has_applications() {
                Command::NoteApplicationRead(ApplicationRead {
                    token,
                    client_id: self.application().to_owned(),
                })
            } else {
                Command::NoteSessionRead(token)
            }
        };
        self.write_before_read(command).await
    }
}
