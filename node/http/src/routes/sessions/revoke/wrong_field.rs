//! Rejects a revocation that would miss its session because a value is in the wrong field. Error
//! messages omit the value, which may be a credential.

use curfew_crypto::tokens::{API_KEY_PREFIX, RefreshToken, SessionToken, hash_presented_token};
use curfew_model::domain::{ApiKeyId, SessionId};
use curfew_service::call::ServiceCall;
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::Problem;
use curfew_service::json::is_jwt;
use curfew_service::sessions::revoke::RevokeTarget;
use curfew_service::sessions::selection::SessionQuery;

/// A selector that may belong in another field.
#[derive(Debug)]
pub(crate) enum SuspectValue {
    /// It has the format of another field's values. Contains the remedy.
    Recognized(&'static str),
    /// It was sent as a session ID, but isn't one. A user ID or a custom token can have any format.
    NotSessionId(String),
}

impl SuspectValue {
    pub(crate) fn find(field: &str, value: &str) -> Option<Self> {
        let (right_field, remedy) = if value.parse::<SessionId>().is_ok() {
            ("session_id", "send a session ID as session_id")
        } else if SessionToken::parse(value).is_ok() || RefreshToken::parse(value).is_some() {
            ("session_token", "send a token as session_token")
        } else if is_jwt(value) {
            ("session_jwt", "send a JWT as session_jwt")
        } else if value.starts_with(API_KEY_PREFIX) || value.parse::<ApiKeyId>().is_ok() {
            ("", "to revoke an API key, run `curfew api-keys revoke`")
        } else {
            return (field == "session_id").then(|| Self::NotSessionId(value.to_owned()));
        };
        (field != right_field).then_some(Self::Recognized(remedy))
    }

    /// Fails unless the value is right for `target` after all, or identifies no session in any field.
    pub(crate) async fn check(
        &self,
        service: ServiceCall<'_>,
        target: &RevokeTarget,
    ) -> Result<(), Problem> {
        let matches = async |target: &RevokeTarget| {
            let count = Box::pin(service.count_revocable(target, ReadConsistency::Strict));
            count.await.map(|(totals, _)| totals.revoked > 0)
        };
        match self {
            Self::Recognized(remedy) if !matches(target).await? => Err(to_problem(remedy)),
            Self::Recognized(_) => Ok(()),
            Self::NotSessionId(value) => {
                let user = SessionQuery {
                    user_id: Some(value.clone()),
                    all_applications: true,
                    ..SessionQuery::default()
                };
                if matches(&RevokeTarget::Matching(user)).await? {
                    return Err(to_problem("send a user ID as user_id"));
                }
                match matches(&RevokeTarget::Token(hash_presented_token(value))).await? {
                    true => Err(to_problem("send a token as session_token")),
                    false => Ok(()),
                }
            }
        }
    }
}

pub(crate) fn to_problem(remedy: &str) -> Problem {
    Problem::invalid_field(format!(
        "nothing was revoked, because a value is in the wrong field; {remedy}"
    ))
}
