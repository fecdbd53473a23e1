//! The names of the fields that can identify a session's user or the framework that wrote it.

/// Prefixes of login fields. A Laravel guard, Symfony firewall, or Warden scope name follows.
const FRAMEWORK_PREFIXES: &[&[u8]] = &[b"login_", b"_security_", b"warden.user."];

pub(crate) const SPRING_ATTRIBUTE_PREFIX: &str = "sessionAttr:";
pub(crate) const SPRING_CONTEXT: &str = "sessionAttr:SPRING_SECURITY_CONTEXT";
pub(crate) const SPRING_PRINCIPAL_NAME: &str = "sessionAttr:org.springframework.session.\
    FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME";

/// The login field's name in a session, and in Spring Session's hash.
pub(crate) const LOGIN_FIELD_NAMES: [&str; 2] = ["curfew", "sessionAttr:curfew"];

pub(crate) const AUTH_JS_SESSION_PREFIX: &str = "user:session:";

/// Whether a framework uses this name, at any depth.
pub(crate) fn is_framework_name(name: &[u8]) -> bool {
    matches!(
        name,
        b"__authKey"
            | b"__id"
            | b"__metadata__"
            | b"_accessed_time"
            | b"_auth_user_backend"
            | b"_auth_user_id"
            | b"_csrf_token"
            | b"_csrftoken"
            | b"_expire"
            | b"_flash"
            | b"_fresh"
            | b"_permanent"
            | b"_session"
            | b"_session_expiry" | b"_session_id"
            | b"_sf2_attributes"
            | b"_sf2_meta"
            | b"_token"
            | b"_user_id"
            | b"auth_web"
            | b"cookie"
            | b"passport"
            | b"user"
            | b"@value"
            | b"Values"
            // Fields within a login.
            | b"0"
            | b"1"
            | b"2"
            | b"_id"
            | b"hijack_history"
            | b"impersonatedBy"
            | b"id"
            | b"nameID"
            | b"oid"
            | b"uid"
            | b"userId"
            | b"user_id"
            | b"username"
            // Auth.js, Gitea, Roundcube and Spring.
            | b"sessionToken"
            | b"_old_uid"
            | b"uname"
            | b"userHasTwoFactorAuth"
            | b"changed"
            | b"ip"
            | b"vars"
            | b"@class"
            | b"creationTime"
            | b"lastAccessedTime"
            | b"maxInactiveInterval"
            // Rust.
            | b"actix_identity.user_id"
            | b"axum-login.data"
            // OpenID Connect.
            | b"data"
            | b"exp"
            | b"header"
            | b"id_token"
            | b"iss"
            | b"sub"
            | b"token"
            | b"uat"
            | b"userinfo"
            // Express and Fastify cookie attributes.
            | b"domain"
            | b"httpOnly"
            | b"maxAge"
            | b"originalMaxAge"
            | b"path"
            | b"sameSite"
            // Envelope fields added by some stores.
            | b"c"
            | b"created"
            | b"expires"
            | b"expiryDate"
            | b"item"
            | b"m"
            | b"message"
            | b"purpose"
            | b"session"
            | b"state"
            | b"stored"
            | b"t"
            | b"ttl"
            | b"v"
            | b"value"
            | b"x"
    ) || FRAMEWORK_PREFIXES
        .iter()
        .any(|prefix| name.starts_with(prefix))
        || [SPRING_CONTEXT, SPRING_PRINCIPAL_NAME]
            .iter()
            .any(|known| known.as_bytes() == name)
}

/// Whether a field with this name may be a user or a login flag. This only saves work:
/// `survey/guess.rs` has the exact names.
pub(crate) fn may_identify_user(name: &[u8]) -> bool {
    const ENDINGS: [&str; 9] = [
        "id", "sub", "user", "name", "mail", "in", "ok", "ed", "auth",
    ];
    let ends_with = |ending: &str| {
        let start = name.len().checked_sub(ending.len());
        start.is_some_and(|start| name[start..].eq_ignore_ascii_case(ending.as_bytes()))
    };
    ENDINGS.into_iter().any(ends_with)
}

pub(crate) fn is_index(name: &[u8]) -> bool {
    name.iter().all(u8::is_ascii_digit)
}

/// Returns whether `name` matches one or more consecutive segments of `path`. For example, `a`,
/// `b.c`, and `d` all match `a.b.c if d`.
pub(crate) fn is_in_path(name: &[u8], path: &str) -> bool {
    let mut rest = path.as_bytes();
    while !matches!(rest.strip_prefix(name), Some([] | [b'.' | b' ', ..])) {
        let Some(dot) = rest.iter().position(|byte| matches!(byte, b'.' | b' ')) else {
            return false;
        };
        rest = &rest[dot + 1..];
    }
    true
}

/// Returns the position of a word in a key, ignoring case.
pub(crate) fn find_word(key: &[u8], word: &str) -> Option<usize> {
    let mut parts = key.windows(word.len());
    parts.position(|part| part.eq_ignore_ascii_case(word.as_bytes()))
}
