//! Updates a session by applying merge patches (RFC 7396) to its attributes and claims, or by
//! adding a factor. An update that applies immediately also invalidates the session's earlier JWTs.

use super::fields;
use super::start::{REV_MAX, StartContext, check_data_size, check_jwt_size};
use super::versions::ExpectedVersions;
use crate::call::ServiceCall;
use crate::credential::{ensure_jwt_matches_session, ensure_not_replaced};
use crate::error::{Kind, Problem, problems};
use crate::jwt;
use crate::scope::ApiScope;
use crate::write::AppliedWrite;
use curfew_crypto::tokens::{MintedJwt, VerifiedJwt, hash_session_secret};
use curfew_model::command::{Command, Outcome, Patch, Rejection, RequestGuard};
use curfew_model::domain::{
    Factor, Policy, Session, SessionId, SessionLimits, SessionStatus, Timestamp, TokenHash,
    merge_patch,
};
use curfew_platform::random;
use curfew_state::FACTORS_MAX;
use serde_json::{Map, Value};

#[derive(Debug)]
pub struct SessionUpdate {
    pub expected: ExpectedVersions,
    pub attributes: ObjectUpdate,
    pub claims: ObjectUpdate,
    pub add_factor: Option<Factor>,
    pub tags: Option<Vec<String>>,
    pub limits: SessionLimits,
    pub request: Option<RequestGuard>,
    /// Whether verifiers must reject JWTs issued before the update. By default, they must if the
    /// update changes the claims, because even an added claim may take a permission away.
    pub revoke_old_jwts: Option<bool>,
}

impl ServiceCall<'_> {
    /// Queues an update, which is applied to the session's latest record. The result includes the
    /// new token, if one is issued.
    pub async fn update_session(
        self,
        id: SessionId,
        update: SessionUpdate,
        confirm: bool,
    ) -> Result<AppliedWrite, Problem> {
        self.caller.require_scope(ApiScope::SessionsWrite)?;
        self.ensure_within_deadline()?;
        let permit = self.acquire_confirm_permit(confirm).await?;
        let rules = StartContext::current(self.service)?;
        let current = self.find_accessible_session(&self.state(), id, rules.now)?;
        ensure_updatable(&current.status, id)?;
        let secret = update
            .rotates_token(&rules.policy, &current.session)
            .then(random::token_bytes);
        let token =
            secret.map(|secret| hash_session_secret(&secret, current.session.rotation.is_some()));
        let is_conditional = update.expected.is_specified();
        let service = self.service.clone();
        let build_patch = move |current: &Session| -> Result<Command, Problem> {
            let patch = update.to_patch(current, token)?;
            let draft = update.preview(current, &patch);
            // If the limit has been lowered, reject only updates that grow the data.
            if draft.data_bytes() > current.data_bytes() {
                check_data_size(draft.data_bytes(), &rules.policy)?;
            }
            check_jwt_size(&service, (&draft).into(), &rules)?;
            Ok(Command::Patch(patch))
        };
        let proposal = self.propose_update(&current.session, secret.as_ref(), build_patch);
        let applied = proposal.await?;
        if !is_conditional
            && matches!(
                applied.outcome,
                Outcome::Rejected(Rejection::VersionConflict(_))
            )
        {
            let detail =
                "other requests changed the session at the same time; no changes were made. Retry";
            return Err(Problem::new(Kind::Overloaded, detail));
        }
        Ok(AppliedWrite::from_applied(applied)?
            .with_secret(secret)
            .with_confirm_permit(permit))
    }

    /// Verifies a JWT that an update of the session `id` is about to replace.
    pub async fn verify_replaced_jwt(
        self,
        id: SessionId,
        text: &str,
    ) -> Result<VerifiedJwt, Problem> {
        let verified = jwt::verify(self.service, text).await?;
        let (now, state) = (self.now(), self.state());
        let found = self.find_accessible_session(&state, id, now)?;
        ensure_jwt_matches_session(&verified, &found.session)?;
        ensure_not_replaced(&verified, &found.session, state.policy())?;
        Ok(verified)
    }

    /// Issues a JWT with the updated claims. It expires no later than `old`, so its holder gains
    /// nothing else. Returns `None` if `old` has expired or been replaced, or the session has ended.
    pub fn replace_jwt(
        self,
        old: &VerifiedJwt,
        write: &AppliedWrite,
    ) -> Result<Option<MintedJwt>, Problem> {
        let (found, now) = (write.session()?, self.now());
        let old_expiry = Timestamp(old.expires_at.saturating_mul(1_000));
        let mut session = Session::clone(&found.session);
        session.expires_at = session.expires_at.min(old_expiry);
        if found.status != SessionStatus::Active
            || session.expires_at <= now
            || ensure_not_replaced(old, &session, self.state().policy()).is_err()
        {
            return Ok(None);
        }
        let jwt = self.service.actors.issue_uncached_jwt(&session, None, now);
        jwt.map(Some)
            .map_err(|cause| problems::mint_failed_after_write("the session was updated", cause))
    }
}

