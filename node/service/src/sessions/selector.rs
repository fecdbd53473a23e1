//! The selector, which says which sessions a call means. Every request is parsed into it once, and the
//! forms that are stored or published are derived from it in `selection.rs` and `revoke.rs`.
//!
//! A criterion that is missing selects more sessions, so one that is null or empty is an error.

use super::browser::BrowserId;
use super::versions::ExpectedVersions;
use crate::audit::{describe_session, redact_credential};
use crate::credential::{JWT_IN_TOKEN_FIELD, TOKEN_IN_JWT_FIELD};
use crate::error::Problem;
use crate::json::is_jwt;
use curfew_crypto::tokens::{RefreshToken, hash_presented_token, unverified_session_id};
use curfew_model::domain::{
    SESSION_TOKEN_PREFIX, Session, SessionId, Timestamp, TokenHash, check_tag, check_user_id,
};
use curfew_state::State;
use serde::{Deserialize, Deserializer};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub enum SessionSelector {
    Id(SessionId),
    /// The session with this ID, but only if it is at one of the expected versions.
    Version(SessionId, ExpectedVersions),
    Token(TokenHash),
    Jwt(String),
    /// The sessions of a user, tag, or provider. Only these can be listed or changed.
    Matching(Criteria),
    IssuedBefore(Timestamp),
    Application(String),
    /// A browser's sessions, and the single session that it presented.
    Browser(BrowserId, Option<Box<SessionSelector>>),
}

/// Conditions that a session must all meet. At least one of `user_id`, `tag`, and `provider` is set.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Criteria {
    pub user_id: Option<String>,
    pub tag: Option<String>,
    /// The name of an identity provider.
    pub provider: Option<String>,
    /// Matches this application and those that share its users.
    pub application: Option<String>,
    /// Whether the caller means every application, even unrelated ones.
    pub all_applications: bool,
    pub issued_before: Option<Timestamp>,
    pub except_session_id: Option<SessionId>,
}

/// What the caller does with the selected sessions, which determines the applications it can reach.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    List,
    Change,
    Revoke,
}

/// The fields of a request that make up a selector, before validation.
#[derive(Clone, Copy, Default)]
pub struct SelectorFields<'a> {
    pub session_id: Option<&'a str>,
    pub session_token: Option<&'a str>,
    pub session_jwt: Option<&'a str>,
    pub browser_id: Option<&'a str>,
    pub user_id: Option<&'a str>,
    pub tag: Option<&'a str>,
    pub provider: Option<&'a str>,
    pub application: Option<&'a str>,
    pub all_applications: bool,
    pub issued_before: Option<Timestamp>,
    pub except_session_id: Option<&'a str>,
}

/// Deserializes a criterion, which may be absent but not null.
pub fn not_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

impl SelectorFields<'_> {
    /// Parses the selector of a revocation.
    pub fn parse(self) -> Result<SessionSelector, Problem> {
        let has_subject = self.user_id.or(self.tag).or(self.provider).is_some();
        if !has_subject && (self.all_applications || self.except_session_id.is_some()) {
            return Err(Problem::invalid_field(
                "all_applications and except_session_id are allowed only with user_id, tag, or provider",
            ));
        }
        let session = self.parse_session()?;
        let browser = BrowserId::parse(self.browser_id)?;
        match (
            browser,
            session,
            has_subject,
            self.application,
            self.issued_before,
        ) {
            (Some(id), session, false, None, None) => {
                Ok(SessionSelector::Browser(id, session.map(Box::new)))
            }
            (Some(_), ..) => Err(Problem::invalid_field(
                "browser_id can be combined only with session_id, session_token, or session_jwt",
            )),
            (None, Some(session), false, None, None) => Ok(session),
            (None, None, true, ..) => self.parse_criteria().map(SessionSelector::Matching),
            (None, None, false, Some(name), None) => {
                not_empty("application", name).map(SessionSelector::Application)
            }
            (None, None, false, None, Some(time)) => Ok(SessionSelector::IssuedBefore(time)),
            _ => Err(not_exactly_one()),
        }
    }

    /// Parses a selector that must name a user, a tag, or a provider.
    pub fn parse_criteria(self) -> Result<Criteria, Problem> {
        if self.user_id.or(self.tag).or(self.provider).is_none() {
            return Err(Problem::invalid_field(
                "send at least one of user_id, tag, and provider",
            ));
        }
        if self.all_applications && self.application.is_some() {
            return Err(Problem::invalid_field(
                "all_applications is not allowed with application",
            ));
        }
        (self.tag.map_or(Ok(()), check_tag))
            .and(self.user_id.map_or(Ok(()), check_user_id))
            .map_err(|error| Problem::invalid_field(error.to_string()))?;
        let name = |field, text: Option<&str>| text.map(|text| not_empty(field, text)).transpose();
        Ok(Criteria {
            user_id: self.user_id.map(str::to_owned),
            tag: self.tag.map(str::to_owned),
            provider: name("provider", self.provider)?,
            application: name("application", self.application)?,
            all_applications: self.all_applications,
            issued_before: self.issued_before,
            except_session_id: (self.except_session_id.map(str::parse).transpose())
                .map_err(|error| Problem::invalid_field(format!("except_session_id: {error}")))?,
        })
    }

    fn parse_session(self) -> Result<Option<SessionSelector>, Problem> {
        Ok(Some(
            match (self.session_id, self.session_token, self.session_jwt) {
                (None, None, None) => return Ok(None),
                (Some(id), None, None) => SessionSelector::Id(parse_id(id)?),
                (None, Some(token), None) if is_jwt(token) => {
                    return Err(Problem::invalid_field(JWT_IN_TOKEN_FIELD));
                }
                (None, Some(token), None) => {
                    let token = not_empty("session_token", token)?;
                    let hash = RefreshToken::session_hash(&token);
                    SessionSelector::Token(hash.unwrap_or_else(|| hash_presented_token(&token)))
                }
                (None, None, Some(jwt)) if jwt.starts_with(SESSION_TOKEN_PREFIX) => {
                    return Err(Problem::invalid_field(TOKEN_IN_JWT_FIELD));
                }
                (None, None, Some(jwt)) => SessionSelector::Jwt(not_empty("session_jwt", jwt)?),
                _ => return Err(not_exactly_one()),
            },
        ))
    }
}

