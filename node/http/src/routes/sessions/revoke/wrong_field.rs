//! Rejects a revocation that would miss its session because a value is in the wrong field. Error
//! messages omit the value, which may be a credential.

use curfew_crypto::tokens::{API_KEY_PREFIX, RefreshToken, SessionToken};
use curfew_model::domain::{ApiKeyId, SessionId};
use curfew_service::error::Problem;
use curfew_service::json::is_jwt;

/// Returns an error if the value has the format of another field's values. A user ID or a custom
/// token can have any format, so in those fields the error applies only if nothing matches.
pub(super) fn find_wrong_field(field: &str, value: &str) -> Option<Problem> {
    let (right_field, remedy) = if value.parse::<SessionId>().is_ok() {
        ("session_id", "send a session ID as session_id")
    } else if SessionToken::parse(value).is_ok() || RefreshToken::parse(value).is_some() {
        ("session_token", "send a token as session_token")
    } else if is_jwt(value) {
        ("session_jwt", "send a JWT as session_jwt")
    } else if value.starts_with(API_KEY_PREFIX) || value.parse::<ApiKeyId>().is_ok() {
        ("", "to revoke an API key, run `curfew api-keys revoke`")
    } else {
        return None;
    };
    (field != right_field).then(|| {
        Problem::invalid_field(format!(
            "nothing was revoked, because a value is in the wrong field; {remedy}"
        ))
    })
}
