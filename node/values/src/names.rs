//! The names of the fields that can tell the user or the writer of a session.

/// The names that frameworks use, and those in the configured paths.
#[derive(Clone, Copy)]
pub(crate) struct Names<'n> {
    paths: &'n [String],
}

impl<'n> Names<'n> {
    pub(crate) fn new(paths: &'n [String]) -> Self {
        Self { paths }
    }

    pub(crate) fn contain(self, name: &[u8]) -> bool {
        is_framework_name(name) || self.paths.iter().any(|path| is_in_path(name, path))
    }
}

/// Names of fields that frameworks use, at any depth.
const FRAMEWORK_NAMES: &[&str] = &[
    "__authKey",
    "__id",
    "__metadata__",
    "_auth_user_backend",
    "_auth_user_id",
    "_csrf_token",
    "_csrftoken",
    "_expire",
    "_flash",
    "_fresh",
    "_permanent",
    "_session",
    "_session_expiry",
    "_sf2_attributes",
    "_sf2_meta",
    "_token",
    "_user_id",
    "auth_web",
    "cookie",
    "passport",
    "user",
    "@value",
    "Values",
    // The parts of a login.
    "0",
    "1",
    "2",
    "_id",
    "id",
    "nameID",
    "oid",
    "uid",
    "userId",
    "user_id",
    "username",
    // OpenID Connect.
    "data",
    "exp",
    "header",
    "id_token",
    "iss",
    "sub",
    "token",
    "uat",
    "userinfo",
    // What Express and Fastify write about their cookie.
    "domain",
    "httpOnly",
    "originalMaxAge",
    "sameSite",
    // What some stores put around a session.
    "c",
    "created",
    "expires",
    "expiryDate",
    "item",
    "m",
    "message",
    "purpose",
    "session",
    "stored",
    "t",
    "ttl",
    "v",
    "value",
    "x",
];

/// Beginnings of names that contain the name of a guard, a firewall or a scope.
const FRAMEWORK_PREFIXES: &[&str] = &["login_", "_security_", "warden.user."];

fn is_framework_name(name: &[u8]) -> bool {
    let is_prefix = |prefix: &&str| name.starts_with(prefix.as_bytes());
    FRAMEWORK_NAMES.iter().any(|it| it.as_bytes() == name)
        || FRAMEWORK_PREFIXES.iter().any(is_prefix)
}

/// A name can have dots of its own, so `a.b.c` also has the names `a.b` and `b.c`.
fn is_in_path(name: &[u8], path: &str) -> bool {
    let mut rest = path.as_bytes();
    while !matches!(rest.strip_prefix(name), Some([] | [b'.', ..])) {
        let Some(dot) = rest.iter().position(|byte| *byte == b'.') else {
            return false;
        };
        rest = &rest[dot + 1..];
    }
    true
}
