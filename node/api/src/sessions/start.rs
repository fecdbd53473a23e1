//! Starts a session.

use super::credential::SessionCredential;
use super::input::{self, NewSession, StartRequest};
use super::jwt;
use super::shape::{SessionAnswer, with_session_token};
use crate::error::{Kind, Problem, problems};
use crate::format::etag;
use crate::request::call::{Call, Caller, HandlerResult, about};
use crate::request::context::ApiContext;
use crate::request::handler::WriteRequest;
use crate::request::kept_responses::{NewResponse, ResponseTerms};
use crate::request::written::{AppliedWrite, FoundSession, Unwritten};
use actix_web::HttpResponse;
use actix_web::http::header::{ContentType, ETAG, LOCATION};
use bytes::Bytes;
use curfew_base::dice;
use curfew_base::telemetry::names;
use curfew_base::tokens::{Mint, Minted, SessionToken};
use curfew_core::command::{Outcome, Refusal, Start, StartActor};
use curfew_core::domain::{Moment, Policy, Session, SessionStatus};
use std::borrow::Cow;
use std::sync::Arc;

/// The largest start index that a JWT can carry exactly; no log reaches it. Used to check whether
/// the JWTs of a session fit, before the session has an index.
pub(super) const REV_MAX: u64 = (1 << 53) - 1;

/// `POST /v1/sessions`
pub(crate) struct StartSession(StartRequest);

impl WriteRequest for StartSession {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let request = StartRequest::read(call.body_with_data("data").await?)?;
        if let Some((actor, user_id)) = request.actor() {
            actor.note(call, user_id, None);
        }
        Ok(Self(request))
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let rules = StartRules::of(&call.shared)?;
        let new = NewSession::of(self.0.clone(), &rules.policy, rules.now)?;
        let actor = match self.0.actor() {
            Some((asked, user_id)) => {
                let actor = asked.find(call, user_id).await?;
                asked.note(call, user_id, Some(&actor));
                Some(actor)
            }
            None => None,
        };
        let made = new.own_token.is_none().then(dice::token_bytes);
        let name = made
            .as_ref()
            .map_or_else(|| call.keyed(), |made| call.keyed_showing(made));
        let start = Start {
            actor: actor.as_ref().map(|actor| StartActor {
                session_id: actor.session_id,
                reason: actor.reason.clone(),
            }),
            ..start(new, made, &rules, &call.caller)
        };
        let draft = Session {
            actor,
            ..draft(&start, &rules)
        };
        must_hold_data(&draft, &rules.policy)?;
        must_fit(&call.shared, &draft, &rules)?;
        let done = call
            .shared
            .actors
            .start(start, name)
            .await
            .map_err(Problem::from)?;
        match done.outcome {
            Outcome::Refused(Refusal::AboveCap(cap_ms)) => {
                let problem = input::above_cap("a lifetime in seconds", cap_ms);
                return Err(Unwritten::RefusedByAll(problem));
            }
            Outcome::Refused(Refusal::Taken(())) if made.is_none() => {
                return Err(Unwritten::RefusedByAll(token_taken()));
            }
            _ => {}
        }
        let written = AppliedWrite::of(done)?.showing(made);
        metrics::counter!(names::SESSIONS_STARTED_TOTAL).increment(1);
        let session = written.session()?.session.clone();
        let (status, now) = (at_present(&call.shared, &session), session.started_at);
        Ok(written.with_session(FoundSession { session, status }, now))
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let token = match self.0.own_token() {
            Some(own) => own.to_owned(),
            None => SessionToken::from_bytes(written.must_have_shown()?).reveal(),
        };
        let FoundSession { session, status } = written.session()?;
        let terms = ResponseTerms::of(&call.shared.cluster.view().read());
        let minted = first_jwt(call, &written)?;
        let mut answer = SessionAnswer::of(session, status)?;
        if let Some(minted) = &minted {
            answer = answer.with_jwt(minted);
        }
        let without_token = Bytes::from(answer.body()?);
        let body = with_session_token(&without_token, &token);
        if minted.is_some() && matches!(status, SessionStatus::Active) {
            // If the session token is presented soon, the response has the same JWT.
            let credential = SessionCredential::token(&token)?;
            let said = NewResponse {
                credential: &credential.name(),
                at: written.now,
                until: Moment(u64::MAX),
                session,
                minted: minted.as_ref(),
                body: &without_token,
            };
            let state = call.shared.cluster.view().read();
            call.shared.kept_responses.keep_new(&state, terms, &said);
        }
        let mut head = HttpResponse::Created();
        head.insert_header((LOCATION, format!("/v1/sessions/{}", session.id)))
            .insert_header((ETAG, etag::of_version(session.version)));
        let mut response = head.content_type(ContentType::json()).body(body);
        about(&mut response, &session.id.0);
        Ok(response)
    }
}

