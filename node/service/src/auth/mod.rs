//! Identifies the caller by API key or session token, and later checks that the credential is still
//! valid.
//!
//! API keys are stored and compared as hashes. Another node may have just created a key or session,
//! so an unknown one is rejected only after a barrier (G10).

use super::call::ServiceCall;
use super::caller::{Caller, Principal};
use super::service::Service;
use crate::error::{Kind, Problem, problems};
use curfew_consensus::raft::BarrierError;
use curfew_crypto::tokens;
use curfew_model::domain::{
    ApiKey, ApiKeyStatus, SecretHash, Session, SessionStatus, Timestamp, TokenHash,
};
use curfew_state::State;
use std::sync::Arc;

/// The minimum length of a key that an operator chooses.
pub const API_KEY_MIN_BYTES: usize = 32;
pub const API_KEY_MAX_BYTES: usize = 512;

/// Returns whether `text` is a well-formed API key.
pub fn is_api_key(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= API_KEY_MAX_BYTES
        // Without an early exit, the compiler checks many bytes at once.
 && text.bytes().fold(true, |valid, b| valid & b.is_ascii_graphic() & (b != b','))
}

impl Service {
    /// Identifies the caller by API key.
    pub async fn identify(&self, hash: &SecretHash) -> Result<Caller, Problem> {
        let lookup = ApiKeyLookup::find(self, hash);
        if lookup.is_known(hash) || self.cluster.cluster_id().is_none() {
            return lookup.into_caller(self, hash);
        }
        self.catch_up_for_unknown_caller().await?;
        self.identify_locally(hash)
    }

    /// Identifies the caller by API key, using only local state.
    pub fn identify_locally(&self, hash: &SecretHash) -> Result<Caller, Problem> {
        ApiKeyLookup::find(self, hash).into_caller(self, hash)
    }

    /// Returns whether this node recognizes the API key, even if it has expired or been replaced.
    pub fn is_known_api_key(&self, hash: &SecretHash) -> bool {
        ApiKeyLookup::find(self, hash).is_known(hash)
    }

    /// Identifies an end user by session token.
    pub async fn identify_user(&self, token: TokenHash) -> Result<Caller, Problem> {
        if self.cluster.cluster_id().is_none() {
            return Err(problems::not_formed());
        }
        let find = || {
            let now = self.cluster.now();
            user_session(&self.cluster.view().read(), &token, now)
        };
        let session = match find() {
            Err(problem) if problem.may_be_outdated() => {
                self.catch_up_for_unknown_caller().await?;
                find()?
            }
            result => result?,
        };
        let id = session.id.to_string();
        Ok(Caller {
            principal: Principal::User(session, id),
            token: Some(token),
            ..Caller::UNAUTHENTICATED
        })
    }

    /// Looks up an active console session. Fails on a stale node, which could have missed a
    /// revocation.
    pub(crate) fn console_session(&self, token: &TokenHash) -> Result<Arc<Session>, Problem> {
        self.ensure_fresh()?;
        let now = self.cluster.now();
        let state = self.cluster.view().read();
        state
            .session_by_token(token)
            .filter(|session| {
                session.is_console() && state.session_status(session, now) == SessionStatus::Active
            })
            .ok_or_else(signed_out_error)
    }

    /// Waits for a barrier. Unknown callers have a separate limit, so a flood of invalid keys
    /// cannot block valid callers.
    pub(crate) async fn catch_up_for_unknown_caller(&self) -> Result<(), Problem> {
        let permit = self.unknown_key_permits.try_acquire();
        let _permit = permit.map_err(|_| Problem::from(BarrierError::Overloaded))?;
        Box::pin(self.cluster.barrier()).await?;
        Ok(())
    }
}

impl ServiceCall<'_> {
    /// Rechecks the caller's API key or session. Call this after waiting for other nodes, because
    /// it may have been revoked in the meantime.
    pub fn revalidate_caller(self) -> Result<(), Problem> {
        match (&self.caller.principal, &self.caller.token) {
            (Principal::User(..), Some(token)) => {
                let now = self.now();
                user_session(&self.state(), token, now)?;
            }
            (_, Some(token)) => drop(self.service.console_session(token)?),
            (_, None) => {}
        }
        let key = self.caller.api_key_hash.as_ref();
        key.map_or(Ok(()), |hash| self.service.identify_locally(hash).map(drop))
    }
}

pub(crate) fn signed_out_error() -> Problem {
    Problem::new(
        Kind::ApiKeyInvalid,
        "the console session has ended, or its API key was replaced or revoked; sign in again",
    )
}

