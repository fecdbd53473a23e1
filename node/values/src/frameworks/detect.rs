//! Detects which framework wrote a value.
//!
//! An application can store user input under a name that another framework uses. Detection
//! therefore considers the format first, then the fields that a framework writes before any
//! application data, and finally the framework's other fields.

use super::lookup::Lookup;
use super::{auth_js, better_auth, gitea, php, roundcube, rust, warden};
use crate::field_names::{SPRING_CONTEXT, SPRING_PRINCIPAL_NAME};
use crate::fields::{Fields, ROOT, Value};
use crate::formats::Format;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Framework {
    /// actix-identity.
    Actix,
    Adonis,
    AuthJs,
    /// axum-login.
    Axum,
    BetterAuth,
    Django,
    /// aiohttp-session, pyramid-session-redis, and tower-sessions.
    Enveloped,
    /// express-openid-connect.
    ExpressOpenId,
    /// Flask-Session.
    Flask,
    /// Gitea and Forgejo.
    Gitea,
    Laravel,
    /// Express, Fastify and koa.
    Node,
    /// PHP with no recognized framework.
    Php,
    /// Rack and Rails.
    Rack,
    Roundcube,
    /// A session store for Go.
    Scs,
    /// Spring Session.
    Spring,
    /// starsessions.
    Starlette,
    Symfony,
    Yii,
    /// Beaker, CTFd, and non-Spring hashes. The operator must configure the user ID's field.
    NoBuiltInLogin,
    Other,
}

/// Fields that are unique to one framework. The first match wins.
const MARKERS: &[(&str, Framework)] = &[
    ("_auth_user_backend", Framework::Django),
    ("_fresh", Framework::Flask),
    ("_csrftoken", Framework::Django),
    ("_session_expiry", Framework::Django),
    ("_permanent", Framework::Flask),
    ("__metadata__", Framework::Starlette),
];

const SPRING_MARKERS: &[&str] = &[
    "creationTime",
    "lastAccessedTime",
    "maxInactiveInterval",
    SPRING_CONTEXT,
    SPRING_PRINCIPAL_NAME,
];

impl Framework {
    pub(super) fn detect(format: Format, fields: &Fields) -> Self {
        match format {
            Format::Php | Format::PhpString => detect_php(format, fields),
            Format::Marshal => Self::Rack,
            Format::Gob if fields.top() != ROOT => Self::Scs,
            Format::Gob if gitea::is_login(fields) => Self::Gitea,
            Format::Gob => Self::Other,
            Format::Hash if SPRING_MARKERS.iter().any(|marker| fields.has(ROOT, marker)) => {
                Self::Spring
            }
            Format::CacheEntry | Format::PickledString | Format::Hash => Self::NoBuiltInLogin,
            Format::Json | Format::Msgpack | Format::Pickle => {
                detect_by_first_field(format, fields)
                    .or_else(|| detect_by_marker(fields))
                    .or_else(|| (format == Format::Json).then(|| detect_json(fields))?)
                    .unwrap_or_else(|| detect_by_login(fields))
            }
        }
    }
}

/// Whether the format or the first field identifies the framework.
pub(super) fn has_framework_signature(format: Format, fields: &Fields) -> bool {
    match format {
        Format::Php | Format::PhpString => fields.is_first_field(ROOT, "_token"),
        Format::CacheEntry
        | Format::PickledString
        | Format::Gob
        | Format::Hash
        | Format::Marshal => true,
        Format::Json | Format::Msgpack | Format::Pickle => {
            detect_by_first_field(format, fields).is_some()
        }
    }
}

