//! Updates a session by applying merge patches (RFC 7396) to its attributes and claims, or by
//! adding a factor. An update that applies immediately also invalidates the session's earlier JWTs.

use super::fields;
use super::start::{REV_MAX, StartRules, must_fit, must_hold_data};
use super::versions::Expected;
use crate::actors::PatchError;
use crate::call::ServiceCall;
use crate::error::{Kind, Problem, problems};
use crate::scope::ApiScope;
use crate::write::AppliedWrite;
use curfew_crypto::tokens::hash_of_secret;
use curfew_model::command::{Outcome, Patch, Refusal};
use curfew_model::domain::{Factor, Policy, Session, SessionId, SessionStatus, TokenHash};
use curfew_platform::random;
use curfew_state::FACTORS_MAX;
use serde_json::{Map, Value};

#[derive(Debug)]
pub struct CheckedChange {
    pub expected: Expected,
    pub attributes: Merge,
    pub claims: Merge,
    pub add_factor: Option<Factor>,
    /// Whether verifiers must reject JWTs issued before the update.
    pub at_once: bool,
}

impl ServiceCall<'_> {
    /// Queues an update, which is applied to the session's latest record. The result includes the
    /// new token, if one is issued.
    ///
    /// # Errors
    /// If the update is not allowed, the write was not applied, or its outcome is unknown.
    pub async fn change(
        self,
        id: SessionId,
        change: CheckedChange,
        confirms: bool,
    ) -> Result<AppliedWrite, Problem> {
        self.caller.need(ApiScope::SessionsWrite)?;
        self.must_be_recent()?;
        let place = self.confirm_place(confirms).await?;
        let rules = StartRules::current(self.service)?;
        let present = self.own_by_id(&self.state(), id, rules.now)?;
        must_be_changeable(&present.status, id)?;
        let shown = change
            .rotates_token(&rules.policy, &present.session)
            .then(random::token_bytes);
        let token = shown.map(|shown| hash_of_secret(&shown, present.session.rotation.is_some()));
        let (is_conditional, service) = (change.expected.is_given(), self.service.clone());
        let compute = move |present: &Session| -> Result<Patch, Problem> {
            let patch = change.computed_from(present, token)?;
            let draft = change.draft(present, &patch);
            // If the limit has been lowered, reject only updates that grow the data.
            if draft.data_bytes() > present.data_bytes() {
                must_hold_data(&draft, &rules.policy)?;
            }
            must_fit(&service, &draft, &rules)?;
            Ok(patch)
        };
        let name = self.name_showing(shown.as_ref());
        let done = self
            .service
            .actors
            .patch(&present.session, name, compute)
            .await;
        let done = done.map_err(|error| match error {
            PatchError::Unwanted(problem) => problem,
            PatchError::Propose(error) => error.into(),
        })?;
        if !is_conditional && matches!(done.outcome, Outcome::Refused(Refusal::VersionConflict(_)))
        {
            let detail =
                "other requests changed the session at the same time; no changes were made. Retry";
            return Err(Problem::new(Kind::Overloaded, detail));
        }
        Ok(AppliedWrite::from_done(done)?
            .showing(shown)
            .confirmed_in(place))
    }
}

/// An update to a session's attributes or claims.
#[derive(Clone, Debug, PartialEq, Default)]
pub enum Merge {
    #[default]
    Keep,
    Clear,
    /// A JSON merge patch.
    Patch(Map<String, Value>),
}

impl Merge {
    /// Returns the updated object, or `None` if it is unchanged.
    fn applied_to(&self, present: &str) -> Option<Map<String, Value>> {
        match self {
            Self::Keep => None,
            Self::Clear => Some(Map::new()),
            Self::Patch(patch) => {
                let mut members = serde_json::from_str(present).unwrap_or_default();
                fields::merge(&mut members, patch.clone());
                Some(members)
            }
        }
    }
}

impl CheckedChange {
    /// Whether the update issues a new token. Adding a factor is a reauthentication, which must not
    /// benefit holders of the old token. Stored sessions are exempt, because the web framework
    /// would lose the session if its key changed.
    pub fn rotates_token(&self, policy: &Policy, present: &Session) -> bool {
        self.add_factor.is_some() && policy.rotate_on_reauthentication && present.own_key.is_none()
    }

    pub fn computed_from(
        &self,
        present: &Session,
        token: Option<TokenHash>,
    ) -> Result<Patch, Problem> {
        if !self.expected.allows(present.version) {
            let mismatch = self.expected.mismatch("session", present.version);
            return Err(if self.expected.is_ahead_of(present.version) {
                mismatch
            } else {
                mismatch.mark_final()
            });
        }
        if self.add_factor.is_some() && present.user_id.is_none() {
            return Err(Problem::field(
                "add_factor: the session has no user yet; start one with user_id and visitor_token",
            ));
        }
        if self.add_factor.is_some() && present.actor.is_some() {
            return Err(Problem::field(
                "add_factor: this is an impersonation session, and a staff member cannot prove the user's factors",
            ));
        }
        if self
            .add_factor
            .clone()
            .is_some_and(|factor| present.factors_with(factor, FACTORS_MAX).is_none())
        {
            let detail = format!(
                "add_factor: the session has {FACTORS_MAX} factors, the maximum; send a method that it already has"
            );
            return Err(Problem::field(detail));
        }
        Ok(Patch {
            session_id: present.id,
            expected_version: present.version,
            attributes: self
                .attributes
                .applied_to(&present.attributes)
                .map(|members| fields::attributes(&members))
                .transpose()?,
            claims: self
                .claims
                .applied_to(&present.claims)
                .map(|members| fields::claims(&members))
                .transpose()?,
            add_factor: self.add_factor.clone(),
            token,
            at_once: self.at_once,
        })
    }

    /// Returns the session as it would be after the update, for size checks.
    fn draft(&self, present: &Session, patch: &Patch) -> Session {
        let mut draft = present.clone();
        if let Some(factors) = self
            .add_factor
            .clone()
            .and_then(|factor| present.factors_with(factor, FACTORS_MAX))
        {
            draft.factors = factors;
        }
        draft.attributes = patch.attributes.clone().unwrap_or(draft.attributes);
        draft.claims = patch.claims.clone().unwrap_or(draft.claims);
        if patch.at_once {
            draft.changed_at = REV_MAX;
        }
        draft
    }
}

pub(crate) fn must_be_changeable(status: &SessionStatus, id: SessionId) -> Result<(), Problem> {
    match status {
        SessionStatus::Active => Ok(()),
        SessionStatus::Expired(_) => Err(problems::ended(id)),
        SessionStatus::Ended(_) => Err(problems::ended(id).mark_final()),
    }
}
