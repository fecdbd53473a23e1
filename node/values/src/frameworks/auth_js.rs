//! Auth.js with its unstorage and Upstash adapters. Account records also have a `userId`.

use crate::fields::{Fields, ROOT, Value};
use crate::names::AUTH_JS_SESSIONS;

/// Whether the key ends with the session prefix and the value's `sessionToken`.
pub(super) fn is_session(fields: &Fields) -> bool {
    let token = fields.get(ROOT, "sessionToken").and_then(Value::text);
    let prefix = token.and_then(|it| fields.scan().key.strip_suffix(&*it));
    prefix.is_some_and(|it| it.ends_with(AUTH_JS_SESSIONS.as_bytes()))
}