/// Parses the ID of a session to revoke. The error omits the text, which may be a credential.
pub fn parse_id(text: &str) -> Result<SessionId, Problem> {
    text.parse().map_err(|error| {
        Problem::invalid_field(format!(
            "session_id: {error}. Nothing was revoked. If the value is in the wrong field, send a user ID as user_id, or send a token as session_token"
        ))
    })
}

fn not_empty(field: &str, text: &str) -> Result<String, Problem> {
    if text.is_empty() {
        return Err(Problem::invalid_field(format!("{field} must not be empty")));
    }
    Ok(text.to_owned())
}

fn not_exactly_one() -> Problem {
    Problem::invalid_field(
        "send exactly one of session_id, session_token, session_jwt, user_id, tag, provider, \
         application and issued_before; user_id, tag and provider can also be combined with \
         each other and with the last two",
    )
}

impl SessionSelector {
    /// Returns the one session that the selector identifies, if this node knows it.
    pub(super) fn session(&self, state: &State) -> Option<Arc<Session>> {
        match self {
            Self::Id(id) | Self::Version(id, _) => state.session(id),
            Self::Token(hash) => state.session_to_revoke(hash),
            Self::Jwt(jwt) => state.session(&unverified_session_id(jwt)?),
            Self::Browser(_, presented) => presented.as_ref()?.session(state),
            Self::Matching(_) | Self::IssuedBefore(_) | Self::Application(_) => None,
        }
    }

    /// Describes the selector for the audit log. A credential is replaced with its session.
    pub fn describe(&self, state: &State) -> String {
        if let Some(session) = self.session(state) {
            return describe_session(&session);
        }
        match self {
            Self::Id(id) | Self::Version(id, _) => format!("session_id {id}"),
            Self::Token(_) | Self::Jwt(_) => "unknown credential".to_owned(),
            Self::Matching(criteria) => criteria.describe(),
            Self::Browser(_, None) => "browser".to_owned(),
            Self::Browser(_, Some(presented)) => presented.describe(state),
            Self::IssuedBefore(cutoff) => format!("issued_before {cutoff}"),
            Self::Application(name) => format!("application {}", redact_credential(name)),
        }
    }
}

impl Criteria {
    /// Selects the other sessions of a session's user.
    pub fn other_devices(session: &Session) -> Self {
        Self {
            user_id: Some(session.user().to_owned()),
            tag: None,
            provider: None,
            application: None,
            all_applications: false,
            issued_before: None,
            except_session_id: Some(session.id),
        }
    }

    /// Describes the criteria for the audit log.
    pub fn describe(&self) -> String {
        let text = |name, value: &Option<String>| {
            (value.as_deref()).map(|value| format!("{name} {}", redact_credential(value)))
        };
        let parts = [
            text("user_id", &self.user_id),
            text("tag", &self.tag),
            text("provider", &self.provider),
            self.except_session_id.map(|id| format!("except {id}")),
            self.issued_before.map(|at| format!("issued_before {at}")),
            text("application", &self.application),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join(" ")
    }
}
