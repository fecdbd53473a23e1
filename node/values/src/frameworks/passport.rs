//! Passport, the login of Express, Fastify and koa.

use super::user_id::user_id;
use crate::fields::{Fields, Value};

/// Where an object has the id of its user: in Passport's guide, in MongoDB, in other databases, in
/// OpenID Connect, in Microsoft Entra and in SAML. The user can often choose a name or an address,
/// so these do not count.
const ID_NAMES: &[&str] = &[
    "id", "_id", "userId", "user_id", "uid", "sub", "oid", "nameID",
];

/// Express and koa have the user in `passport.user`, Fastify has it in `passport`.
pub(super) fn user(fields: &Fields) -> Option<String> {
    let top = fields.top();
    let passport = fields.group(top, "passport");
    let user = passport.and_then(|passport| fields.get(passport, "user"));
    let fastify_user = fields.get(top, "passport").filter(|_| is_fastify(fields));
    [fastify_user, user].into_iter().find_map(|it| match it? {
        Value::Group(user) => (ID_NAMES.iter()).find_map(|name| user_id(fields.get(user, name)?)),
        id => user_id(id),
    })
}

/// Fastify always writes both members. Express can have them too, but begins with another one.
fn is_fastify(fields: &Fields) -> bool {
    fields.group(fields.top(), "cookie").is_some_and(|cookie| {
        fields.has(cookie, "sameSite")
            && fields.has(cookie, "domain")
            && !fields.begins_with(cookie, "originalMaxAge")
    })
}
