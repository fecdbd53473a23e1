//! Passport, the authentication library for Express, Fastify, and Koa.

use super::lookup::Lookup;
use super::user_id::user_id;
use crate::fields::{Fields, GroupId, Value};
use crate::formats::json;

/// User ID fields from Passport's guide, common databases, OpenID Connect, Microsoft Entra, and
/// SAML. Names and email addresses are excluded because users can often choose them.
const ID_NAMES: &[&str] = &[
    "id", "_id", "userId", "user_id", "uid", "sub", "oid", "nameID",
];

/// Express and Koa store the user in `passport.user`, while Fastify uses `passport`.
pub(super) fn user(fields: &Fields) -> Lookup {
    let passport = fields.get(fields.top(), "passport");
    let user = |passport| fields.get(passport, "user");
    let express = Lookup::inside(passport, |it| id(fields, user(it)));
    if !is_fastify(fields) {
        return express;
    }
    match (id(fields, passport), passport) {
        (Lookup::Unreadable, Some(Value::Group(it))) if user(it).is_some() => express,
        (fastify, _) => fastify,
    }
}

fn id(fields: &Fields, user: Option<Value>) -> Lookup {
    let found = match user {
        Some(Value::Group(user)) => member(fields, user).map(Lookup::Found),
        // Don't use the entire string as the ID, because it may contain secrets.
        Some(text) => in_text(fields, text, |inner| {
            member(inner, inner.top()).map_or(Lookup::Unreadable, Lookup::Found)
        }),
        None => None,
    };
    found.unwrap_or_else(|| user.map_or(Lookup::Absent, |it| Lookup::id(fields, it)))
}

fn member(fields: &Fields, user: GroupId) -> Option<String> {
    (ID_NAMES.iter()).find_map(|it| user_id(fields.get(user, it)?))
}

/// Searches the output of `JSON.stringify(user)`. Returns `None` for any other value.
fn in_text(fields: &Fields, user: Value, look: impl FnOnce(&Fields) -> Lookup) -> Option<Lookup> {
    let Value::EscapedJson(_) = user else {
        return None;
    };
    let text = user.text().filter(|it| it.starts_with(b"{\""))?;
    Some(look(&json::read(&text, fields.scan())?))
}

/// Fastify always writes `sameSite` and `domain`. Express may too, but starts with
/// `originalMaxAge`.
fn is_fastify(fields: &Fields) -> bool {
    fields.group(fields.top(), "cookie").is_some_and(|cookie| {
        fields.has(cookie, "sameSite")
            && fields.has(cookie, "domain")
            && !fields.begins_with(cookie, "originalMaxAge")
    })
}
