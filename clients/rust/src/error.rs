//! Errors, and the HTTP responses that represent them.

use curfew_verifier::{BuildError, Refused};
use serde::Deserialize;
use std::fmt;
use std::io::Write as _;

/// `BuildError::Connect` has only a message. These phrases identify causes that a retry can't fix.
const MISCONFIGURATIONS: [&str; 4] = [
    "API key",
    "its certificate",
    "CA certificates",
    "plain HTTP",
];

const LOGIN_PAGE_DELAY_SECONDS: u32 = 10;
const DATA_TOO_LARGE: &str = "session_data_too_large";
const SUPERSEDED_MESSAGE: &str =
    "Your access changed while this request was in progress. Try again.";
/// Errors that depend on one user's data, and so don't mean that the application is misconfigured.
const USER_DATA_ERRORS: [&str; 6] = [
    "attributes_too_large",
    "authentication_too_old",
    "body_too_large",
    "claims_too_large",
    DATA_TOO_LARGE,
    "user_id_invalid",
];

/// The category of an [`Error`], which determines how to handle it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The user is not logged in, or the session has ended (401).
    LoginRequired,
    /// The session is active, but the user must verify a factor (401).
    StepUpRequired,
    /// The request may be forged, or is not allowed during an impersonation (403).
    Forbidden,
    /// The session does not exist (404).
    NotFound,
    /// The request conflicts with the cluster's state, such as the user's session limit (409).
    Conflict,
    /// No node could handle the request, and it was not applied (503). Don't log the user out.
    Unavailable,
    /// A write may or may not have been applied (503).
    OutcomeUnknown,
    /// The application's settings, API key, or request are invalid, or one user's data exceeds a
    /// limit, as with the code `claims_too_large` (500).
    Invalid,
}

/// An error from Curfew. A handler can return it to send a problem document (RFC 9457). It never
/// contains a credential.
#[derive(Clone)]
pub struct Error {
    pub(crate) kind: ErrorKind,
    code: String,
    message: String,
    /// Step-up parameters for `WWW-Authenticate` (RFC 9470).
    pub(crate) challenge: Box<str>,
    /// The login page, if the response leads there.
    pub(crate) location: Option<Box<str>>,
    /// Whether the browser shows this error before it goes to `location`.
    delays_redirect: bool,
    /// Whether a newer login or a step-up replaced the rejected token, if a node has said so.
    pub(crate) is_replaced: Option<bool>,
    pub(crate) end_reason: Option<Box<EndReason>>,
    pub(crate) operation: Option<Box<OperationDetails>>,
}

/// The fields of a node's error that concern a revocation or change of many sessions.
#[derive(Clone, Deserialize)]
pub(crate) struct OperationDetails {
    pub(crate) superseded_by: Option<SupersededBy>,
    pub(crate) in_progress: Option<Progress>,
}

#[derive(Clone, Deserialize)]
pub(crate) struct SupersededBy {
    pub(crate) position: String,
    pub(crate) age_ms: u64,
    /// The operation's cluster time.
    pub(crate) at_ms: u64,
    /// `revocation` or `change`.
    pub(crate) kind: String,
}

#[derive(Clone, Deserialize)]
pub(crate) struct Progress {
    pub(crate) sessions: u64,
}

/// When and why a session ended. Log it, but don't show it to the user.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct EndReason {
    /// The session's ID.
    pub session_id: String,
    /// The user, or `None` for an anonymous session.
    pub user_id: Option<String>,
    /// When the session ended, in RFC 3339 format.
    pub at: String,
    /// `revoked`, `limit_eviction`, `idle`, or `absolute`.
    pub cause: String,
    /// The reason that was given for a revocation.
    pub reason: Option<String>,
}

impl Error {
    /// Returns the category.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the stable error code, such as `session_revoked`.
    pub fn code(&self) -> &str {
        &self.code
    }

    /// Returns why the session ended, if a node rejected its credential. In a handler, use
    /// [`Session::end_reason`](crate::Session::end_reason), which also covers rejections from memory.
    pub fn end_reason(&self) -> Option<&EndReason> {
        self.end_reason.as_deref()
    }

    /// Returns the HTTP status to send to your application's user.
    pub fn status(&self) -> u16 {
        match self.kind {
            _ if self.location.is_some() && !self.delays_redirect => 303,
            ErrorKind::LoginRequired | ErrorKind::StepUpRequired => 401,
            ErrorKind::Forbidden => 403,
            ErrorKind::NotFound => 404,
            ErrorKind::Conflict => 409,
            ErrorKind::Invalid => 500,
            ErrorKind::Unavailable | ErrorKind::OutcomeUnknown => 503,
        }
    }

    pub(crate) fn new(kind: ErrorKind, code: &str, message: impl fmt::Display) -> Self {
        Self {
            kind,
            code: code.to_owned(),
            message: message.to_string(),
            challenge: Box::default(),
            location: None,
            delays_redirect: false,
            is_replaced: None,
            end_reason: None,
            operation: None,
        }
    }

