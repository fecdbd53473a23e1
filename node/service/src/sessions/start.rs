//! Creates a session at login: validates the request, proposes the `Start` command, and issues the
//! session's first JWT.

use super::browser::BrowserId;
use super::fields::policy_cap_error;
use super::impersonation::NewActor;
use super::selector::SessionSelector;
use crate::actors::AuditKind;
use crate::call::ServiceCall;
use crate::caller::Caller;
use crate::error::{Kind, Problem, problems};
use crate::jwt;
use crate::lookup::SessionWithStatus;
use crate::scope::ApiScope;
use crate::service::Service;
use crate::write::AppliedWrite;
use curfew_crypto::tokens::{JwtContent, MintedJwt, hash_session_secret};
use curfew_model::command::{
    Command, ImpersonationRequest, KeyChanges, LoginRestrictions, Outcome, PreviousLogin,
    Rejection, RequestGuard, Start,
};
use curfew_model::domain::{Blob, Factor, Policy, Session, SessionStatus, Timestamp, TokenHash};
use curfew_platform::random;
use std::sync::Arc;

/// The largest start index that a JWT can represent exactly. No log reaches it, so it serves as the
/// worst case when checking the JWT size of a session that has no index yet.
pub(crate) const REV_MAX: u64 = (1 << 53) - 1;

/// A session to create. The caller has already checked each field against its limits.
#[derive(Default)]
pub struct NewSession {
    /// `None` for an anonymous session.
    pub user_id: Option<String>,
    /// The token that the application supplied. If `None`, Curfew generates one.
    pub custom_token: Option<TokenHash>,
    /// The token of the anonymous session that this login continues.
    pub anonymous_token: Option<TokenHash>,
    /// The token of the session that this login replaces.
    pub replaced_token: Option<TokenHash>,
    /// Whether the latest data of a session that this login ends takes precedence over `data`.
    pub inherit_data: bool,
    /// The ID token of the user's login at an identity provider.
    pub id_token: Option<String>,
    pub data: Option<Blob>,
    /// Applied to `data`, or to the data that the session inherits.
    pub data_changes: Option<KeyChanges>,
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
    /// Lowers the policy's per-user session limit for this login.
    pub sessions_per_user_max: Option<u64>,
    /// One of `tags`, to which that limit is confined.
    pub sessions_per_user_tag: Option<String>,
    pub browser: Option<BrowserId>,
    pub is_provisional: bool,
    pub tags: Vec<String>,
    /// Lowers the policy's maximum age for this login.
    pub max_age_ms: Option<u64>,
    pub request: Option<RequestGuard>,
}

