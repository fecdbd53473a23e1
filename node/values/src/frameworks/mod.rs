//! Where each framework keeps the user, and how it treats its keys.

mod auth_js;
mod better_auth;
mod detect;
mod envelope;
mod gitea;
mod guard;
mod lookup;
mod openid;
mod passport;
mod path_resolver;
mod php;
mod roundcube;
mod rust;
mod spring;
mod user_id;
mod warden;

use detect::Framework;
use lookup::Lookup;
pub(crate) use php::is_firewall;
pub(crate) use user_id::parse_user_id;

use crate::copies::{BETTER_AUTH_EMPTY_SESSION, django_empty_session};
use crate::field_names::is_index;
use crate::fields::{Fields, GroupId, ROOT, Value};
use crate::formats::Format;
use crate::{Inspection, ParseStatus, Writer};

/// A longer list is unreadable.
const ITEMS_MAX: usize = 1_000;

/// Every Node.js session library writes one of these into its `cookie` object.
const COOKIE_ATTRIBUTES: [&str; 4] = ["originalMaxAge", "maxAge", "httpOnly", "sameSite"];

type Mark = fn(&Fields) -> bool;

/// How each framework marks a login that it has restored from a remember-me cookie.
const REMEMBER_ME_MARKS: [(Framework, Mark); 3] = [
    // Flask-Login also clears `_fresh` when the browser's address changes, but such a session has
    // the `_id` from its password login.
    (Framework::Flask, |fields| {
        let top = fields.top();
        fields.get(top, "_fresh") == Some(Value::Null) && !fields.has(top, "_id")
    }),
    (Framework::Spring, spring::is_remembered),
    (Framework::Symfony, php::is_remembered),
];

pub(crate) fn inspect(format: Format, mut fields: Fields) -> Inspection {
    let (framework, roots) = enter_session(format, &mut fields);
    let read_id = match framework {
        Framework::Actix => rust::read_actix_id,
        _ => Lookup::id,
    };
    let user = path_resolver::find(&fields, &roots, read_id)
        .or_else(|| find_unambiguous_login(framework, format, &fields));
    let status = match user {
        Lookup::Unreadable => ParseStatus::Unreadable,
        Lookup::Absent if fields.is_incomplete() => ParseStatus::Unreadable,
        _ => ParseStatus::Parsed,
    };
    let is_remembered = matches!(user, Lookup::Found(_))
        && (REMEMBER_ME_MARKS.iter()).any(|(owner, is_set)| *owner == framework && is_set(&fields));
    Inspection {
        writer: classify_writer(framework, format, &fields, &user),
        has_weak_marks: framework == Framework::Node && has_bare_cookie(&fields),
        user: user.into_option(),
        status,
        is_remembered,
        saves_once_per_read: framework == Framework::Flask,
        renames_keys: framework == Framework::Spring,
        is_session_format: is_session_format(framework, format, &fields),
        actor: find_actor(framework, &fields),
        may_have_login_field: fields.may_have_login_field,
        empty_session: match framework {
            Framework::BetterAuth => Some(BETTER_AUTH_EMPTY_SESSION),
            _ => django_empty_session(fields.scan().key, format),
        },
    }
}

/// Finds the staff member of django-hijack, or of Better Auth's admin plugin.
fn find_actor(framework: Framework, fields: &Fields) -> Option<String> {
    let (group, name) = match framework {
        Framework::Django => ("hijack_history", "0"),
        Framework::BetterAuth => ("session", "impersonatedBy"),
        _ => return None,
    };
    parse_user_id(fields.get(fields.group(fields.top(), group)?, name)?)
}

