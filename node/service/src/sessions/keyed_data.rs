//! Changes individual keys of a session's data, which must be a JSON object of strings. The session's
//! actor queues the changes, so that writers of different keys never conflict.

use super::browser::BrowserId;
use super::start::{NewSession, StartContext};
use crate::actors::ActorError;
use crate::call::ServiceCall;
use crate::caller::Access;
use crate::consistency::ReadConsistency;
use crate::credential::{
    SessionCredential, StepUp, VerifiedCredential, unknown_credential, validate,
};
use crate::error::{Kind, Problem, problems};
use crate::scope::ApiScope;
use crate::sessions::authenticate::credential_error;
use crate::write::AppliedWrite;
use curfew_model::command::{Command, KeyChanges, KeyedData, Outcome, PutData, Rejection};
use curfew_model::domain::{Blob, Session};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A write starts over if another request has just created or ended the anonymous session.
const ANONYMOUS_ATTEMPTS_MAX: usize = 4;

/// Changes to keys, and their condition.
pub struct KeyUpdate {
    /// The value that each key must have. `None` means that the key must be absent.
    pub expect: BTreeMap<String, Option<String>>,
    pub changes: KeyChanges,
}

impl KeyUpdate {
    fn apply_to(&self, old: &[u8], max_bytes: u64) -> Result<Blob, Problem> {
        let old = KeyedData::decode(old).map_err(problems::key_change_failed)?;
        if (self.expect.iter()).any(|(key, value)| old.entries.get(key) != value.as_ref()) {
            let detail = "a key doesn't have the expected value; read the data again, then retry";
            return Err(Problem::new(Kind::VersionMismatch, detail));
        }
        old.change(&self.changes, max_bytes)
            .map_err(problems::key_change_failed)
    }
}

fn contention() -> Problem {
    let detail = "other requests changed the data at the same time; no changes were made. Retry";
    Problem::new(Kind::Overloaded, detail)
}

impl ServiceCall<'_> {
    /// Changes the data of the credential's session, or else of the browser's anonymous session.
    pub async fn change_keys(
        self,
        credential: Option<&SessionCredential>,
        browser: Option<BrowserId>,
        update: &Arc<KeyUpdate>,
    ) -> Result<AppliedWrite, Problem> {
        self.caller.require_scope(ApiScope::SessionsWrite)?;
        if !update.expect.is_empty() {
            self.caller.require_scope(ApiScope::SessionsRead)?;
        }
        self.ensure_within_deadline()?;
        let Some(credential) = credential else {
            let missing =
                || Problem::invalid_field("send session_token, session_jwt, or browser_id");
            return self
                .change_anonymous_keys(browser.ok_or_else(missing)?, update)
                .await;
        };
        let verified = credential.verify(self.service).await?;
        let (level, step_up) = (ReadConsistency::Local, StepUp::default());
        let session = validate(self, Access::Sessions, level, &verified, &step_up)
            .await?
            .session;
        if let Some(id) = browser {
            let result = self
                .state()
                .check_browser(self.browser_hash(id), self.now());
            result.map_err(problems::from_rejection)?;
        }
        let needs_token = matches!(verified, VerifiedCredential::Token(_));
        self.queue_changes(&session, needs_token, update).await
    }

    async fn change_anonymous_keys(
        self,
        id: BrowserId,
        update: &Arc<KeyUpdate>,
    ) -> Result<AppliedWrite, Problem> {
        let browser = self.browser_hash(id);
        if update.changes.set.is_empty() {
            // Such a write creates no session, so the log wouldn't reveal that this node is behind.
            self.catch_up().await?;
        }
        for _ in 0..ANONYMOUS_ATTEMPTS_MAX {
            let found = self.state().anonymous_session(browser, self.now());
            let result = match found {
                Some(session) => match self.service.actors.touch(&session, self.now()).await {
                    Ok(_) => self.queue_changes(&session, false, update).await,
                    Err(ActorError::SessionEnded) => continue,
                    Err(error) => Err(error.into()),
                },
                None => self.start_anonymous(id, update).await,
            };
            match result {
                Err(problem) if problem.is_token_in_use() || has_ended(&problem) => {}
                result => return result,
            }
        }
        Err(contention())
    }

    async fn start_anonymous(
        self,
        id: BrowserId,
        update: &KeyUpdate,
    ) -> Result<AppliedWrite, Problem> {
        let context = StartContext::current(self.service)?;
        let data = update.apply_to(&[], context.policy.session_data_max_bytes)?;
        if update.changes.set.is_empty() {
            return Ok(AppliedWrite::at_index(self.service.cluster.last_applied()));
        }
        let session = NewSession {
            browser: Some(id),
            data: Some(data),
            attributes: "{}".to_owned(),
            claims: "{}".to_owned(),
            ..NewSession::default()
        };
        self.start(session, None, &context).await
    }

    /// With `needs_token`, the changes fail if a step-up replaces the token while they wait.
    async fn queue_changes(
        self,
        session: &Arc<Session>,
        needs_token: bool,
        update: &Arc<KeyUpdate>,
    ) -> Result<AppliedWrite, Problem> {
        if session.stored_key.is_some() {
            return Err(problems::data_has_no_keys());
        }
        let (service, update, token) = (self.service.clone(), update.clone(), session.token);
        let build = move |current: &Session| {
            if needs_token && current.token != token {
                return Err(unknown_credential().with_replaced(true));
            }
            let (old, max_bytes) = {
                let state = service.cluster.view().read();
                (
                    state.session_data(current.rev),
                    state.policy().session_data_max_bytes,
                )
            };
            let old_bytes = old.as_ref().map_or(&[][..], |old| &old.data.0);
            Ok(Command::PutData(PutData {
                session_id: current.id,
                expected_version: Some(old.as_ref().map_or(0, |old| old.version)),
                data: update.apply_to(old_bytes, max_bytes)?,
            }))
        };
        let applied = self.propose_update(session, None, build).await?;
        match applied.outcome {
            Outcome::Rejected(Rejection::VersionConflict(_)) => Err(contention()),
            Outcome::Rejected(rejection) => {
                Err(credential_error(rejection, self.now()).mark_final())
            }
            _ => AppliedWrite::from_applied(applied),
        }
    }
}

fn has_ended(problem: &Problem) -> bool {
    [
        Kind::SessionNotFound,
        Kind::SessionRevoked,
        Kind::SessionExpired,
    ]
    .contains(&problem.kind())
}
