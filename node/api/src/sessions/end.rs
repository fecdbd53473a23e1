//! Revokes sessions, selected by id, credential, user, application or start time.

use super::credential::{JWT_AS_TOKEN, TOKEN_AS_JWT};
use super::ended::{answer, ended};
use super::keep_receipt::{Subject, Target};
use super::search::Search;
use super::{find, input, jwt};
use crate::error::{Kind, Problem, problems};
use crate::format::etag::Expected;
use crate::format::json::{DateTime, JsonObject, is_jwt};
use crate::request::audit_note::open;
use crate::request::call::{Call, HandlerResult};
use crate::request::confirm::ConfirmLevel;
use crate::request::freshness::ReadConsistency;
use crate::request::handler::WriteRequest;
use crate::request::scope::ApiScope;
use crate::request::written::{AppliedWrite, Unwritten};
use curfew_base::telemetry::names;
use curfew_base::tokens::{claimed_session, hash_of_presented};
use curfew_core::command::{Refusal, Revoke, Selector, SessionVersion, UserSelector};
use curfew_core::domain::{Moment, SESSION_TOKEN_PREFIX, SessionId, TokenHash, check_reason};
use curfew_core::state::State;
use schemars::JsonSchema;
use serde::Deserialize;

/// `POST /v1/sessions/revoke`
pub(crate) struct RevokeSessions(CheckedRevoke);

impl WriteRequest for RevokeSessions {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let request = CheckedRevoke::read(call.body().await?)?;
        let target = request.target.shown(&call.shared.cluster.view().read());
        call.selects(
            Some(if request.dry_run {
                format!("{target} (dry run)")
            } else {
                target
            }),
            request.reason.as_ref(),
        );
        if request.dry_run {
            call.only_reads();
        }
        match &request.target {
            // This ends the sessions of all users, so the scope `sessions:revoke` is not enough.
            RevokeTarget::IssuedBefore(_) => call.caller.need(ApiScope::AdminWrite)?,
            RevokeTarget::Application(application) if application != call.caller.application() => {
                call.caller.need(ApiScope::AdminWrite)?
            }
            _ => {}
        }
        if !request.dry_run && call.query.get("consistency").is_some() {
            return Err(Problem::field(
                "consistency is allowed only with dry_run; a revocation is always strict",
            ));
        }
        Ok(Self(request))
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let CheckedRevoke {
            target,
            reason,
            confirm,
            dry_run,
        } = &self.0;
        let selector = match target {
            RevokeTarget::Application(application) => {
                return Search::Application(application)
                    .end(call, reason, *confirm, *dry_run)
                    .await;
            }
            RevokeTarget::User(user) if call.caller.own_sessions_only().is_some() => {
                return Search::User(user, None)
                    .end(call, reason, *confirm, *dry_run)
                    .await;
            }
            RevokeTarget::UserBefore(user, moment) => {
                return Search::User(user, Some(*moment))
                    .end(call, reason, *confirm, *dry_run)
                    .await;
            }
            RevokeTarget::Jwt(jwt) => {
                let of_whom = jwt::verify(&call.shared, jwt).await;
                Selector::SessionId(
                    of_whom
                        .map_err(|problem| in_body(&problem, "session_jwt"))?
                        .sid(),
                )
            }
            RevokeTarget::Id(id) => Selector::SessionId(*id),
            RevokeTarget::Token(token) => Selector::Token(*token),
            RevokeTarget::User(user) => Selector::User(user.clone()),
            RevokeTarget::IssuedBefore(moment) => Selector::IssuedBefore(*moment),
        };
        must_be_own(call, &selector, *dry_run).await?;
        if *dry_run {
            Err(rehearse(call, &selector).await?.into())
        } else {
            end(call, selector, reason, *confirm).await
        }
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let CheckedRevoke {
            target,
            reason,
            confirm,
            ..
        } = &self.0;
        let subject = target.of_receipt().map(|target| Subject {
            target,
            reason: reason.clone(),
        });
        ended(call, written, *confirm, &target.tag(), subject).await
    }
}