/// The JWT of a new session. A visitor who has not logged in gets none.
///
/// Every user gets one, even if the session has ended in the meantime, perhaps because its user
/// started another one. That JWT is already revoked. Its lifetime counts from the start of the
/// session, so it cannot outlive the record of the revocation, whether this node has seen the
/// revocation or not.
fn first_jwt(call: &Call, written: &AppliedWrite) -> Result<Option<Minted>, Problem> {
    let FoundSession { session, status } = written.session()?;
    let is_active = matches!(status, SessionStatus::Active);
    if session.user_id.is_none() || (written.is_repeated && !is_active) {
        return Ok(None);
    }
    // The session gets an actor when it is used, not before: most sessions are not used again for
    // minutes.
    let minted = call.shared.actors.jwt_apart(session, None, written.now);
    minted
        .map(Some)
        .map_err(|cause| problems::after_done("the session was started", cause))
}

/// The error when the application has chosen the token of another active session.
fn token_taken() -> Problem {
    Problem::new(
        Kind::TokenTaken,
        "another active session has this session_token; nothing was done. Choose another one, or end that session first",
    )
}

/// The current status of the session. If the start had to be proposed again, the session may have
/// ended since the first try.
fn at_present(shared: &ApiContext, session: &Session) -> SessionStatus {
    let now = shared.cluster.now();
    let state = shared.cluster.view().read();
    if state.has_record(session) {
        return state.session_status(session, now);
    }
    let present = state.session_by_rev(session.rev);
    state.session_status(present.as_deref().unwrap_or(session), now)
}

/// What a new session takes from the cluster.
pub(super) struct StartRules {
    pub(super) policy: Arc<Policy>,
    issuer: String,
    default_audience: String,
    pub(super) now: Moment,
}

impl StartRules {
    pub(super) fn of(shared: &ApiContext) -> Result<Self, Problem> {
        let now = shared.cluster.now();
        let state = shared.cluster.view().read();
        let cluster = state.cluster().ok_or_else(problems::not_formed)?;
        Ok(Self {
            policy: state.policy().clone(),
            issuer: state.issuer().unwrap_or_default().to_owned(),
            default_audience: cluster.default_audience.clone(),
            now,
        })
    }
}

/// `made` are the bytes of the session token, unless the application has chosen one.
fn start(new: NewSession, made: Option<[u8; 32]>, rules: &StartRules, caller: &Caller) -> Start {
    let made = made.map(|bytes| SessionToken::from_bytes(bytes).hash());
    let own_token = made.is_none();
    Start {
        session_id: dice::session_id(),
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
        data: new.data,
        actor: None,
    }
}

/// Checks the data that an application stores with a session, before the session starts or its data
/// changes.
pub(super) fn must_hold_data(session: &Session, policy: &Policy) -> Result<(), Problem> {
    let (bytes, max) = (session.data_bytes(), policy.session_data_max_bytes);
    if bytes <= max {
        return Ok(());
    }
    Err(Problem::field(format!(
        "attributes and claims have {bytes} bytes together, and session_data_max_bytes allows {max}"
    )))
}

/// Checks that the JWTs of a session can be made, before it starts or changes. Claims, audience and
/// user id each have a limit, but the whole JWT has one too.
pub(super) fn must_fit(
    shared: &ApiContext,
    draft: &Session,
    rules: &StartRules,
) -> Result<(), Problem> {
    if draft.user_id.is_none() {
        // A visitor's session has no JWT.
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
    jwt::keys(shared)?.fits(mint).map_err(problems::not_minted)
}

/// The session as it would start, for [`must_fit`].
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
    }
}
