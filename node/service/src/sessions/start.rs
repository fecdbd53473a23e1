//! Creates a session at login: validates the request, proposes the `Start` command, and issues the
//! session's first JWT.

use super::acting::NewActor;
use super::end::RevokeTarget;
use super::fields::above_cap;
use crate::actors::Audited;
use crate::call::ServiceCall;
use crate::caller::Caller;
use crate::error::{Kind, Problem, problems};
use crate::find::FoundSession;
use crate::jwt;
use crate::node::Service;
use crate::scope::ApiScope;
use crate::write::AppliedWrite;
use curfew_crypto::tokens::{Mint, Minted, hash_of_secret};
use curfew_model::codec::{APPLICATIONS_LEVEL, ROTATION_LEVEL};
use curfew_model::command::{Command, EarlierLogin, Outcome, Refusal, Start, StartActor};
use curfew_model::domain::{Blob, Factor, Policy, Session, SessionStatus, Timestamp, TokenHash};
use curfew_platform::random;
use std::borrow::Cow;
use std::sync::Arc;

/// The largest start index that a JWT can represent exactly. No log reaches it, so it serves as the
/// worst case when checking the JWT size of a session that has no index yet.
pub(crate) const REV_MAX: u64 = (1 << 53) - 1;

/// A session to create. The caller has already checked each field against its limits.
pub struct NewSession {
    /// `None` for an anonymous session.
    pub user_id: Option<String>,
    /// The token that the application supplied. If `None`, Curfew generates one.
    pub own_token: Option<TokenHash>,
    /// The token of the anonymous session that this login continues.
    pub visitor: Option<TokenHash>,
    /// The token of the session that this login replaces.
    pub earlier: Option<TokenHash>,
    /// The ID token of the user's login at an identity provider.
    pub id_token: Option<String>,
    pub data: Option<Blob>,
    /// If `None`, the policy's default at the time the session starts.
    pub ttl_ms: Option<u64>,
    /// If `None`, the policy's default at the time the session starts.
    pub idle_timeout_ms: Option<u64>,
    pub attributes: String,
    pub claims: String,
    pub factors: Vec<Factor>,
    /// If `None`, the audience of the caller's application, or otherwise the cluster's default.
    pub audience: Option<Vec<String>>,
    /// Whether the session gets a rotating refresh token instead of a session token.
    pub rotation: bool,
}

impl ServiceCall<'_> {
    /// Creates a session. The result includes the session token, unless the application supplied
    /// it.
    ///
    /// # Errors
    /// If the session is not allowed, the write was not applied, or its outcome is unknown.
    pub async fn start(
        self,
        mut new: NewSession,
        actor: Option<NewActor>,
        rules: &StartRules,
    ) -> Result<AppliedWrite, Problem> {
        self.caller.need(ApiScope::SessionsWrite)?;
        if new.rotation {
            self.need_level(ROTATION_LEVEL, "rotation").await?;
        }
        if let Some(earlier) = &new.earlier {
            self.may_replace()?;
            let target = RevokeTarget::Token(*earlier).shown(&self.state());
            self.audit.begin(Audited::Revocation, self.caller);
            self.audit
                .selects(Some(target), Some("replaced by a login"));
        }
        new.audience = self.audience(new.audience)?;
        let actor = match actor.zip(new.user_id.as_deref()) {
            Some((actor, user_id)) => Some(self.find_actor(actor, user_id).await?),
            None => None,
        };
        let link = match &new.id_token {
            Some(id_token) => Some(self.link_for(id_token).await?),
            None => None,
        };
        let made = new.own_token.is_none().then(random::token_bytes);
        let start = Start {
            actor: actor.as_ref().map(|actor| StartActor {
                session_id: actor.session_id,
                reason: actor.reason.clone(),
            }),
            link,
            ..start(new, made, rules, self.caller)
        };
        let draft = Session {
            actor,
            ..draft(&start, rules)
        };
        must_hold_data(&draft, &rules.policy)?;
        must_fit(self.service, &draft, rules)?;
        let done = self.propose(Command::Start(start), made.as_ref()).await?;
        match done.outcome {
            Outcome::Refused(Refusal::AboveCap(cap_ms)) => {
                return Err(above_cap("a lifetime in seconds", cap_ms).mark_final());
            }
            Outcome::Refused(Refusal::Taken(())) if made.is_none() => return Err(token_taken()),
            _ => {}
        }
        let written = AppliedWrite::from_done(done)?.showing(made);
        let session = written.session()?.session.clone();
        let (status, now) = (current_session(self.service, &session), session.started_at);
        Ok(written.with_session(FoundSession { session, status }, now))
    }

    /// Checks that the caller may use `replaces_token`. During an upgrade, every node rejects the
    /// field with 400, which matches the behavior of nodes that run the earlier release.
    fn may_replace(self) -> Result<(), Problem> {
        self.caller.need(ApiScope::SessionsRevoke)?;
        if self.state().has_level(APPLICATIONS_LEVEL) {
            return Ok(());
        }
        Err(Problem::field(
            "replaces_token: a member runs an earlier release; omit this field and revoke that session afterward",
        ))
    }

    /// Determines the audience of a new session. An application is limited to its own audience,
    /// because with another application's audience it could log in there as any user.
    fn audience(self, asked: Option<Vec<String>>) -> Result<Option<Vec<String>>, Problem> {
        let Some(name) = self.caller.added_application() else {
            return Ok(asked);
        };
        let own = self.state().application(name).map(|it| it.audience.clone());
        let own = own.ok_or_else(|| problems::refused(Refusal::UnknownApplication(())))?;
        if asked.iter().flatten().any(|audience| *audience != own) {
            return Err(Problem::field(format!(
                "audience: the sessions of this application have the audience {own:?}, and no other; omit this field"
            )));
        }
        Ok(Some(vec![own]))
    }

    /// Issues the first JWT of a new session. Anonymous sessions get no JWT.
    ///
    /// A user session gets a JWT even if it has already ended, for example because a newer login
    /// evicted it. In that case the JWT is already revoked. Its lifetime is measured from the start
    /// of the session, so it cannot outlive the revocation record, even if this node has not seen
    /// the revocation yet. The exception is an idempotent retry, which gets no JWT for an ended
    /// session.
    pub fn first_jwt(self, written: &AppliedWrite) -> Result<Option<Minted>, Problem> {
        let FoundSession { session, status } = written.session()?;
        let is_active = matches!(status, SessionStatus::Active);
        if session.user_id.is_none() || (written.is_repeated && !is_active) {
            return Ok(None);
        }
        // Don't start an actor until the session is used, because most new sessions are not used
        // again for minutes.
        let minted = self.service.actors.jwt_apart(session, None, written.now);
        minted
            .map(Some)
            .map_err(|cause| problems::after_done("the session was started", cause))
    }
}

