//! actix-identity, which uses actix-session, and axum-login, which uses tower-sessions.

use super::lookup::Lookup;
use crate::fields::{Fields, ROOT, Value};
use crate::formats::json;

const ACTIX_LOGIN: &str = "actix_identity.user_id";
const AXUM_LOGIN: &str = "axum-login.data";

pub(super) fn is_actix(fields: &Fields) -> bool {
    fields.has(fields.top(), ACTIX_LOGIN)
}

pub(super) fn actix_user(fields: &Fields) -> Lookup {
    let login = fields.get(fields.top(), ACTIX_LOGIN);
    login.map_or(Lookup::Absent, |value| read_actix_id(fields, value))
}

/// Before 0.12, actix-session has no envelope, and it encodes each top-level value as JSON a second
/// time. Anywhere else, quotes are part of the ID: the user `"ada"` must not become `ada`.
pub(super) fn read_actix_id(fields: &Fields, value: Value) -> Lookup {
    let Some(text) = value.bytes().filter(|_| fields.has(ROOT, ACTIX_LOGIN)) else {
        return Lookup::id(fields, value);
    };
    let decoded = json::read_with_root(&text, fields.scan());
    decoded.map_or(Lookup::Unreadable, |(id, inner)| Lookup::id(&inner, id))
}

pub(super) fn is_axum(fields: &Fields) -> bool {
    fields.has(fields.top(), AXUM_LOGIN)
}

pub(super) fn axum_user(fields: &Fields) -> Lookup {
    let login = fields.get(fields.top(), AXUM_LOGIN);
    Lookup::descend(login, |group| Lookup::id_at(fields, group, "user_id"))
}
