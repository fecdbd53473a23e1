//! Revokes sessions, selected by ID, credential, user, application, or creation time.

use super::ended::{EndedSessions, answer, ended, session_id_warning};
use super::input;
use super::keep_receipt::{ReceiptSubject, ReceiptTarget};
use super::store_report::StoreReport;
use crate::format::etag;
use crate::request::call::{Call, HandlerResult};
use crate::request::confirm::ConfirmLevel;
use crate::request::handler::{Unwritten, WriteRequest};
use curfew_crypto::tokens::{RefreshToken, claimed_session, hash_of_presented};
use curfew_model::command::UserSelector;
use curfew_model::domain::{SESSION_TOKEN_PREFIX, check_reason};
use curfew_service::consistency::ReadConsistency;
use curfew_service::credential::{JWT_AS_TOKEN, TOKEN_AS_JWT};
use curfew_service::error::Problem;
use curfew_service::find;
use curfew_service::json::{DateTime, JsonObject, is_jwt};
use curfew_service::sessions::end::RevokeTarget;
use curfew_service::sessions::search::UserFilter;
use curfew_service::write::AppliedWrite;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `POST /v1/sessions/revoke`
pub(crate) struct RevokeSessions(CheckedRevoke);

impl WriteRequest for RevokeSessions {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let request = CheckedRevoke::read(call.body().await?)?;
        let target = request.target.shown(&call.service().state());
        let dry_run = if request.dry_run { " (dry run)" } else { "" };
        call.selects(Some(target + dry_run), request.reason.as_ref());
        if request.dry_run {
            call.only_reads();
        }
        call.service().may_end(&request.target)?;
        if !request.dry_run && call.query.get("consistency").is_some() {
            return Err(Problem::field(
                "consistency is allowed only with dry_run; a revocation is always strict",
            ));
        }
        Ok(Self(request))
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        self.0.act(call).await
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        self.0.answer(call, written).await
    }
}

/// `DELETE /v1/sessions/{session_id}`
pub(crate) struct EndSession(CheckedRevoke);

impl WriteRequest for EndSession {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let id = call.part("session_id")?;
        let warning = session_id_warning(&id);
        let id = find::id_or_nobodys(&id);
        let target = match etag::if_match(call.headers())? {
            expected if expected.is_given() => RevokeTarget::Version(id, expected),
            _ => RevokeTarget::Id(id),
        };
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
                "confirm has different values in the body and the query string; send only one of them",
            ));
        }
        let reason = checked_reason(reason)?;
        call.selects(None, reason.as_ref());
        Ok(Self(CheckedRevoke {
            target,
            reason,
            confirm: in_body.or(in_query).unwrap_or_default(),
            dry_run: false,
            warning,
        }))
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        self.0.act(call).await
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        self.0.answer(call, written).await
    }
}

impl CheckedRevoke {
    async fn act(&self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let (service, reason) = (call.service(), self.reason.as_deref());
        if !self.dry_run {
            return Ok(service
                .end(&self.target, reason, self.confirm.confirms())
                .await?);
        }
        call.wait_for_position().await?;
        let level = ReadConsistency::parse(call.query.get("consistency"), ReadConsistency::Strict)?;
        let (revoked, index) = service.count_revocable(&self.target, level).await?;
        Err(answer(call, self.counted(call, revoked, None).await, index, true)?.into())
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let subject = receipt_target(&self.target).map(|target| ReceiptSubject {
            target,
            reason: self.reason.clone(),
        });
        let counted = self
            .counted(call, written.count.unwrap_or(0), Some(&written))
            .await;
        ended(
            call,
            written,
            counted,
            self.confirm,
            &target_tag(&self.target),
            subject,
        )
        .await
    }

    async fn counted(
        &self,
        call: &Call,
        revoked: u64,
        written: Option<&AppliedWrite>,
    ) -> EndedSessions {
        let RevokeTarget::User(user, only) = &self.target else {
            return EndedSessions {
                revoked,
                warning: self.warning,
                ..EndedSessions::default()
            };
        };
        let service = call.service();
        let applications = service
            .count_by_application((user, only), revoked, written)
            .await;
        let state = service.state();
        let reached = (state.stored_counts().keys()).filter(|it| {
            only.allows_application(&state, it) && call.caller.has_users_of(&state, it)
        });
        let may_hide_the_user = |report: &StoreReport| {
            let sees_none =
                report.with_user == 0 && !applications.contains_key(&report.application);
            sees_none
                || report.reading_again
                || report.unreadable > 0
                || revoked == 0 && report.may_hide_a_login()
        };
        let reports = reached.map(|it| StoreReport::new(&state, it));
        EndedSessions {
            revoked,
            stored_sessions: reports.filter(may_hide_the_user).collect(),
            applications: Some(applications),
            warning: None,
        }
    }
}

/// Returns the bytes that identify the target in the request log, which records only their keyed
/// hash.
pub(super) fn target_tag(target: &RevokeTarget) -> Vec<u8> {
    match target {
        RevokeTarget::Id(id) | RevokeTarget::Version(id, _) => id.0.to_vec(),
        RevokeTarget::Token(hash) => hash.0.to_vec(),
        RevokeTarget::Jwt(jwt) => claimed_session(jwt)
            .map(|id| id.0.to_vec())
            .unwrap_or_default(),
        RevokeTarget::User(user, _) => user.user_id.as_bytes().to_vec(),
        RevokeTarget::IssuedBefore(moment) => moment.0.to_be_bytes().to_vec(),
        RevokeTarget::Application(application) => application.as_bytes().to_vec(),
    }
}