/// Checks that the caller may act on the selected session. If not, the response is that for an
/// unknown session: no session was ended.
pub(super) async fn must_be_own(
    call: &Call,
    selector: &Selector,
    dry_run: bool,
) -> Result<(), Unwritten> {
    if call.caller.own_sessions_only().is_none() {
        return Ok(());
    }
    // Another node may have started the session a moment ago.
    call.catch_up().await?;
    let is_of_others = {
        let state = call.shared.cluster.view().read();
        let session = match selector {
            Selector::SessionId(id) => state.session(id),
            Selector::Version(session) => state.session(&session.session_id),
            Selector::Token(token) => state.session_by_token(token),
            Selector::User(_) | Selector::IssuedBefore(_) | Selector::Listed(_) => None,
        };
        session.is_some_and(|session| !call.caller.may_act_on(&session))
    };
    if is_of_others {
        Err(answer(call, 0, call.shared.cluster.applied(), dry_run)?.into())
    } else {
        Ok(())
    }
}

/// `DELETE /v1/sessions/{session_id}`
pub(crate) struct EndSession {
    id: SessionId,
    expected: Expected,
    reason: Option<String>,
    confirm: ConfirmLevel,
}

impl WriteRequest for EndSession {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let (id, expected) = (
            find::id_or_nobodys(&call.part("session_id")?),
            Expected::read(call.headers())?,
        );
        let EndRequest {
            reason,
            confirm: in_body,
        } = call.optional_body().await?.read()?;
        let in_query = call
            .query
            .get("confirm")
            .map(|text| ConfirmLevel::parse(Some(text)))
            .transpose()?;
        if in_body
            .zip(in_query)
            .is_some_and(|(in_body, in_query)| in_body != in_query)
        {
            return Err(Problem::field(
                "confirm has different values in the body and in the query string; send one of them",
            ));
        }
        let reason = checked(reason)?;
        call.selects(None, reason.as_ref());
        Ok(Self {
            id,
            expected,
            reason,
            confirm: in_body.or(in_query).unwrap_or_default(),
        })
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        if self.expected.is_given() {
            // Compare with the current version in the cluster, not with an older one on this node.
            call.catch_up().await?;
        }
        let selector = self.selector(call)?;
        must_be_own(call, &selector, false).await?;
        let ended = end(call, selector, &self.reason, self.confirm).await;
        match ended {
            // A member with an earlier release cannot read a revocation that names a version.
            // `selector` has compared the version.
            Err(Unwritten::Refused(problem))
                if self.expected.is_given() && problem.kind() == Kind::Conflict =>
            {
                end(
                    call,
                    Selector::SessionId(self.id),
                    &self.reason,
                    self.confirm,
                )
                .await
            }
            ended => ended,
        }
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let subject = Subject {
            target: Target::Id(self.id),
            reason: self.reason.clone(),
        };
        ended(call, written, self.confirm, &self.id.0, Some(subject)).await
    }
}

impl EndSession {
    /// Selects the session; if the caller named versions, only in its current version.
    fn selector(&self, call: &Call) -> Result<Selector, Problem> {
        if !self.expected.is_given() {
            return Ok(Selector::SessionId(self.id));
        }
        let state = call.shared.cluster.view().read();
        let session = state
            .session(&self.id)
            .filter(|session| call.caller.may_act_on(session));
        let unknown =
            || Problem::new(Kind::VersionMismatch, find::unknown(self.id).detail()).for_good();
        let version = session.ok_or_else(unknown)?.version;
        if !self.expected.allows(version) {
            return Err(self.expected.mismatch("session", version).for_good());
        }
        Ok(Selector::Version(SessionVersion {
            session_id: self.id,
            version,
        }))
    }
}

/// Proposes a revocation.
pub(super) async fn end(
    call: &Call,
    selector: Selector,
    reason: &Option<String>,
    confirm: ConfirmLevel,
) -> Result<AppliedWrite, Unwritten> {
    let place = confirm.admit(&call.shared).await?;
    if place.is_some() {
        // The API key may have been revoked during the wait for a place.
        call.check_key()?;
    }
    let revoke = Revoke {
        selector,
        reason: reason.clone(),
        by: call.caller.name().to_owned(),
    };
    let done = call
        .shared
        .actors
        .end(revoke, call.keyed())
        .await
        .map_err(Problem::from)?;
    let written = AppliedWrite::of(done)?;
    metrics::counter!(names::SESSIONS_REVOKED_TOTAL).increment(written.count.unwrap_or(0));
    // If this revocation ended no session, the session was revoked before. That is confirmed too.
    Ok(written.confirmed_in(place))
}