/// Some frameworks are detected by a serializer that caches use too, so they need one of their fields.
fn is_session_format(framework: Framework, format: Format, fields: &Fields) -> bool {
    let has = |name| fields.has(fields.top(), name);
    // A record can have a group with the same name, such as a user's cookie preferences.
    let has_no_foreign_group = |name, members: &[&str]| {
        fields.group(fields.top(), name).is_none_or(|group| {
            fields.is_blank(Value::Group(group))
                || members.iter().any(|member| fields.has(group, member))
        })
    };
    match framework {
        // Only gorilla/sessions and its relatives write gob maps of this type.
        _ if fields.are_variables || format == Format::Gob => true,
        Framework::Laravel => has("_token"),
        Framework::Node => {
            has_no_foreign_group("cookie", &COOKIE_ATTRIBUTES)
                || has_no_foreign_group("cookie", &["path"])
        }
        Framework::Starlette => has_no_foreign_group("__metadata__", &["created"]),
        Framework::Rack => has("_csrf_token"),
        Framework::Spring => has("maxInactiveInterval"),
        // Beaker, and Apache::Session, which LemonLDAP::NG uses.
        Framework::NoBuiltInLogin | Framework::Other => has("_accessed_time") || has("_session_id"),
        Framework::Php => false,
        _ => true,
    }
}

fn has_bare_cookie(fields: &Fields) -> bool {
    (fields.group(fields.top(), "cookie")).is_some_and(|cookie| {
        !COOKIE_ATTRIBUTES
            .iter()
            .any(|name| fields.has(cookie, name))
    })
}

pub(crate) fn extract_text(format: Format, mut fields: Fields) -> Option<String> {
    let (_, roots) = enter_session(format, &mut fields);
    path_resolver::find(&fields, &roots, |_, value| {
        user_id::printable_text(value).map_or(Lookup::Absent, Lookup::Found)
    })
    .into_option()
}

/// Returns `None` if the field is neither text nor a list of text.
pub(crate) fn extract_items(format: Format, mut fields: Fields) -> Option<Vec<String>> {
    let (_, roots) = enter_session(format, &mut fields);
    match path_resolver::find(&fields, &roots, read_lines) {
        Lookup::Found(lines) => Some(lines.lines().map(str::to_owned).collect()),
        Lookup::Absent => Some(Vec::new()),
        Lookup::Unreadable => None,
    }
}

/// Returns a value's items, one on each line. Printable text contains no line break.
fn read_lines(fields: &Fields, value: Value) -> Lookup {
    let items = match value {
        _ if fields.is_blank(value) => return Lookup::Absent,
        Value::Group(list) => (fields.matching(list, "", ""))
            .filter_map(|(name, item)| is_index(name.as_bytes()).then_some(item))
            .take(ITEMS_MAX + 1)
            .collect(),
        value => vec![value],
    };
    let texts = items.iter().filter(|item| !fields.is_blank(**item));
    match texts
        .map(|item| parse_user_id(*item))
        .collect::<Option<Vec<_>>>()
    {
        Some(texts) if (1..=ITEMS_MAX).contains(&items.len()) => Lookup::Found(texts.join("\n")),
        _ => Lookup::Unreadable,
    }
}

/// Returns the group where the framework stores application data.
pub(crate) fn application_data(format: Format, fields: &mut Fields) -> GroupId {
    let roots = session_roots(format, fields);
    roots.last().copied().unwrap_or(fields.top())
}

/// Returns the maps where a field path can start, outermost first.
pub(crate) fn session_roots(format: Format, fields: &mut Fields) -> Vec<GroupId> {
    enter_session(format, fields).1
}

/// Steps into the session if its store wrapped it in an outer object. Returns the framework and the
/// maps where a field path can start: the top level and the application data.
fn enter_session(format: Format, fields: &mut Fields) -> (Framework, Vec<GroupId>) {
    let outer = fields.top();
    let framework = match envelope::open(format, fields) {
        None => Framework::detect(format, fields),
        Some(envelope::ADONIS) => Framework::Adonis,
        Some(envelope::ACTIX) if rust::is_actix(fields) => Framework::Actix,
        Some(envelope::TOWER) if rust::is_axum(fields) => Framework::Axum,
        Some(envelope::AIOHTTP | envelope::PYRAMID | envelope::TOWER) => Framework::Enveloped,
        // Keyv is a store that other Node.js frameworks use.
        Some(envelope::KEYV) => match Framework::detect(format, fields) {
            framework @ (Framework::BetterAuth | Framework::ExpressOpenId | Framework::Node) => {
                framework
            }
            _ => Framework::Other,
        },
        Some(_) => Framework::Other,
    };
    let data = match framework {
        Framework::ExpressOpenId => fields.group(fields.top(), "data"),
        Framework::Symfony => fields.group(fields.top(), "_sf2_attributes"),
        _ => None,
    };
    let mut roots = vec![outer, data.unwrap_or(fields.top())];
    roots.dedup();
    (framework, roots)
}