fn receipt_target(target: &RevokeTarget) -> Option<ReceiptTarget> {
    Some(match target {
        RevokeTarget::Id(id) | RevokeTarget::Version(id, _) => ReceiptTarget::Id(*id),
        RevokeTarget::Token(hash) => ReceiptTarget::Token(*hash),
        RevokeTarget::Jwt(jwt) => ReceiptTarget::Id(claimed_session(jwt)?),
        RevokeTarget::User(user, _) => ReceiptTarget::User(user.user_id.clone()),
        RevokeTarget::IssuedBefore(_) => ReceiptTarget::All,
        RevokeTarget::Application(application) => ReceiptTarget::Application(application.clone()),
    })
}

/// Options for revoking a session.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct EndRequest {
    /// The reason for the revocation, which verifiers receive in the revocation feed.
    reason: Option<String>,
    confirm: Option<ConfirmLevel>,
}

/// The sessions to revoke, and options.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeRequest {
    /// Revokes one session. Send exactly one of `session_id`, `session_token`, `session_jwt`,
    /// `user_id`, `application`, and `issued_before`. As an exception, `user_id` can be combined
    /// with the last two.
    pub session_id: Option<String>,
    /// Revokes the session that this token belongs to.
    pub session_token: Option<String>,
    /// Revokes the session that this JWT belongs to.
    pub session_jwt: Option<String>,
    /// Revokes all of this user's sessions.
    pub user_id: Option<String>,
    /// With `user_id`, a session to keep active.
    pub except_session_id: Option<String>,
    /// Revokes all sessions created by this application's API keys. Use it after a key has leaked,
    /// and revoke the key first. To revoke the sessions of a different application, the API key
    /// also needs `admin:write`.
    ///
    /// When combined with `user_id`, this must be a registered application. The user's sessions are
    /// then revoked in that application and in the applications that share its users.
    pub application: Option<String>,
    /// Revokes all sessions created before this time, which also requires `admin:write`. When
    /// combined with `user_id`, it revokes only that user's sessions and does not require
    /// `admin:write`.
    pub issued_before: Option<DateTime>,
    /// The reason for the revocation, which verifiers receive in the revocation feed.
    pub reason: Option<String>,
    /// How far the revocation must propagate before the node responds. The default is `quorum`.
    pub confirm: Option<ConfirmLevel>,
    /// If `true`, only counts the sessions. With the `consistency=local` parameter, the node counts
    /// them from its local state.
    pub dry_run: Option<bool>,
}

/// A validated [`RevokeRequest`].
#[derive(Debug)]
pub(crate) struct CheckedRevoke {
    target: RevokeTarget,
    reason: Option<String>,
    confirm: ConfirmLevel,
    dry_run: bool,
    warning: Option<&'static str>,
}

impl CheckedRevoke {
    fn read(body: JsonObject) -> Result<Self, Problem> {
        let mut body: RevokeRequest = body.read()?;
        let (reason, confirm, dry_run) = (
            checked_reason(body.reason.take())?,
            body.confirm.unwrap_or_default(),
            body.dry_run.unwrap_or(false),
        );
        if dry_run && confirm == ConfirmLevel::Everywhere {
            return Err(Problem::field(
                "confirm=everywhere is not allowed with dry_run, because a dry run revokes nothing",
            ));
        }
        Ok(Self {
            warning: body.session_id.as_deref().and_then(session_id_warning),
            target: target(body)?,
            reason,
            confirm,
            dry_run,
        })
    }
}

fn checked_reason(reason: Option<String>) -> Result<Option<String>, Problem> {
    // An empty form field is sent as an empty string.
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
            not_empty("session_id", id).map(|id| RevokeTarget::Id(find::id_or_nobodys(&id)))
        }
        (None, Some(token), None, None, None, None) if is_jwt(&token) => {
            Err(Problem::field(JWT_AS_TOKEN))
        }
        (None, None, Some(jwt), None, None, None) if jwt.starts_with(SESSION_TOKEN_PREFIX) => {
            Err(Problem::field(TOKEN_AS_JWT))
        }
        (None, Some(token), None, None, None, None) => {
            not_empty("session_token", token).map(|token| {
                RevokeTarget::Token(
                    RefreshToken::session_hash(&token).unwrap_or_else(|| hash_of_presented(&token)),
                )
            })
        }
        (None, None, Some(jwt), None, None, None) => Ok(RevokeTarget::Jwt(jwt)),
        (None, None, None, Some(user_id), application, before) => {
            let user = user_selector(user_id, except_session_id.as_deref())?;
            let application = application.map(|name| not_empty("application", name));
            let only = UserFilter {
                before: before.map(|DateTime(moment)| moment),
                application: application.transpose()?,
            };
            Ok(RevokeTarget::User(user, only))
        }
        (None, None, None, None, Some(application), None) => {
            not_empty("application", application).map(RevokeTarget::Application)
        }
        (None, None, None, None, None, Some(DateTime(moment))) => {
            Ok(RevokeTarget::IssuedBefore(moment))
        }
        _ => {
            let detail = "send exactly one of session_id, session_token, session_jwt, user_id, \
                          application and issued_before; user_id can also be combined with \
                          application and issued_before";
            Err(Problem::field(detail))
        }
    }
}

/// Rejects an empty selector, which indicates a bug in the caller. An unknown selector is not an
/// error, because there is simply nothing to revoke.
fn not_empty(member: &str, text: String) -> Result<String, Problem> {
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
    use curfew_crypto::tokens::SessionToken;
    use curfew_model::domain::SessionId;
    use curfew_service::error::Kind;
    use curfew_service::json;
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
            matches!(request.target, RevokeTarget::User(user, _) if user.except_session_id == Some(SessionId([1; 16])))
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