/// Counts what a revocation would end, and ends nothing.
async fn rehearse(call: &Call, selector: &Selector) -> HandlerResult {
    call.wait_for_position().await?;
    let level = ReadConsistency::parse(call.query.get("consistency"), ReadConsistency::Strict)?;
    let counted = level.decide(call, |state, now| match selector {
        Selector::IssuedBefore(moment) if *moment > now => {
            Err(problems::refused(Refusal::InFuture(now)))
        }
        _ => Ok((state.count_revocable(selector, now), state.last_applied())),
    });
    let (revoked, index) = counted.await?;
    answer(call, revoked, index, true)
}

/// The sessions to revoke.
#[derive(Debug)]
enum RevokeTarget {
    Id(SessionId),
    Token(TokenHash),
    Jwt(String),
    User(UserSelector),
    /// The sessions of a user that started before a moment.
    UserBefore(UserSelector, Moment),
    IssuedBefore(Moment),
    Application(String),
}

impl RevokeTarget {
    /// What the log line shows as a keyed hash.
    fn tag(&self) -> Vec<u8> {
        match self {
            Self::Id(id) => id.0.to_vec(),
            Self::Token(hash) => hash.0.to_vec(),
            Self::Jwt(jwt) => claimed_session(jwt)
                .map(|id| id.0.to_vec())
                .unwrap_or_default(),
            Self::User(user) | Self::UserBefore(user, _) => user.user_id.as_bytes().to_vec(),
            Self::IssuedBefore(moment) => moment.0.to_be_bytes().to_vec(),
            Self::Application(application) => application.as_bytes().to_vec(),
        }
    }

    /// What a receipt shows.
    fn of_receipt(&self) -> Option<Target> {
        Some(match self {
            Self::Id(id) => Target::Id(*id),
            Self::Token(hash) => Target::Token(*hash),
            Self::Jwt(jwt) => Target::Id(claimed_session(jwt)?),
            Self::User(user) | Self::UserBefore(user, _) => Target::User(user.user_id.clone()),
            Self::IssuedBefore(_) => Target::All,
            Self::Application(application) => Target::Application(application.clone()),
        })
    }

    /// What the audit log shows. A credential is replaced by the id of its session.
    fn shown(&self, state: &State) -> String {
        let by_credential = |id: Option<SessionId>| {
            id.map_or_else(
                || "unknown credential".to_owned(),
                |id| format!("session_id {id}"),
            )
        };
        match self {
            Self::Id(id) => format!("session_id {id}"),
            Self::Token(hash) => {
                by_credential(state.session_by_token(hash).map(|session| session.id))
            }
            Self::Jwt(jwt) => by_credential(claimed_session(jwt)),
            Self::User(user) => user_shown(user),
            Self::UserBefore(user, moment) => {
                format!("{} issued_before {moment}", user_shown(user))
            }
            Self::IssuedBefore(moment) => format!("issued_before {moment}"),
            Self::Application(application) => format!("application {}", open(application)),
        }
    }
}

fn user_shown(
    UserSelector {
        user_id,
        except_session_id,
    }: &UserSelector,
) -> String {
    let except = except_session_id
        .map(|except| format!(" except {except}"))
        .unwrap_or_default();
    format!("user_id {}{except}", open(user_id))
}

/// Here a credential only selects a session. So an invalid one is a wrong value, not a failed
/// authentication.
fn in_body(problem: &Problem, member: &str) -> Problem {
    match problem.kind() {
        Kind::TokenInvalid => Problem::field(format!("{member}: {}", problem.detail())),
        kind => Problem::new(kind, problem.detail()),
    }
}

/// Options for ending a session.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct EndRequest {
    reason: Option<String>,
    confirm: Option<ConfirmLevel>,
}

/// The sessions to revoke, and options.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RevokeRequest {
    session_id: Option<String>,
    session_token: Option<String>,
    session_jwt: Option<String>,
    user_id: Option<String>,
    except_session_id: Option<String>,
    application: Option<String>,
    issued_before: Option<DateTime>,
    reason: Option<String>,
    confirm: Option<ConfirmLevel>,
    dry_run: Option<bool>,
}

