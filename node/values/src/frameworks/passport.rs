//! Passport, the authentication library for Express, Fastify, and Koa.

use super::lookup::Lookup;
use super::user_id::user_id;
use crate::fields::{Fields, GroupId, Value};
use crate::formats::json;

/// Where an object has the id of its user: in Passport's guide, in MongoDB, in other databases, in
/// OpenID Connect, in Microsoft Entra and in SAML. The user can often choose a name or an address,
/// so these do not count.
const ID_NAMES: &[&str] = &[
    "id", "_id", "userId", "user_id", "uid", "sub", "oid", "nameID",
];

/// Express and koa have the user in `passport.user`, Fastify has it in `passport`.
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

/// Looks into the result of `JSON.stringify(user)`. `None`: the value is no such text.
fn in_text(fields: &Fields, user: Value, look: impl FnOnce(&Fields) -> Lookup) -> Option<Lookup> {
    let Value::EscapedJson(_) = user else {
        return None;
    };
    let text = user.text().filter(|it| it.starts_with(b"{\""))?;
    Some(look(&json::read(&text, fields.scan())?))
}

/// Fastify always writes both members. Express can have them too, but begins with another one.
fn is_fastify(fields: &Fields) -> bool {
    fields.group(fields.top(), "cookie").is_some_and(|cookie| {
        fields.has(cookie, "sameSite")
            && fields.has(cookie, "domain")
            && !fields.begins_with(cookie, "originalMaxAge")
    })
}
