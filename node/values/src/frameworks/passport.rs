//! Passport, the authentication library for Express, Fastify, and Koa.

use super::lookup::Lookup;
use super::user_id::parse_user_id;
use crate::fields::{Fields, GroupId, Value};
use crate::formats::json;

/// User ID fields from Passport's guide, common databases, OpenID Connect, Microsoft Entra, and
/// SAML. Names and email addresses are excluded because users can often choose them.
const ID_FIELDS: &[&str] = &[
    "id", "_id", "userId", "user_id", "uid", "sub", "oid", "nameID",
];

/// Express and Koa store the user in `passport.user`, while Fastify uses `passport`.
pub(super) fn find_user(fields: &Fields) -> Lookup {
    let passport = fields.get(fields.top(), "passport");
    let user = |passport| fields.get(passport, "user");
    let express = Lookup::descend(passport, |group| extract_id(fields, user(group)));
    if !is_fastify(fields) {
        return express;
    }
    match (extract_id(fields, passport), passport) {
        (Lookup::Unreadable, Some(Value::Group(group))) if user(group).is_some() => express,
        (fastify, _) => fastify,
    }
}

fn extract_id(fields: &Fields, user: Option<Value>) -> Lookup {
    let lookup = match user {
        Some(Value::Group(user)) => find_id_field(fields, user).map(Lookup::Found),
        // Don't use the entire string as the ID, because it may contain secrets.
        Some(text) => find_in_json_string(fields, text, |inner| {
            find_id_field(inner, inner.top()).map_or(Lookup::Unreadable, Lookup::Found)
        }),
        None => None,
    };
    lookup.unwrap_or_else(|| user.map_or(Lookup::Absent, |user| Lookup::id(fields, user)))
}

fn find_id_field(fields: &Fields, user: GroupId) -> Option<String> {
    (ID_FIELDS.iter()).find_map(|name| parse_user_id(fields.get(user, name)?))
}

/// Searches the output of `JSON.stringify(user)`. Returns `None` for any other value.
fn find_in_json_string(
    fields: &Fields,
    user: Value,
    find: impl FnOnce(&Fields) -> Lookup,
) -> Option<Lookup> {
    let Value::EscapedJson(_) = user else {
        return None;
    };
    let text = user.text().filter(|text| text.starts_with(b"{\""))?;
    Some(find(&json::read(&text, fields.scan())?))
}

/// Recognizes Fastify by its `cookie` object, which always has `sameSite` and `domain`. An Express
/// cookie may have both too, but its first field is `originalMaxAge`.
fn is_fastify(fields: &Fields) -> bool {
    fields.group(fields.top(), "cookie").is_some_and(|cookie| {
        fields.has(cookie, "sameSite")
            && fields.has(cookie, "domain")
            && !fields.is_first_field(cookie, "originalMaxAge")
    })
}