/// A checked [`RevokeRequest`].
#[derive(Debug)]
pub(crate) struct CheckedRevoke {
    target: RevokeTarget,
    reason: Option<String>,
    confirm: ConfirmLevel,
    dry_run: bool,
}

impl CheckedRevoke {
    fn read(body: JsonObject) -> Result<Self, Problem> {
        let mut body: RevokeRequest = body.read()?;
        let (reason, confirm, dry_run) = (
            checked(body.reason.take())?,
            body.confirm.unwrap_or_default(),
            body.dry_run.unwrap_or(false),
        );
        if dry_run && confirm == ConfirmLevel::Everywhere {
            return Err(Problem::field(
                "confirm=everywhere is not allowed with dry_run, because a dry run revokes nothing",
            ));
        }
        Ok(Self {
            target: target(body)?,
            reason,
            confirm,
            dry_run,
        })
    }
}

fn checked(reason: Option<String>) -> Result<Option<String>, Problem> {
    // An empty form field is sent as an empty text.
    let reason = reason.filter(|reason| !reason.is_empty());
    reason
        .as_deref()
        .map_or(Ok(()), check_reason)
        .map_err(|error| Problem::field(error.to_string()))?;
    Ok(reason)
}

fn target(body: RevokeRequest) -> Result<RevokeTarget, Problem> {
    let RevokeRequest {
        session_id,
        session_token,
        session_jwt,
        user_id,
        except_session_id,
        application,
        issued_before,
        ..
    } = body;
    if except_session_id.is_some() && user_id.is_none() {
        return Err(Problem::field(
            "except_session_id is allowed only with user_id",
        ));
    }
    match (
        session_id,
        session_token,
        session_jwt,
        user_id,
        application,
        issued_before,
    ) {
        (Some(id), None, None, None, None, None) => {
            there("session_id", id).map(|id| RevokeTarget::Id(find::id_or_nobodys(&id)))
        }
        (None, Some(token), None, None, None, None) if is_jwt(&token) => {
            Err(Problem::field(JWT_AS_TOKEN))
        }
        (None, None, Some(jwt), None, None, None) if jwt.starts_with(SESSION_TOKEN_PREFIX) => {
            Err(Problem::field(TOKEN_AS_JWT))
        }
        (None, Some(token), None, None, None, None) => there("session_token", token)
            .map(|token| RevokeTarget::Token(hash_of_presented(&token))),
        (None, None, Some(jwt), None, None, None) => Ok(RevokeTarget::Jwt(jwt)),
        (None, None, None, Some(user_id), None, before) => {
            let user = user_selector(user_id, except_session_id.as_deref())?;
            Ok(match before {
                None => RevokeTarget::User(user),
                Some(DateTime(moment)) => RevokeTarget::UserBefore(user, moment),
            })
        }
        (None, None, None, None, Some(application), None) => {
            there("application", application).map(RevokeTarget::Application)
        }
        (None, None, None, None, None, Some(DateTime(moment))) => {
            Ok(RevokeTarget::IssuedBefore(moment))
        }
        _ => {
            let detail = "send exactly one of session_id, session_token, session_jwt, user_id, application and issued_before; only user_id and \
                          issued_before may stand together";
            Err(Problem::field(detail))
        }
    }
}

/// Refuses an empty name. An unknown name is no error, because there is nothing to revoke. But an
/// empty name is a mistake of the caller.
fn there(member: &str, text: String) -> Result<String, Problem> {
    if text.is_empty() {
        Err(Problem::field(format!("{member} must not be empty")))
    } else {
        Ok(text)
    }
}

