//! Laravel and Symfony logins.

use std::collections::BTreeMap;

use super::guard::choose_login;
use super::lookup::Lookup;
use super::user_id::parse_user_id;
use crate::fields::{Fields, ROOT, Value};
use crate::formats::php::read_serialized;
use crate::scan::Scan;

pub(super) const SYMFONY_PREFIX: &str = "_security_";

/// The username properties of Symfony's in-memory users, which have no ID.
const IN_MEMORY_USERNAME_FIELDS: &[&str] = &[
    "\0Symfony\\Component\\Security\\Core\\User\\InMemoryUser\0username",
    "\0Symfony\\Component\\Security\\Core\\User\\User\0username",
];

pub(super) fn laravel_user(fields: &Fields) -> Lookup {
    let logins = fields.matching(fields.top(), "login_", "");
    let logins = logins.filter_map(|(name, id)| Some((laravel_guard(name)?, id)));
    choose_login(logins, &["web"], |id| Lookup::id(fields, id))
}

pub(super) fn symfony_user(fields: &Fields) -> Lookup {
    // igbinary can repeat a string with a two-byte reference, so parse each string only once.
    let mut ids = BTreeMap::new();
    let read = |login| match login {
        Value::Text(token) if is_token(token) => {
            let read = || token_user_id(token, fields.scan()).unwrap_or(Lookup::Unreadable);
            ids.entry(token.as_ptr()).or_insert_with(read).clone()
        }
        Value::Other => Lookup::Unreadable,
        _ => Lookup::Absent,
    };
    Lookup::descend(fields.get(fields.top(), "_sf2_attributes"), |attributes| {
        choose_login(
            fields.matching(attributes, SYMFONY_PREFIX, ""),
            &["main"],
            read,
        )
    })
}

/// Whether Symfony restored a login from a remember-me cookie.
pub(super) fn is_remembered(fields: &Fields) -> bool {
    const PREFIX: &[u8] =
        br#"O:68:"Symfony\Component\Security\Core\Authentication\Token\RememberMeToken":"#;
    let attributes = fields.group(fields.top(), "_sf2_attributes");
    attributes.is_some_and(|attributes| {
        let mut logins = fields.matching(attributes, SYMFONY_PREFIX, "");
        logins.any(|(_, login)| matches!(login, Value::Text(token) if token.starts_with(PREFIX)))
    })
}

/// Whether Symfony keeps a login under this name.
pub(crate) fn is_firewall(name: &str) -> bool {
    name.starts_with(SYMFONY_PREFIX)
}

/// Whether a string is a serialized object. An application can store other strings under the same
/// name.
pub(super) fn is_token(text: &[u8]) -> bool {
    matches!(text, [b'O' | b'C' | b'a', b':', ..])
}

/// Extracts the guard from a name of the form `<guard>_<SHA-1 of the guard's class>`.
fn laravel_guard(name: &str) -> Option<&str> {
    let (guard, hash) = name.rsplit_once('_')?;
    let is_hash = hash.len() == 40 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash.then_some(guard)
}

/// Returns the user's database ID, or the name of an in-memory user.
fn token_user_id(token: &[u8], scan: &Scan) -> Option<Lookup> {
    let (fields, user) = read_token(token, scan)?;
    let Value::Group(user) = user else {
        return Some(Lookup::id(&fields, user));
    };
    let name = IN_MEMORY_USERNAME_FIELDS
        .iter()
        .find_map(|field| fields.get(user, field));
    let id = match name.or_else(|| fields.get(user, "id"))? {
        // Symfony's UUIDs and ULIDs are objects with one field.
        Value::Group(id) => fields.get(id, "uid")?,
        id => id,
    };
    parse_user_id(id).map(Lookup::Found)
}

/// Parses a Symfony security token and returns its user. Each token class nests its parent class's
/// data at index 1 or 2, and the innermost list starts with the user.
pub(super) fn read_token<'a, 'n>(
    token: &'a [u8],
    scan: &'n Scan<'n>,
) -> Option<(Fields<'a, 'n>, Value<'a>)> {
    let (_, fields) = read_serialized(token, scan)?;
    let parent_data = |login| ["2", "1"].iter().find_map(|name| fields.group(login, name));
    let mut login = parent_data(ROOT)?;
    while let Some(next) = parent_data(login) {
        login = next;
    }
    let user = fields.get(login, "0")?;
    Some((fields, user))
}