/// An update to a session's attributes or claims.
#[derive(Clone, Debug, PartialEq, Default)]
pub enum ObjectUpdate {
    #[default]
    Keep,
    /// A whole new object.
    Replace(Map<String, Value>),
    /// A JSON merge patch.
    Patch(Map<String, Value>),
}

impl ObjectUpdate {
    /// Returns the updated object, or `None` if it is unchanged.
    fn apply_to(&self, current: &str) -> Option<Map<String, Value>> {
        match self {
            Self::Keep => None,
            Self::Replace(object) => Some(object.clone()),
            Self::Patch(patch) => {
                let mut object = serde_json::from_str(current).unwrap_or_default();
                merge_patch(&mut object, patch.clone());
                Some(object)
            }
        }
    }
}

impl SessionUpdate {
    /// Whether the update issues a new token. Adding a factor is a reauthentication, which must not
    /// benefit holders of the old token. Stored sessions are exempt, because the web framework
    /// would lose the session if its key changed.
    pub fn rotates_token(&self, policy: &Policy, current: &Session) -> bool {
        self.add_factor.is_some()
            && policy.rotate_on_reauthentication
            && current.stored_key.is_none()
    }

    pub fn to_patch(&self, current: &Session, token: Option<TokenHash>) -> Result<Patch, Problem> {
        if !self.expected.allows(current.version) {
            let mismatch = self.expected.mismatch_error("session", current.version);
            return Err(if self.expected.is_ahead_of(current.version) {
                mismatch
            } else {
                mismatch.mark_final()
            });
        }
        if self.add_factor.is_some() && current.authenticated_user().is_none() {
            return Err(Problem::invalid_field(
                "add_factor: the session has no user yet; start one with user_id and visitor_token, or with replaces_token if it is provisional",
            ));
        }
        if (self.add_factor.is_some() || self.tags.is_some()) && current.login().is_some() {
            return Err(Problem::invalid_field(
                "this session gets its factors and tags from its `curfew` field; change them there",
            ));
        }
        if self.add_factor.is_some() && current.actor.is_some() {
            return Err(Problem::invalid_field(
                "add_factor: this is an impersonation session, and a staff member cannot prove the user's factors",
            ));
        }
        if self
            .add_factor
            .clone()
            .is_some_and(|factor| current.factors_after_adding(factor, FACTORS_MAX).is_none())
        {
            let detail = format!(
                "add_factor: the session has {FACTORS_MAX} factors, the maximum; send a method that it already has"
            );
            return Err(Problem::invalid_field(detail));
        }
        if (self.tags.is_some() || !self.limits.is_empty()) && current.user_id.is_none() {
            return Err(Problem::invalid_field(
                "only a session with a user can have tags, idle_timeout_seconds, or max_age_seconds changed",
            ));
        }
        let claims = (self.claims.apply_to(&current.claims))
            .map(|object| fields::validate_claims(&object))
            .transpose()?;
        let changes_claims = claims.as_ref().is_some_and(|new| *new != current.claims);
        let revoke_old_jwts = self.revoke_old_jwts.unwrap_or(changes_claims);
        Ok(Patch {
            session_id: current.id,
            expected_version: current.version,
            attributes: self
                .attributes
                .apply_to(&current.attributes)
                .map(|object| fields::validate_attributes(&object))
                .transpose()?,
            claims,
            add_factor: self.add_factor.clone(),
            token,
            revoke_old_jwts,
            tags: self.tags.clone(),
            limits: self.limits,
            request: self.request,
        })
    }

    /// Returns the session as it would be after the update, for size checks.
    fn preview(&self, current: &Session, patch: &Patch) -> Session {
        let mut draft = current.clone();
        if let Some(factors) = self
            .add_factor
            .clone()
            .and_then(|factor| current.factors_after_adding(factor, FACTORS_MAX))
        {
            draft.factors = factors;
        }
        draft.attributes = patch.attributes.clone().unwrap_or(draft.attributes);
        draft.claims = patch.claims.clone().unwrap_or(draft.claims);
        draft.tags = patch.tags.clone().unwrap_or(draft.tags);
        if patch.revoke_old_jwts || patch.add_factor.is_some() {
            draft.changed_at = REV_MAX;
        }
        draft
    }
}

pub(crate) fn ensure_updatable(status: &SessionStatus, id: SessionId) -> Result<(), Problem> {
    match status {
        SessionStatus::Active => Ok(()),
        SessionStatus::Expired(_) => Err(problems::session_ended(id)),
        SessionStatus::Ended(_) => Err(problems::session_ended(id).mark_final()),
    }
}