fn user_selector(user_id: String, except: Option<&str>) -> Result<UserSelector, Problem> {
    let except_session_id = except
        .map(str::parse)
        .transpose()
        .map_err(|error| Problem::field(format!("except_session_id: {error}")))?;
    Ok(UserSelector {
        user_id: input::user_id(user_id)?,
        except_session_id,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::json;
    use curfew_base::tokens::SessionToken;
    use serde_json::{Value, json};

    fn read(body: &Value) -> Result<CheckedRevoke, Problem> {
        CheckedRevoke::read(json::parse_object(body.to_string().as_bytes())?)
    }

    fn refused(body: &Value) -> (Kind, String) {
        let problem = read(body).expect_err(&format!("{body} was accepted"));
        (problem.kind(), problem.detail().to_owned())
    }

    const MOMENT: &str = "2026-01-01T00:00:00.000Z";

    #[test]
    fn exactly_one_selector_is_required() {
        let (id, token) = (
            SessionId([1; 16]).to_string(),
            SessionToken::from_bytes([2; 32]).reveal(),
        );
        for body in [
            json!({"session_id": id}),
            json!({"session_token": token}),
            json!({"session_jwt": "x"}),
            json!({"user_id": "u"}),
            json!({"issued_before": MOMENT}),
            json!({"user_id": "u", "issued_before": MOMENT}),
        ] {
            assert!(read(&body).is_ok(), "{body}");
        }
        for body in [
            json!({}),
            json!({"session_id": id, "user_id": "u"}),
            json!({"session_id": id, "session_token": token}),
            json!({"session_jwt": "x", "user_id": "u"}),
            json!({"application": "a", "issued_before": MOMENT}),
        ] {
            assert!(refused(&body).1.contains("exactly one"), "{body}");
        }
    }

    #[test]
    fn malformed_session_id_counts_as_unknown() {
        let names = [
            "ses_x",
            "ses_AAAAAAAAAAAAAAAAAAAAAB",
            "9b0f3c5e-7b1b-4d38-9b3e-0c8f1c0f8a11",
            "unknown",
        ];
        let ids: Vec<_> = names
            .iter()
            .map(
                |name| match read(&json!({"session_id": name})).expect("a name").target {
                    RevokeTarget::Id(id) => id,
                    other => panic!("{other:?}"),
                },
            )
            .collect();
        assert!(
            ids.iter()
                .enumerate()
                .all(|(at, id)| !ids[..at].contains(id)),
            "{ids:?}"
        );
        assert!(matches!(
            read(&json!({"session_token": "cft_x"}))
                .expect("a token")
                .target,
            RevokeTarget::Token(_)
        ));
    }

    #[test]
    fn except_session_id_needs_a_user() {
        let id = SessionId([1; 16]).to_string();
        let request =
            read(&json!({"user_id": "u", "except_session_id": id, "reason": "logout", "confirm": "quorum", "dry_run": true})).expect("all of it");
        assert!(request.dry_run && request.reason.as_deref() == Some("logout"));
        assert!(
            matches!(request.target, RevokeTarget::User(user) if user.except_session_id == Some(SessionId([1; 16])))
        );
        assert!(
            refused(&json!({"session_id": id, "except_session_id": id}))
                .1
                .contains("user_id")
        );
    }

    #[test]
    fn contradictory_options_are_refused() {
        assert_eq!(
            refused(&json!({"user_id": "u", "confirm": "everywhere", "dry_run": true})).0,
            Kind::InvalidField
        );
        assert_eq!(
            refused(&json!({"user_id": "u", "started_before": MOMENT})).0,
            Kind::UnknownField
        );
        assert_eq!(refused(&json!({"issued_before": MOMENT, "except_session_id": SessionId([1; 16]).to_string()})).0, Kind::InvalidField);
    }

    #[test]
    fn error_names_the_field() {
        let id = SessionId([1; 16]).to_string();
        for (body, names) in [
            (json!({"session_id": ""}), "session_id"),
            (json!({"session_id": 7}), "session_id"),
            (json!({"session_token": ""}), "session_token"),
            (json!({"user_id": ""}), "user_id"),
            (
                json!({"user_id": "u", "except_session_id": "x"}),
                "except_session_id",
            ),
            (json!({"issued_before": "yesterday"}), "issued_before"),
            (json!({"session_id": id, "reason": "a\nb"}), "reason"),
            (
                json!({"session_id": id, "reason": "r".repeat(256)}),
                "reason",
            ),
            (json!({"session_id": id, "confirm": "all"}), "confirm"),
            (json!({"session_id": id, "dry_run": "yes"}), "dry_run"),
        ] {
            assert!(refused(&body).1.contains(names), "{body}");
        }
    }
}
