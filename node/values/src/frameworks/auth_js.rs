//! Auth.js with its unstorage and Upstash adapters. Account records also have a `userId`.

use crate::field_names::AUTH_JS_SESSION_PREFIX;
use crate::fields::{Fields, ROOT, Value};

/// Whether the key ends with the session prefix and the value's `sessionToken`.
pub(super) fn is_session(fields: &Fields) -> bool {
    let token = fields.get(ROOT, "sessionToken").and_then(Value::text);
    let prefix = token.and_then(|token| fields.scan().key.strip_suffix(&*token));
    prefix.is_some_and(|prefix| prefix.ends_with(AUTH_JS_SESSION_PREFIX.as_bytes()))
}
