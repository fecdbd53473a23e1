//! Rotates refresh tokens, and revokes a session whose token was reused.

use crate::State;
use crate::apply::Entry;
use crate::apply::deduplication::CommandResult;
use crate::rows::StoredOutcome;
use curfew_model::command::{Refresh, Rejection};
use curfew_model::domain::{
    AuditRecord, RefreshAction, RevocationDetails, Rotation, Session, TokenHash,
};
use std::sync::Arc;

const REASON_TOKEN_REUSED: &str = "refresh token reused";

impl State {
    /// Rotates a refresh token, or revokes its session if the token was reused. The token is
    /// checked again here because the proposer's state may have been stale. If reauthentication has
    /// replaced the session's secret, older tokens get `SessionNotFound`.
    pub(crate) fn refresh(
        &mut self,
        entry: Entry,
        refresh: Refresh,
    ) -> Result<CommandResult, Rejection> {
        let Refresh { token, caller } = refresh;
        let found = self
            .session_by_token(&token.secret)
            .and_then(|session| Some((session.id, session.rotation?)));
        let (id, rotation) = found.ok_or(Rejection::SessionNotFound)?;
        let session = self.require_active_session(entry, &id)?;
        match rotation.action(&token, entry.at) {
            RefreshAction::IssueSuccessor | RefreshAction::KeepToken => {}
            RefreshAction::Rotate => self.set_anchor(&session, Some(token.nonce)),
            RefreshAction::Revoke => return self.revoke_for_token_reuse(entry, session, caller),
        }
        Ok(CommandResult::applied(StoredOutcome::Session(session.rev)))
    }

    /// Resets refresh token reuse detection for all sessions. A backup lacks the latest rotations,
    /// so valid tokens would otherwise appear to be reused after a restore.
    pub(crate) fn clear_refresh_anchors(&mut self) {
        let sessions = self.tables.sessions.range(..);
        let anchored: Vec<_> = sessions
            .filter(|session| {
                session
                    .rotation
                    .is_some_and(|rotation| rotation.anchor.is_some())
            })
            .filter(|session| session.ended.is_none())
            .collect();
        for session in anchored {
            self.set_anchor(&session, None);
        }
    }

    fn set_anchor(&mut self, session: &Session, anchor: Option<TokenHash>) {
        let rotation = Some(Rotation { anchor });
        self.update_session(
            session,
            Session {
                rotation,
                ..session.clone()
            },
        );
    }

    /// Revokes a session whose refresh token was reused. The audit record is written atomically
    /// with the revocation, so a crash of the proposer cannot lose it.
    fn revoke_for_token_reuse(
        &mut self,
        entry: Entry,
        session: Arc<Session>,
        by: String,
    ) -> Result<CommandResult, Rejection> {
        let reason = Some(REASON_TOKEN_REUSED.to_owned());
        let user = (session.user_id.as_deref())
            .filter(|_| self.audits_user_of_reused_token())
            .map_or_else(String::new, |user| format!(" user_id {user}"));
        let record = AuditRecord {
            at: entry.at,
            key_name: by.clone(),
            key_id: None,
            client: "-".to_owned(),
            method: "POST".to_owned(),
            path: "/v1/sessions/refresh".to_owned(),
            target: Some(format!("session_id {}{user}", session.id)),
            reason: reason.clone(),
            request_id: "-".to_owned(),
            status: 401,
            code: Some("refresh_token_reused".to_owned()),
            count: 1,
        };
        let reason = Some(REASON_TOKEN_REUSED.into());
        let result = self.revoke_one(entry, Some(session), RevocationDetails { by, reason })?;
        self.append_audit(vec![record]);
        Ok(result)
    }
}
