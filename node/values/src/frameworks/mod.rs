//! Where each framework keeps the user, and how it treats its keys.

mod better_auth;
mod envelope;
mod guard;
mod php;
mod user_id;
mod warden;

use user_id::user_id;

use crate::fields::{Fields, ROOT, Value};
use crate::formats::Format;
use crate::{Inspected, Writer};

/// Finds the user and the writer. `configured` names the fields of the application itself.
pub(crate) fn inspect(format: Format, mut fields: Fields, configured: &[String]) -> Inspected {
    let found = inspect_top(format, &fields, configured);
    let is_unknown = found.user.is_none() && found.writer == Writer::Unknown;
    if is_unknown && envelope::open(format, &mut fields).is_some() {
        return inspect_top(format, &fields, configured);
    }
    found
}

fn inspect_top(format: Format, fields: &Fields, configured: &[String]) -> Inspected {
    let framework = Framework::detect(format, fields);
    let configured = configured
        .iter()
        .find_map(|name| user_id(configured_field(fields, name)?));
    Inspected {
        writer: framework.writer(format),
        user: configured.or_else(|| framework.user(fields)),
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Framework {
    /// AdonisJS.
    Adonis,
    BetterAuth,
    Django,
    /// Flask-Session.
    Flask,
    /// Express, Fastify and koa.
    Node,
    /// Also Laravel and Symfony.
    Php,
    /// Also Rails.
    Rack,
    /// A session store for Go.
    Scs,
    Other,
}

impl Framework {
    /// Several frameworks use JSON, msgpack or pickle. Their own fields tell them apart.
    fn detect(format: Format, fields: &Fields) -> Self {
        match format {
            Format::Php => return Self::Php,
            Format::Marshal => return Self::Rack,
            Format::Gob if fields.top() != ROOT => return Self::Scs,
            Format::Gob => return Self::Other,
            Format::Json | Format::Msgpack | Format::Pickle => {}
        }
        let top = fields.top();
        let has_any = |names: &[&str]| names.iter().any(|name| fields.has(top, name));
        if has_any(&["_auth_user_id", "_auth_user_backend"]) {
            Self::Django
        } else if has_any(&["_user_id"]) {
            Self::Flask
        } else if fields.group(top, "cookie").is_some() || has_any(&["_expire", "_session"]) {
            Self::Node
        } else if has_any(&["_csrftoken", "_session_expiry"]) {
            Self::Django
        } else if has_any(&["_permanent", "_fresh"]) {
            Self::Flask
        } else if has_any(&["_csrf_token"]) || warden::user(fields).is_some() {
            Self::Rack
        } else if top != ROOT && fields.group(ROOT, envelope::ADONIS) == Some(top) {
            Self::Adonis
        } else if better_auth::user(fields).is_some() {
            Self::BetterAuth
        } else {
            Self::Other
        }
    }

    fn writer(self, format: Format) -> Writer {
        match self {
            Self::Php => Writer::ReadsOnItsConnection,
            // Flask-Session before 0.7 writes pickles, and starts a session under an ended key.
            Self::Flask if format == Format::Pickle => Writer::Unknown,
            Self::Django | Self::Flask | Self::Node | Self::Rack | Self::Scs => {
                Writer::NewKeyIfEmpty
            }
            Self::Adonis | Self::BetterAuth | Self::Other => Writer::Unknown,
        }
    }

    fn user(self, fields: &Fields) -> Option<String> {
        let field = |name| user_id(fields.get(fields.top(), name)?);
        match self {
            Self::Adonis => field("auth_web"),
            Self::BetterAuth => better_auth::user(fields),
            Self::Django => field("_auth_user_id"),
            Self::Flask => field("_user_id"),
            Self::Node => user_id(passport(fields)?),
            Self::Php => php::user(fields),
            Self::Rack => warden::user(fields),
            Self::Scs | Self::Other => None,
        }
    }
}

/// The field with this name, or with this path of two names.
fn configured_field<'a>(fields: &Fields<'a, '_>, name: &str) -> Option<Value<'a>> {
    let top = fields.top();
    fields.get(top, name).or_else(|| {
        let (outer, inner) = name.split_once('.')?;
        match fields.get(top, outer)? {
            Value::Group(group) => fields.get(group, inner),
            Value::Text(token) => php::symfony_user_field(outer, token, inner),
            _ => None,
        }
    })
}

/// Passport's user. Express and koa have it in a group, Fastify has not.
fn passport<'a>(fields: &Fields<'a, '_>) -> Option<Value<'a>> {
    let top = fields.top();
    match fields.get(top, "passport")? {
        Value::Group(passport) => fields.get(passport, "user"),
        // An application can keep the number of a passport under this name. Only Fastify always
        // writes both of these members.
        value => {
            let cookie = fields.group(top, "cookie")?;
            let is_fastify = fields.has(cookie, "sameSite") && fields.has(cookie, "domain");
            is_fastify.then_some(value)
        }
    }
}