    pub(crate) fn settings(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Invalid, "invalid_settings", message)
    }

    pub(crate) fn invalid_field(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Invalid, "invalid_field", message)
    }

    pub(crate) fn invalid_data(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Invalid, "session_data_invalid", message)
    }

    pub(crate) fn foreign_data() -> Self {
        Self::invalid_data("the session's data was not written by a Curfew SDK")
    }

    /// Converts a node's error to the one that a data method returns.
    pub(crate) fn into_data_error(self) -> Self {
        let is_overtaken = matches!(self.code(), "browser_logged_in" | "browser_logged_out");
        if is_overtaken || self.has_session_ended() || self.code == "session_not_found" {
            let message =
                "The data was not saved, because the session has ended or was replaced. Try again.";
            return Self {
                is_replaced: Some(is_overtaken || self.is_replaced == Some(true)),
                end_reason: self.end_reason,
                ..Self::new(ErrorKind::LoginRequired, "session_revoked", message)
            };
        }
        if self.code == "body_too_large" || self.message.contains("session_data_max_bytes") {
            let message =
                "the session's data is too large; store less, or raise session_data_max_bytes";
            return Self::new(ErrorKind::Invalid, DATA_TOO_LARGE, message);
        }
        match self.code() {
            "conflict" => Self::foreign_data(),
            _ => self,
        }
    }

    /// A node's message suggests that the session is gone, but it stays active after a step-up.
    pub(crate) fn into_token_error(mut self) -> Self {
        if self.code == "session_not_found" {
            self.message = "the session token is unknown or was replaced; log in again".into();
        }
        self
    }

    pub(crate) fn wrong_audience(actual: &[String]) -> Self {
        let audience = actual.join(" or ");
        Self::settings(format!(
            "the session has a different audience; set CURFEW_AUDIENCE to {audience}"
        ))
    }

    /// Drops a node's message, which describes only the last attempt and may deny any change.
    pub(crate) fn into_outcome_unknown(self) -> Self {
        let mut message = "the write may or may not have been applied".to_owned();
        if self.code == "no_answer" {
            message = format!("{message}: {}", self.message);
        }
        Self::new(ErrorKind::OutcomeUnknown, &self.code, message)
    }

    pub(crate) fn unavailable(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Unavailable, "no_answer", message)
    }

    pub(crate) fn missing_token() -> Self {
        Self::new(ErrorKind::LoginRequired, "token_missing", "log in first")
    }

    /// Shows the message as plain text before the browser goes to the login page, if there is one.
    pub(crate) fn with_delayed_redirect(mut self, location: Option<Box<str>>) -> Self {
        self.delays_redirect = location.is_some();
        self.location = location;
        self
    }

    pub(crate) fn cross_site() -> Self {
        let message = "a page on another site sent this request; if that site is yours, add it to trusted_origins";
        Self::new(ErrorKind::Forbidden, "cross_site_request", message)
    }

    pub(crate) fn requires_login(&self) -> bool {
        self.kind == ErrorKind::LoginRequired
    }

    pub(crate) fn has_session_ended(&self) -> bool {
        matches!(self.code(), "session_revoked" | "session_expired")
    }

    /// Returns the response's headers and body, which don't reveal addresses or settings.
    pub(crate) fn render(&self) -> (Vec<(&'static str, String)>, String) {
        let content_type = if self.delays_redirect {
            "text/plain"
        } else {
            "application/problem+json"
        };
        let mut headers = vec![
            ("content-type", content_type.to_owned()),
            ("cache-control", "no-store".to_owned()),
        ];
        headers.extend(self.location.as_deref().map(|url| {
            if self.delays_redirect {
                ("refresh", format!("{LOGIN_PAGE_DELAY_SECONDS}; url={url}"))
            } else {
                ("location", url.to_owned())
            }
        }));
        let (code, detail) = match self.status() {
            401 => {
                headers.push(("www-authenticate", self.www_authenticate()));
                (self.code(), self.message.as_str())
            }
            500 if USER_DATA_ERRORS.contains(&self.code()) => {
                warn(self);
                (self.code(), self.message.as_str())
            }
            500 => {
                warn(self);
                (
                    "internal",
                    "the server cannot use sessions; see its log for the cause",
                )
            }
            503 => {
                headers.push(("retry-after", "1".to_owned()));
                (
                    self.code(),
                    "sessions are temporarily unavailable; try again",
                )
            }
            409 if self.code == "request_superseded" => (self.code(), SUPERSEDED_MESSAGE),
            _ => (self.code(), self.message.as_str()),
        };
        if self.delays_redirect {
            return (headers, detail.to_owned());
        }
        let body = serde_json::json!({"status": self.status(), "code": code, "detail": detail});
        (headers, body.to_string())
    }

    fn www_authenticate(&self) -> String {
        let error = match self.kind {
            ErrorKind::StepUpRequired => "insufficient_user_authentication",
            _ if self.code == "token_missing" => return "Bearer".to_owned(),
            _ => "invalid_token",
        };
        format!(
            r#"Bearer error="{error}", error_description="{}"{}"#,
            self.code, self.challenge
        )
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message, self.code)
    }
}

/// Rust prints this format when `main` returns an error.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {self}", self.kind)
    }
}

impl std::error::Error for Error {}

impl From<Refused> for Error {
    fn from(rejection: Refused) -> Self {
        let kind = match rejection {
            Refused::Stale { .. } => ErrorKind::Unavailable,
            _ => ErrorKind::LoginRequired,
        };
        Self::new(kind, rejection.code(), &rejection)
    }
}

impl From<BuildError> for Error {
    fn from(error: BuildError) -> Self {
        match &error {
            BuildError::Connect(cause)
                if !MISCONFIGURATIONS.iter().any(|text| cause.contains(text)) =>
            {
                Self::new(ErrorKind::Unavailable, "connect_failed", error)
            }
            _ => Self::settings(error),
        }
    }
}

/// Logs a warning, or prints it if the application has no logger.
pub(crate) fn warn(message: impl fmt::Display) {
    if log::max_level() == log::LevelFilter::Off {
        let _ = writeln!(std::io::stderr(), "curfew: {message}");
    } else {
        log::warn!(target: "curfew_sessions", "{message}");
    }
}
