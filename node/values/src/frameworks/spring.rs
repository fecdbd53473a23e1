//! Spring Session and Spring Security.

use super::lookup::Lookup;
use crate::fields::{Fields, GroupId, ROOT, Value};
use crate::formats::{inner, java::CLASS};
use crate::names::{SPRING_CONTEXT, SPRING_PRINCIPAL_NAME};

pub(super) fn user(fields: &Fields) -> Lookup {
    match in_attribute(fields, SPRING_PRINCIPAL_NAME, Lookup::id) {
        Lookup::Absent => in_attribute(fields, SPRING_CONTEXT, context_user),
        named => named,
    }
}

/// Whether the login was restored from a remember-me cookie.
pub(super) fn is_remembered(fields: &Fields) -> bool {
    const TOKEN: &str = ".RememberMeAuthenticationToken";
    let find_token = |fields: &Fields, context: Value| {
        Lookup::inside(Some(context), |context| {
            let token = fields.group(context, "authentication");
            let token = token.filter(|token| is_of_class(fields, *token, TOKEN));
            token.map_or(Lookup::Absent, |_| Lookup::Found(String::new()))
        })
    };
    // The substring search is an optimization that avoids parsing ordinary logins twice.
    let context = fields.get(ROOT, SPRING_CONTEXT);
    let bytes = context.and_then(Value::stored_bytes).unwrap_or_default();
    let mut parts = bytes.windows(TOKEN.len());
    parts.any(|part| part == TOKEN.as_bytes())
        && (in_attribute(fields, SPRING_CONTEXT, find_token).found()).is_some()
}

fn in_attribute(fields: &Fields, name: &str, look: fn(&Fields, Value) -> Lookup) -> Lookup {
    let Some(attribute) = fields.get(ROOT, name).filter(|it| !fields.is_blank(*it)) else {
        return Lookup::Absent;
    };
    // Retain all fields, because any attribute may be an OAuth2 user's name.
    let found = fields.scan().with_all_fields(|scan| {
        inner::read(attribute, scan, |root, inner| {
            if inner.is_incomplete() {
                Lookup::Unreadable
            } else {
                look(inner, root)
            }
        })
    });
    found.unwrap_or(Lookup::Unreadable)
}

fn context_user(fields: &Fields, context: Value) -> Lookup {
    let context = match context {
        Value::Group(context) => context,
        Value::Null => return Lookup::Absent,
        _ => return Lookup::Unreadable,
    };
    match fields.get(context, "authentication") {
        Some(Value::Group(token)) => token_user(fields, token),
        Some(Value::Null) => Lookup::Absent,
        None if is_of_class(fields, context, ".SecurityContextImpl") => Lookup::Absent,
        _ => Lookup::Unreadable,
    }
}

/// Jackson omits `authenticated` for token types that are always authenticated.
fn token_user(fields: &Fields, token: GroupId) -> Lookup {
    if fields.get(token, "authenticated") == Some(Value::Null)
        || is_of_class(fields, token, ".AnonymousAuthenticationToken")
    {
        return Lookup::Absent;
    }
    let name = match fields.get(token, "principal") {
        Some(Value::Group(principal)) => principal_name(fields, principal),
        text => text,
    };
    let id = name.and_then(|it| Lookup::id(fields, it).found());
    id.map_or(Lookup::Unreadable, Lookup::Found)
}

/// Trusts `name` only for SAML principals, because elsewhere users can often choose it.
fn principal_name<'a>(fields: &Fields<'a, '_>, principal: GroupId) -> Option<Value<'a>> {
    if let Some(key) = fields.get(principal, "nameAttributeKey") {
        return attribute(fields, principal, str::from_utf8(&key.text()?).ok()?);
    }
    let is_saml = is_of_class(fields, principal, ".DefaultSaml2AuthenticatedPrincipal");
    fields.get(principal, if is_saml { "name" } else { "username" })
}

/// Jackson omits an OIDC user's attributes, which Spring derives from the claims.
fn attribute<'a>(fields: &Fields<'a, '_>, user: GroupId, name: &str) -> Option<Value<'a>> {
    if let Some(attributes) = fields.group(user, "attributes") {
        return fields.get(attributes, name);
    }
    ["idToken", "userInfo"].iter().find_map(|source| {
        let claims = fields.group(fields.group(user, source)?, "claims")?;
        fields.get(claims, name)
    })
}

fn is_of_class(fields: &Fields, object: GroupId, end: &str) -> bool {
    matches!(fields.get(object, CLASS), Some(Value::Text(it)) if it.ends_with(end.as_bytes()))
}
