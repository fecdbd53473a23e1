//! Guesses the user of a session that has no built-in login, from the names of its fields.

use super::candidates::is_placeholder;
use super::common_fields::{is_login_flag, normalize};
use super::key_groups::SHORT_MAX_BYTES;
use crate::fields::{Fields, GroupId, Value};
use crate::formats::nested;
use crate::frameworks::{application_data, parse_user_id};
use crate::scan::Scan;
use crate::{Inspection, ParseStatus, decode, looks_encrypted};

/// The paths that mean "the user", best first. Case and underscores are ignored.
const ID_PATHS: [&str; 6] = [
    "userid",
    "user.id",
    "user.userid",
    "uid",
    "user.uid",
    "user.sub",
];
/// The paths that are tried next. `user` is an ID if it is a number.
const NAME_PATHS: [&str; 4] = ["username", "user.username", "user.email", "user"];
/// Bounds the work for a value that spells a name in many ways.
const SPELLINGS_MAX: usize = 4;

/// No session ID is shorter.
const ID_MIN_BYTES: usize = 16;
/// A shorter run of letters without a digit is a word.
const LETTER_ID_MIN_BYTES: usize = 32;
/// A short value that expires sooner is a lock or a counter.
const LOGIN_TTL_MIN_MS: u64 = 300_000;

/// A user ID that is good enough to revoke a session, but not to authenticate anyone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guess {
    pub user: String,
    /// The path of the field, as the session spells it.
    pub path: String,
    /// Whether the field is a username, so the application may have another ID for the user.
    pub is_name: bool,
    /// Whether a field such as `loggedIn` confirms the login.
    pub has_flag: bool,
}

/// Returns the most likely user of a value in which [`inspect`](crate::inspect) found none. Drafts
/// and cache entries have user IDs too, so the value must be in a session format.
pub fn guess_user(value: &[u8], inspection: &Inspection) -> Option<Guess> {
    (inspection.is_session_format && inspection.status == ParseStatus::Parsed)
        .then(|| find_user(value))?
}

/// Whether a value that isn't in a session format could still be a login. It could if its key has
/// room for a session ID, or if it expires and mentions a user.
pub fn may_be_login(key: &[u8], value: &[u8], ttl_ms: Option<u64>) -> bool {
    let is_id = |part: &[u8]| {
        part.len() >= LETTER_ID_MIN_BYTES
            || part.len() >= ID_MIN_BYTES && part.iter().any(u8::is_ascii_digit)
    };
    let is_brief = value.len() <= SHORT_MAX_BYTES && ttl_ms.is_some_and(|ms| ms < LOGIN_TTL_MIN_MS);
    !value.is_empty() && !is_brief && key.split(|byte| b":.@| ".contains(byte)).any(is_id)
        || ttl_ms.is_some() && find_user(value).is_some()
}

/// Whether an unreadable value is long enough to be an encrypted session, and has such a key.
pub fn may_be_encrypted_session(key: &[u8], value: &[u8]) -> bool {
    value.len() > SHORT_MAX_BYTES && may_be_login(key, value, None)
}

fn find_user(value: &[u8]) -> Option<Guess> {
    decode(value, &Scan::user_fields(), |format, mut fields| {
        let data = application_data(format, &mut fields);
        let mut paths = ID_PATHS.into_iter().chain(NAME_PATHS);
        let (wanted, (path, user)) =
            paths.find_map(|wanted| Some((wanted, find_field(&fields, data, wanted)?)))?;
        let flag = (fields.matching(data, "", ""))
            .filter(|(name, _)| is_login_flag(name))
            .map(|(_, value)| fields.is_truthy(value))
            .max();
        let is_number = wanted == "user" && user.parse::<u64>().is_ok();
        (flag != Some(false) && !is_placeholder(&user) && !looks_encrypted(&user)).then_some(
            Guess {
                user,
                path,
                is_name: NAME_PATHS.contains(&wanted) && !is_number,
                has_flag: flag.is_some(),
            },
        )
    })?
}

/// Returns the path as the session spells it, and the user ID there.
fn find_field(fields: &Fields, group: GroupId, path: &str) -> Option<(String, String)> {
    let (wanted, rest) = path.split_once('.').unwrap_or((path, ""));
    let spellings = (fields.matching(group, "", "")).filter(|(name, _)| normalize(name) == wanted);
    spellings.take(SPELLINGS_MAX).find_map(|(name, value)| {
        let read = |value: Value, fields: &Fields| match value {
            _ if rest.is_empty() => Some((name.to_owned(), parse_user_id(value)?)),
            Value::Group(inner) => {
                find_field(fields, inner, rest).map(|(path, id)| (format!("{name}.{path}"), id))
            }
            _ => None,
        };
        match value {
            Value::SpringAttribute(_) => nested::read(value, fields.scan(), read).ok()?,
            _ => read(value, fields),
        }
    })
}