fn token_taken() -> Problem {
    Problem::new(
        Kind::TokenTaken,
        "another active session has this session_token; no changes were made. Choose a different token, or revoke that session first",
    )
}

/// Returns the session's current status. If the command had to be proposed again, the session may
/// have ended since the first attempt.
fn current_session(service: &Service, session: &Session) -> SessionStatus {
    let now = service.cluster.now();
    let state = service.cluster.view().read();
    if state.has_record(session) {
        return state.session_status(session, now);
    }
    let present = state.session_by_rev(session.rev);
    state.session_status(present.as_deref().unwrap_or(session), now)
}

/// The cluster settings and time that apply to a new session.
pub struct StartRules {
    pub policy: Arc<Policy>,
    issuer: String,
    default_audience: String,
    pub now: Timestamp,
}

impl StartRules {
    pub fn current(service: &Service) -> Result<Self, Problem> {
        let now = service.cluster.now();
        let state = service.cluster.view().read();
        let cluster = state.cluster().ok_or_else(problems::not_formed)?;
        Ok(Self {
            policy: state.policy().clone(),
            issuer: state.issuer().unwrap_or_default().to_owned(),
            default_audience: cluster.default_audience.clone(),
            now,
        })
    }
}

/// Builds the `Start` command. `generated_token` is `None` if the application supplied a token.
fn start(new: NewSession, made: Option<[u8; 32]>, rules: &StartRules, caller: &Caller) -> Start {
    let made = made.map(|bytes| hash_of_secret(&bytes, new.rotation));
    let own_token = made.is_none();
    Start {
        session_id: random::session_id(),
        token: made
            .or(new.own_token)
            .expect("Curfew makes a token, or the application has chosen one"),
        user_id: new.user_id,
        client_id: caller.application().to_owned(),
        ttl_ms: new.ttl_ms,
        idle_timeout_ms: new.idle_timeout_ms,
        attributes: new.attributes,
        claims: new.claims,
        factors: new.factors,
        audience: new
            .audience
            .unwrap_or_else(|| vec![rules.default_audience.clone()]),
        own_token,
        visitor: new.visitor,
        earlier: new.earlier.map(|token| EarlierLogin {
            token,
            is_of_any_application: caller.reaches_all_sessions(),
        }),
        data: new.data,
        link: None,
        actor: None,
        rotation: new.rotation,
    }
}

/// Checks the combined size of a session's attributes and claims.
pub(crate) fn must_hold_data(session: &Session, policy: &Policy) -> Result<(), Problem> {
    let (bytes, max) = (session.data_bytes(), policy.session_data_max_bytes);
    if bytes <= max {
        return Ok(());
    }
    Err(Problem::field(format!(
        "attributes and claims total {bytes} bytes, but session_data_max_bytes allows {max}"
    )))
}

/// Checks that a session's JWTs will fit the overall size limit, which the limits on individual
/// fields do not guarantee.
pub(crate) fn must_fit(
    service: &Service,
    draft: &Session,
    rules: &StartRules,
) -> Result<(), Problem> {
    if draft.user_id.is_none() {
        // Anonymous sessions have no JWT.
        return Ok(());
    }
    let changed_at = if draft.changed_at > 0 { REV_MAX } else { 0 };
    let mut session = Cow::Borrowed(draft);
    if (draft.rev, draft.changed_at) != (REV_MAX, changed_at) {
        let longest = session.to_mut();
        (longest.rev, longest.changed_at) = (REV_MAX, changed_at);
    }
    let mint = Mint {
        issuer: &rules.issuer,
        session: &session,
        policy: &rules.policy,
        now: rules.now,
        jti: [0; 16],
    };
    jwt::keys(service)?.fits(mint).map_err(problems::not_minted)
}

/// Builds the record that the session would have, for size checks.
fn draft(start: &Start, rules: &StartRules) -> Session {
    let now = rules.now;
    Session {
        id: start.session_id,
        rev: REV_MAX,
        user_id: start.user_id.clone(),
        token: start.token,
        client_id: start.client_id.clone(),
        started_at: now,
        last_seen_at: now,
        expires_at: now.plus_ms(start.ttl_ms.unwrap_or(rules.policy.session_ttl_ms)),
        idle_timeout_ms: start.idle_timeout_ms,
        attributes: start.attributes.clone(),
        claims: start.claims.clone(),
        factors: start.factors.clone(),
        audience: start.audience.clone(),
        version: 1,
        ended: None,
        own_key: None,
        changed_at: 0,
        actor: None,
        rotation: None,
    }
}