/// Looks up an active user session by token.
pub(crate) fn user_session(
    state: &State,
    token: &TokenHash,
    now: Timestamp,
) -> Result<Arc<Session>, Problem> {
    let session = state
        .session_by_token(token)
        .filter(|session| !session.is_console())
        .ok_or_else(problems::unknown_credential)?;
    problems::ensure_active(&state.session_status(&session, now))?;
    if session.authenticated_user().is_none() {
        return Err(Problem::new(
            Kind::TokenInvalid,
            "this is an anonymous session or a provisional one, which has no devices; the user must log in",
        ));
    }
    if session.actor.is_some() {
        return Err(Problem::new(
            Kind::InsufficientScope,
            "this is an impersonation session; only the user may list and log out devices",
        ));
    }
    Ok(session)
}

/// The result of looking up an API key on this node.
struct ApiKeyLookup {
    /// The hash of the cluster's root key; `None` until the cluster has formed.
    cluster_root: Option<SecretHash>,
    /// The hash of the root key in this node's configuration. Once the cluster has formed, it is
    /// used only to improve the error message.
    configured_root: Option<SecretHash>,
    /// The API key whose current or previous secret matches the hash.
    api_key: Option<Arc<ApiKey>>,
}

impl ApiKeyLookup {
    fn find(service: &Service, hash: &SecretHash) -> Self {
        let state = service.cluster.view().read();
        Self {
            cluster_root: state.root_key().copied(),
            configured_root: service.configured_root_key,
            api_key: state.api_key_by_hash(hash).cloned(),
        }
    }

    /// Returns whether the hash matches a key, even an expired or replaced one.
    fn is_known(&self, hash: &SecretHash) -> bool {
        self.api_key.is_some() || self.is_root(hash)
    }

    fn is_root(&self, hash: &SecretHash) -> bool {
        self.cluster_root
            .or(self.configured_root)
            .is_some_and(|root| tokens::keys_equal(&root, hash))
    }

    /// Identifies the caller and records the key's use.
    fn into_caller(self, service: &Service, hash: &SecretHash) -> Result<Caller, Problem> {
        let now = if self.can_expire() {
            service.cluster.now()
        } else {
            Timestamp::default()
        };
        let caller = self
            .identify(hash, now)
            .map_err(|problem| problem.with_api_key_hash(Some(*hash)))?;
        if let Some(key) = caller.api_key() {
            service.actors.record_api_key_use(key, now);
        }
        Ok(caller)
    }

    fn can_expire(&self) -> bool {
        self.api_key.is_some()
    }

    /// Identifies the caller. `now` is ignored unless the key can expire.
    fn identify(self, hash: &SecretHash, now: Timestamp) -> Result<Caller, Problem> {
        let invalid = |detail: &str| Err(Problem::new(Kind::ApiKeyInvalid, detail));
        if self.is_root(hash) {
            return Ok(Caller {
                api_key_hash: Some(*hash),
                ..Caller::ROOT
            });
        }
        match self.api_key {
            Some(key) => validate_api_key(key, hash, now),
            None if self.cluster_root.is_none() => Err(Problem::new(
                Kind::NotFormed,
                "this node does not belong to a cluster yet; until it does, it accepts only the root API key from its configuration",
            )),
            None if self
                .configured_root
                .is_some_and(|root| tokens::keys_equal(&root, hash)) =>
            {
                invalid(
                    "this is the root API key from this node's configuration, but the cluster has a \
                 different one; use the cluster's key, or set a new one with `curfew api-keys \
                 reset-root`",
                )
            }
            None => invalid(
                "this cluster does not recognize the API key; if the root API key is lost, replace it with `curfew api-keys reset-root`",
            ),
        }
    }
}

fn validate_api_key(
    key: Arc<ApiKey>,
    hash: &SecretHash,
    now: Timestamp,
) -> Result<Caller, Problem> {
    let detail = match key.status(hash, now) {
        ApiKeyStatus::Valid => {
            return Ok(Caller {
                api_key_hash: Some(*hash),
                ..Caller::with_api_key(key.for_secret(hash))
            });
        }
        ApiKeyStatus::Suspended => format!(
            "the API key was suspended when the cluster was restored; unless it had been revoked, run `curfew api-keys resume {}`",
            key.id
        ),
        ApiKeyStatus::Disabled => {
            "the API key is disabled, because no file declares it anymore".to_owned()
        }
        ApiKeyStatus::Expired(at) => format!("the API key expired at {at}"),
        ApiKeyStatus::Replaced(until) => {
            format!("the API key was replaced, and was valid until {until}; use the new one")
        }
    };
    Err(Problem::new(Kind::ApiKeyInvalid, detail))
}

#[cfg(test)]
mod tests;
