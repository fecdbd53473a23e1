//! Spring Session and Spring Security.

use super::lookup::Lookup;
use crate::field_names::{SPRING_CONTEXT, SPRING_PRINCIPAL_NAME};
use crate::fields::{Fields, GroupId, ROOT, Value};
use crate::formats::{java::CLASS_FIELD, nested};

pub(super) fn find_user(fields: &Fields) -> Lookup {
    match find_in_attribute(fields, SPRING_PRINCIPAL_NAME, Lookup::id) {
        Lookup::Absent => find_in_attribute(fields, SPRING_CONTEXT, context_user),
        lookup => lookup,
    }
}

/// Whether the login was restored from a remember-me cookie.
pub(super) fn is_remembered(fields: &Fields) -> bool {
    const TOKEN: &str = ".RememberMeAuthenticationToken";
    let find_token = |fields: &Fields, context: Value| {
        Lookup::descend(Some(context), |context| {
            let token = fields.group(context, "authentication");
            let token = token.filter(|token| has_class(fields, *token, TOKEN));
            token.map_or(Lookup::Absent, |_| Lookup::Found(String::new()))
        })
    };
    // The substring search is an optimization that avoids parsing ordinary logins twice.
    let context = fields.get(ROOT, SPRING_CONTEXT);
    let bytes = context.and_then(Value::raw_bytes).unwrap_or_default();
    let mut windows = bytes.windows(TOKEN.len());
    windows.any(|window| window == TOKEN.as_bytes())
        && (find_in_attribute(fields, SPRING_CONTEXT, find_token).into_option()).is_some()
}

fn find_in_attribute(fields: &Fields, name: &str, find: fn(&Fields, Value) -> Lookup) -> Lookup {
    let Some(attribute) = fields
        .get(ROOT, name)
        .filter(|value| !fields.is_blank(*value))
    else {
        return Lookup::Absent;
    };
    // Retain all fields, because any attribute may be an OAuth2 user's name.
    let result = fields.scan().with_all_fields(|scan| {
        nested::read(attribute, scan, |root, inner| {
            if inner.is_incomplete() {
                Lookup::Unreadable
            } else {
                find(inner, root)
            }
        })
    });
    result.unwrap_or(Lookup::Unreadable)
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
        None if has_class(fields, context, ".SecurityContextImpl") => Lookup::Absent,
        _ => Lookup::Unreadable,
    }
}

/// Returns the token's user. `authenticated` may be missing: Jackson omits it if it is always true.
fn token_user(fields: &Fields, token: GroupId) -> Lookup {
    if fields.get(token, "authenticated") == Some(Value::Null)
        || has_class(fields, token, ".AnonymousAuthenticationToken")
    {
        return Lookup::Absent;
    }
    let name = match fields.get(token, "principal") {
        Some(Value::Group(principal)) => principal_name(fields, principal),
        text => text,
    };
    let id = name.and_then(|name| Lookup::id(fields, name).into_option());
    id.map_or(Lookup::Unreadable, Lookup::Found)
}

/// Trusts `name` only for SAML principals, because elsewhere users can often choose it.
fn principal_name<'a>(fields: &Fields<'a, '_>, principal: GroupId) -> Option<Value<'a>> {
    if let Some(key) = fields.get(principal, "nameAttributeKey") {
        return attribute(fields, principal, str::from_utf8(&key.text()?).ok()?);
    }
    let is_saml = has_class(fields, principal, ".DefaultSaml2AuthenticatedPrincipal");
    fields.get(principal, if is_saml { "name" } else { "username" })
}

/// Returns a user attribute. Jackson omits `attributes` for OIDC users, so fall back to the claims.
fn attribute<'a>(fields: &Fields<'a, '_>, user: GroupId, name: &str) -> Option<Value<'a>> {
    if let Some(attributes) = fields.group(user, "attributes") {
        return fields.get(attributes, name);
    }
    ["idToken", "userInfo"].iter().find_map(|source| {
        let claims = fields.group(fields.group(user, source)?, "claims")?;
        fields.get(claims, name)
    })
}

fn has_class(fields: &Fields, object: GroupId, suffix: &str) -> bool {
    matches!(fields.get(object, CLASS_FIELD), Some(Value::Text(class)) if class.ends_with(suffix.as_bytes()))
}