/// Returns every framework that could have written the value, in case user input misled detection.
pub(super) fn candidates(format: Format, fields: &Fields) -> Vec<Framework> {
    let has = |name| fields.has(fields.top(), name);
    let is_undetermined = !has_framework_signature(format, fields);
    let rows = match format {
        Format::CacheEntry
        | Format::PickledString
        | Format::Gob
        | Format::Hash
        | Format::Marshal => {
            vec![]
        }
        Format::Php | Format::PhpString => vec![
            (
                has("_token") || has("_flash") || format == Format::PhpString,
                Framework::Laravel,
            ),
            (has("__authKey"), Framework::Yii),
            (has("_sf2_meta"), Framework::Symfony),
        ],
        Format::Json | Format::Msgpack | Format::Pickle => {
            let is_node = format != Format::Pickle && (has("cookie") || is_koa(fields));
            let is_rack = format == Format::Json && (is_undetermined || has("_csrf_token"));
            let others = [
                (is_node, Framework::Node),
                (is_rack, Framework::Rack),
                (
                    format == Format::Json && rust::is_actix(fields),
                    Framework::Actix,
                ),
                (is_undetermined, Framework::Other),
            ];
            let by_marker = MARKERS
                .iter()
                .map(|&(marker, framework)| (has(marker), framework));
            by_marker.chain(others).collect()
        }
    };
    let rows = rows.into_iter();
    rows.filter_map(|(is_match, framework)| is_match.then_some(framework))
        .collect()
}

fn detect_by_first_field(format: Format, fields: &Fields) -> Option<Framework> {
    let top = fields.top();
    let starts_with = |name, field| {
        let group = fields.group(top, name);
        group.is_some_and(|group| fields.has(group, field)) && fields.is_first_field(top, name)
    };
    let is_node = starts_with("cookie", "originalMaxAge") || starts_with("cookie", "httpOnly");
    if is_node && format != Format::Pickle {
        Some(Framework::Node)
    } else if format == Format::Json && starts_with("header", "uat") {
        Some(Framework::ExpressOpenId)
    } else {
        (fields.is_first_field(top, "_permanent")).then_some(Framework::Flask)
    }
}

fn detect_by_marker(fields: &Fields) -> Option<Framework> {
    let (_, framework) = MARKERS
        .iter()
        .find(|(marker, _)| fields.has(fields.top(), marker))?;
    Some(*framework)
}

fn detect_json(fields: &Fields) -> Option<Framework> {
    let top = fields.top();
    let has_csrf_token = fields.has(top, "_csrf_token");
    if is_koa(fields) || fields.group(top, "cookie").is_some() && !has_csrf_token {
        Some(Framework::Node)
    } else if rust::is_actix(fields) {
        Some(Framework::Actix)
    } else if has_csrf_token || warden::find_user(fields) != Lookup::Absent {
        Some(Framework::Rack)
    } else if auth_js::is_session(fields) {
        Some(Framework::AuthJs)
    } else {
        better_auth::find_user(fields).map(|_| Framework::BetterAuth)
    }
}

/// Koa writes an expiry time, or `_session: true` for a browser-session cookie.
fn is_koa(fields: &Fields) -> bool {
    let get = |name| fields.get(fields.top(), name);
    get("_expire").is_some_and(Value::is_timestamp) || get("_session") == Some(Value::Other)
}

fn detect_by_login(fields: &Fields) -> Framework {
    if fields.has(fields.top(), "_auth_user_id") {
        Framework::Django
    } else if fields.has(fields.top(), "_user_id") {
        Framework::Flask
    } else {
        Framework::Other
    }
}

fn detect_php(format: Format, fields: &Fields) -> Framework {
    let has = |name| fields.has(ROOT, name);
    // Laravel's `flush()` removes `_token`, but every save writes the `_flash` array again.
    let is_flushed =
        || fields.group(ROOT, "_flash").is_some() && php::laravel_user(fields) != Lookup::Absent;
    if has("_token") && has("_flash") || is_flushed() {
        Framework::Laravel
    } else if format == Format::Php && roundcube::is_session(fields) {
        Framework::Roundcube
    } else if has("__id") && has("__authKey") {
        Framework::Yii
    } else if has("_sf2_meta") || fields.is_first_field(ROOT, "_sf2_attributes") {
        Framework::Symfony
    } else if format == Format::PhpString {
        Framework::Laravel
    } else {
        Framework::Php
    }
}
