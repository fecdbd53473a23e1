//! Reads the value under a key.

use super::draft::StoredValue;
use super::handle::keys_have_changed;
use super::handle::{StoredSessions, token_of};
use crate::error::Problem;
use crate::scope::ApiScope;
use curfew_model::command::{ApplicationRead, Command};
use curfew_model::domain::TokenHash;

impl StoredSessions<'_> {
    /// Returns the value at `key`.
    ///
    /// # Errors
    /// If a quorum does not respond, or the key belongs to another application.
    pub async fn get(self, key: &[u8]) -> Result<Option<StoredValue>, Problem> {
        self.call.caller.need(ApiScope::SessionsRead)?;
        self.find(key).await
    }

    /// Returns a key's remaining TTL to a caller that is about to change it. Returns `None` if the
    /// key is missing, and `Some(None)` if only the policy limits its lifetime.
    ///
    /// # Errors
    /// Same as [`Self::get`].
    #[allow(clippy::option_option, reason = "the two have different meanings")]
    pub async fn ttl_to_change(self, key: &[u8]) -> Result<Option<Option<u64>>, Problem> {
        self.call.caller.need(ApiScope::SessionsWrite)?;
        Ok(self.find(key).await?.map(|found| found.ttl_ms))
    }

    pub(super) async fn find(self, key: &[u8]) -> Result<Option<StoredValue>, Problem> {
        let token = token_of(key)?;
        self.catch_up().await?;
        // Don't let a command with many keys starve other connections.
        tokio::task::coop::consume_budget().await;
        if let Some(plain) = self.plain_key(key).await? {
            return self.plain_value(plain);
        }
        self.reread_if_due(key, &token).await?;
        // Fast path: most keys have only ever had one session, so decode it once and skip recording
        // the read.
        let present = self
            .draft
            .map_or_else(|| self.present(&token), |_| Ok(None))?;
        let only = present.filter(|_| self.call.state().has_one_record(&token));
        if only.is_none() {
            self.note_read(token).await?;
        }
        // Get the index before reading the state, so that a login in between counts as unread.
        let next_index = self.call.service.cluster.applied() + 1;
        let drafted = self.drafted(token, |key| {
            (key.kept().map(|it| it.session.clone()), key.value())
        })?;
        let (session, value) = match drafted {
            Some(drafted) => drafted,
            None => only
                .map_or_else(|| self.present(&token), |it| Ok(Some(it)))?
                .map_or((None, None), |it| (Some(it.session), it.value)),
        };
        if let Some(read) = self.read {
            let found = session.as_ref().map_or(next_index, |session| session.rev);
            read.borrow_mut().note(token, found);
        }
        match session {
            Some(session) => self.note_use(&session).await,
            None if self.is_plain(key) => return Err(keys_have_changed()),
            None => {}
        }
        Ok(value)
    }

    /// Records the read if a login has ended at this key, so that late saves can be detected.
    async fn note_read(self, token: TokenHash) -> Result<(), Problem> {
        let command = {
            let (now, state) = (self.call.now(), self.call.state());
            if !state.must_note_read(&token, self.application(), now) {
                return Ok(());
            }
            match state.has_applications() {
                true => Command::NoteApplicationRead(ApplicationRead {
                    token,
                    client_id: self.application().to_owned(),
                }),
                false => Command::NoteSessionRead(token),
            }
        };
        self.write_for_a_read(command).await
    }
}