impl ServiceCall<'_> {
    /// Creates a session. The result includes the session token, unless the application supplied
    /// it.
    pub async fn start(
        self,
        mut request: NewSession,
        actor: Option<NewActor>,
        context: &StartContext,
    ) -> Result<AppliedWrite, Problem> {
        self.caller.require_scope(ApiScope::SessionsWrite)?;
        check_factor_age(&request.factors, request.max_age_ms, context)?;
        let browser = request.browser.map(|id| self.browser_hash(id));
        let replaced = request.replaced_token.map(SessionSelector::Token);
        if let Some(target) = &replaced {
            self.audit.begin(AuditKind::Revocation, self.caller);
            let description = target.describe(&self.state());
            self.audit
                .set_target(Some(description), Some("replaced by a login"));
        }
        request.audience = self.resolve_audience(request.audience)?;
        let actor = match actor.zip(request.user_id.as_deref()) {
            Some((actor, user_id)) => Some(self.find_actor(actor, user_id).await?),
            None => None,
        };
        let link = match &request.id_token {
            Some(id_token) => Some(self.build_provider_link(id_token).await?),
            None => None,
        };
        let may_end_logins = request.sessions_per_user_max.is_some() || browser.is_some();
        let restrictions = if may_end_logins {
            self.caller.login_restrictions()
        } else {
            LoginRestrictions::default()
        };
        let generated_token = request.custom_token.is_none().then(random::token_bytes);
        let start = Start {
            actor: actor.as_ref().map(|actor| ImpersonationRequest {
                session_id: actor.session_id,
                reason: actor.reason.clone(),
            }),
            link,
            restrictions,
            browser,
            ..build_start_command(request, generated_token, context, self.caller)
        };
        let data_bytes = Session::data_bytes_of(&start.attributes, &start.claims);
        check_data_size(data_bytes, &context.policy)?;
        let content = JwtContent {
            session_id: start.session_id,
            rev: REV_MAX,
            changed_at: 0,
            user_id: start.user_id.as_deref(),
            actor_id: actor.as_ref().map(|actor| actor.user_id.as_str()),
            client_id: &start.client_id,
            audience: &start.audience,
            started_at: context.now,
            factors: &start.factors,
            claims: &start.claims,
            tags: &start.tags,
        };
        check_jwt_size(self.service, content, context)?;
        let applied = self
            .propose(Command::Start(start), generated_token.as_ref())
            .await?;
        if let Some(target) = replaced.filter(|_| actor.is_none()) {
            self.omit_from_audit_if_unknown(&target);
        }
        match applied.outcome {
            Outcome::Rejected(Rejection::AboveCap(cap_ms)) => {
                return Err(policy_cap_error("a lifetime in seconds", cap_ms).mark_final());
            }
            Outcome::Rejected(Rejection::AlreadyInUse) if generated_token.is_none() => {
                return Err(token_taken_error());
            }
            Outcome::Rejected(Rejection::BadValue(error)) => {
                return Err(problems::key_change_failed(error).mark_final());
            }
            _ => {}
        }
        let write = AppliedWrite::from_applied(applied)?.with_secret(generated_token);
        let session = write.session()?.session.clone();
        let status = current_status(self.service, &session);
        let now = session.started_at;
        Ok(write.with_session(SessionWithStatus { session, status }, now))
    }

    /// Determines the audience of a new session. An application is limited to its own audience,
    /// because with another application's audience it could log in there as any user.
    fn resolve_audience(
        self,
        requested: Option<Vec<String>>,
    ) -> Result<Option<Vec<String>>, Problem> {
        let Some(name) = self.caller.scoped_application() else {
            let is_denied = |audience: &&String| {
                let state = self.state();
                let mut owners = state
                    .applications()
                    .filter(|owner| owner.audience == **audience);
                owners.any(|owner| !self.caller.can_use_audience_of(&owner.name))
            };
            return match requested.iter().flatten().find(is_denied) {
                Some(audience) => Err(Problem::invalid_field(format!(
                    "audience: {audience:?} belongs to another application; use an API key of that application"
                ))),
                None => Ok(requested),
            };
        };
        let allowed = self
            .state()
            .application(name)
            .map(|application| application.audience.clone());
        let allowed =
            allowed.ok_or_else(|| problems::from_rejection(Rejection::UnknownApplication))?;
        if requested
            .iter()
            .flatten()
            .any(|audience| *audience != allowed)
        {
            return Err(Problem::invalid_field(format!(
                "audience: the sessions of this application have the audience {allowed:?}, and no other; omit this field"
            )));
        }
        Ok(Some(vec![allowed]))
    }

    /// Issues the first JWT of a new session. Anonymous and provisional sessions get none.
    ///
    /// A user session gets a JWT even if it has already ended, for example because a newer login
    /// evicted it. In that case the JWT is already revoked. Its lifetime is measured from the start
    /// of the session, so it cannot outlive the revocation record, even if this node has not seen
    /// the revocation yet. The exception is an idempotent retry, which gets no JWT for an ended
    /// session, or after a step-up has replaced the token.
    pub fn first_jwt(self, write: &AppliedWrite) -> Result<Option<MintedJwt>, Problem> {
        let SessionWithStatus { session, status } = write.session()?;
        let is_token_valid =
            matches!(status, SessionStatus::Active) && session.replaced_tokens.is_empty();
        if session.authenticated_user().is_none() || (write.is_replay && !is_token_valid) {
            return Ok(None);
        }
        // Don't start an actor until the session is used, because most new sessions are not used
        // again for minutes.
        let jwt = self
            .service
            .actors
            .issue_uncached_jwt(session, None, write.now);
        jwt.map(Some)
            .map_err(|cause| problems::mint_failed_after_write("the session was started", cause))
    }
}