/// Returns the login. User input can imitate another framework's fields, so the result is
/// `Unreadable` if the possible frameworks disagree on the user. That check is skipped if a user is
/// found and the format or first field identifies the framework.
fn find_unambiguous_login(framework: Framework, format: Format, fields: &Fields) -> Lookup {
    let primary = find_login(framework, fields);
    let is_found = matches!(primary, Lookup::Found(_));
    let has_envelope = matches!(
        framework,
        Framework::Actix | Framework::Adonis | Framework::Axum
    ) && fields.top() != ROOT;
    if has_envelope || is_found && detect::has_framework_signature(format, fields) {
        return primary;
    }
    let mut others = detect::candidates(format, fields);
    // Django and Flask fall back to Authlib only if they have no native login.
    let uses_authlib = matches!(framework, Framework::Django | Framework::Flask);
    others.retain(|candidate| {
        *candidate != framework && !(uses_authlib && *candidate == Framework::Other)
    });
    let is_ambiguous = others
        .into_iter()
        .any(|candidate| match find_login(candidate, fields) {
            Lookup::Absent => false,
            Lookup::Unreadable => !is_found,
            alternative => alternative != primary,
        });
    if is_ambiguous {
        Lookup::Unreadable
    } else {
        primary
    }
}

fn classify_writer(framework: Framework, format: Format, fields: &Fields, user: &Lookup) -> Writer {
    use Framework::*;
    match framework {
        Laravel | Php | Roundcube | Symfony | Yii => Writer::ReadsBeforeWrite,
        // Flask-Session before 0.7 uses pickle and reuses the keys of ended sessions.
        Flask if format == Format::Pickle => Writer::Unknown,
        // Only a login through actix-identity is certain to change the key.
        Actix if rust::actix_user(fields) == *user => Writer::NewKeyAtLogin,
        Actix | Axum | Django | ExpressOpenId | Flask | Node | Rack | Scs | Spring => {
            Writer::NewKeyIfEmpty
        }
        AuthJs | BetterAuth => Writer::NewKeyAtLogin,
        Gitea => gitea::classify_writer(fields),
        Adonis | Enveloped | Starlette | NoBuiltInLogin | Other => Writer::Unknown,
    }
}

/// Looks up the user in the framework's built-in login field.
fn find_login(framework: Framework, fields: &Fields) -> Lookup {
    let field = |name| Lookup::id_at(fields, fields.top(), name);
    let authlib = || openid::authlib_user(fields);
    match framework {
        Framework::Actix => rust::actix_user(fields),
        Framework::Adonis => field("auth_web"),
        Framework::AuthJs => field("userId"),
        Framework::Axum => rust::axum_user(fields),
        Framework::BetterAuth => {
            better_auth::find_user(fields).map_or(Lookup::Absent, Lookup::Found)
        }
        Framework::Django => field("_auth_user_id").or_else(authlib),
        Framework::ExpressOpenId => openid::express_user(fields),
        Framework::Flask => field("_user_id").or_else(authlib),
        Framework::Gitea => field("uid"),
        Framework::Laravel => php::laravel_user(fields),
        Framework::Node => passport::find_user(fields),
        Framework::Rack => warden::find_user(fields),
        Framework::Roundcube => roundcube::find_user(fields),
        Framework::Spring => spring::find_user(fields),
        // A Django or Flask session may have no framework marker.
        Framework::Enveloped | Framework::Starlette | Framework::Other => authlib(),
        Framework::Symfony => php::symfony_user(fields),
        Framework::Yii => field("__id"),
        Framework::Php | Framework::Scs | Framework::NoBuiltInLogin => Lookup::Absent,
    }
}