fn token_taken_error() -> Problem {
    Problem::new(
        Kind::TokenTaken,
        "another active session has this session_token; no changes were made. Choose a different token, or revoke that session first",
    )
}

/// Returns the session's current status. If the command had to be proposed again, the session may
/// have ended since the first attempt.
fn current_status(service: &Service, session: &Session) -> SessionStatus {
    let now = service.cluster.now();
    let state = service.cluster.view().read();
    if state.has_record(session) {
        return state.session_status(session, now);
    }
    let current = state.session_by_rev(session.rev);
    state.session_status(current.as_deref().unwrap_or(session), now)
}

/// The cluster settings and time that apply to a new session.
pub struct StartContext {
    pub policy: Arc<Policy>,
    issuer: String,
    default_audience: String,
    pub now: Timestamp,
}

impl StartContext {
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
fn build_start_command(
    request: NewSession,
    generated_token: Option<[u8; 32]>,
    context: &StartContext,
    caller: &Caller,
) -> Start {
    let generated_token =
        generated_token.map(|bytes| hash_session_secret(&bytes, request.rotation));
    let has_custom_token = generated_token.is_none();
    Start {
        session_id: random::session_id(),
        token: generated_token
            .or(request.custom_token)
            .expect("the token is either generated or supplied"),
        user_id: request.user_id,
        client_id: caller.application().to_owned(),
        ttl_ms: request.ttl_ms,
        idle_timeout_ms: request.idle_timeout_ms,
        attributes: request.attributes,
        claims: request.claims,
        factors: request.factors,
        audience: request
            .audience
            .unwrap_or_else(|| vec![context.default_audience.clone()]),
        has_custom_token,
        anonymous_token: request.anonymous_token,
        previous_login: request.replaced_token.map(|token| PreviousLogin {
            token,
            allow_any_application: caller.can_access_all_sessions(),
            inherit_data: request.inherit_data,
        }),
        data: request.data,
        link: None,
        actor: None,
        rotation: request.rotation,
        sessions_per_user_max: request.sessions_per_user_max,
        restrictions: LoginRestrictions::default(),
        browser: None,
        is_provisional: request.is_provisional,
        tags: request.tags,
        max_age_ms: request.max_age_ms,
        request: request.request,
        sessions_per_user_tag: request.sessions_per_user_tag,
        data_changes: request.data_changes.map(Box::new),
    }
}

/// Fails if a login with these factors would already be past its maximum age.
pub(crate) fn check_factor_age(
    factors: &[Factor],
    max_age_ms: Option<u64>,
    context: &StartContext,
) -> Result<(), Problem> {
    let authenticated_at = factors.iter().map(|factor| factor.at).max();
    let max_ages = [context.policy.session_max_age_ms, max_age_ms];
    if let Some((at, age_ms)) = authenticated_at.zip(max_ages.into_iter().flatten().min())
        && context.now.ms_since(at) >= age_ms
    {
        return Err(Problem::new(
            Kind::AuthenticationTooOld,
            "factors: the newest factor is older than session_max_age_seconds or max_age_seconds; authenticate the user again",
        ));
    }
    Ok(())
}

/// Checks the combined size of a session's attributes and claims.
pub(crate) fn check_data_size(bytes: u64, policy: &Policy) -> Result<(), Problem> {
    let max = policy.session_data_max_bytes;
    if bytes <= max {
        return Ok(());
    }
    Err(Problem::new(
        Kind::DataTooLarge,
        format!(
            "attributes and claims total {bytes} bytes, but session_data_max_bytes allows {max}"
        ),
    ))
}

/// Checks that a session's JWTs will fit the overall size limit, which the limits on individual
/// fields do not guarantee.
pub(crate) fn check_jwt_size(
    service: &Service,
    content: JwtContent<'_>,
    context: &StartContext,
) -> Result<(), Problem> {
    if content.user_id.is_none() {
        // Anonymous sessions have no JWT.
        return Ok(());
    }
    let worst_case = JwtContent {
        rev: REV_MAX,
        changed_at: if content.changed_at > 0 { REV_MAX } else { 0 },
        ..content
    };
    jwt::signing_keys(service)?
        .check_jwt_size(worst_case, &context.issuer, &context.policy, context.now)
        .map_err(problems::mint_failed)
}
