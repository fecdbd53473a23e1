//! Finds the user in the session data that a web framework stores.
//!
//! A session can contain user input, including text that looks like a login, so this crate never
//! searches for patterns. It parses each format by its lengths and quotes, and recognizes a field
//! only at its exact path. Damaged data is reported as unreadable.
//!
//! Time and memory use depend only on the length of the value. For a compressed value, that is the
//! decompressed length, which is limited to 16 MiB and two million elements.

#![forbid(unsafe_code)]

mod ciphertext;
mod compression;
mod copies;
mod escapes;
mod field_names;
mod fields;
mod formats;
mod frameworks;
mod hash;
mod login_field;
mod paths;
mod reader;
mod scan;
mod spring_timestamps;
mod survey;
#[cfg(test)]
mod tests;
mod tree;
mod unpack;
mod work_counter;

pub use ciphertext::looks_encrypted;
use fields::Fields;
use formats::Format;
pub use hash::StoredHash;
pub use login_field::{LoginFieldText, extract_login_field};
pub use paths::{PathError, check_path};
use scan::Scan;
pub use survey::guess::{Guess, guess_user, may_be_encrypted_session, may_be_login};
pub use survey::{KeyPatternStats, Survey, SurveyReport, SurveyedField, id_token_paths};

const TEXT_MAX_BYTES: usize = 512;

/// The user and framework behavior detected in a stored value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    pub writer: Writer,
    /// The logged-in user's ID: 1 to 255 bytes without control characters.
    pub user: Option<String>,
    /// `user` is set only if this is `Parsed`.
    pub status: ParseStatus,
    /// Whether the framework marked the login as restored from a remember-me cookie.
    pub is_remembered: bool,
    /// Whether the value has the marks of a session library, which caches and records lack.
    pub is_session_format: bool,
    /// Whether those marks are ones that a record could have too.
    pub has_weak_marks: bool,
    /// Whether the framework follows each read with at most one save.
    pub saves_once_per_read: bool,
    /// Whether the framework changes a session's key with `RENAME`.
    pub renames_keys: bool,
    /// The staff member who is impersonating `user` through a library that Curfew knows.
    pub actor: Option<String>,
    /// Whether something in the value is named like the login field. See [`extract_login_field`].
    pub may_have_login_field: bool,
    /// If the framework may have a copy of the session in its database, the value that keeps it from
    /// reading that copy.
    pub empty_session: Option<[u8; 3]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParseStatus {
    /// The value either identifies a user or is known to be anonymous.
    Parsed,
    /// The value is corrupt, its format is unknown, or its login is ambiguous.
    Unreadable,
    /// The format is known, but the value exceeds 16 MiB (decompressed) or 2^21 elements.
    TooLarge,
}

/// How a framework uses session keys. This decides which writes to an ended session are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    /// PHP, Laravel, Symfony: one connection serves one request, and it reads the key before it
    /// writes.
    ReadsBeforeWrite,
    /// Express, Fastify, koa, Django, Flask-Session (msgpack or JSON), Rails, scs, Spring: a
    /// request that finds its key empty gets a new key. A login or a logout may keep the key.
    NewKeyIfEmpty,
    /// Gitea, Forgejo, Auth.js, Better Auth: an empty key may be reused, but every login gets a new
    /// key. So a login written to an ended session's key always comes from an earlier request.
    NewKeyAtLogin,
    /// Any other framework, including gorilla and starsessions.
    Unknown,
}

/// Detects the logged-in user and the framework that wrote a session.
///
/// `paths` lists the fields where the application stores the user ID, such as `userId` or
/// `passport.user.id`. The first match wins. If none matches, the framework's built-in login field
/// is used.
///
/// `admin:*=account.id` applies only to keys that begin with `admin:`. The name `login_admin_*`
/// matches each field whose name begins with `login_admin_`.
///
/// A path can descend into a serialized field: `vars.user_id`, `sessionAttr:user.id`.
/// `currentUser if loginOk` applies only if `loginOk` is present and truthy.
///
/// During an upgrade, all nodes must find the same user, because a save that changes the user ends
/// the login. A new way to find a user must therefore wait for a new format level.
pub fn inspect(key: &[u8], value: &[u8], paths: &[String]) -> Inspection {
    inspect_with_scan(value, &Scan::new(key, paths))
}

/// Like [`inspect`], but returns `None` if that would take more than a few milliseconds.
pub fn inspect_quickly(key: &[u8], value: &[u8], paths: &[String]) -> Option<Inspection> {
    let mut scan = Scan::new(key, paths);
    scan.limits = scan::QUICK_LIMITS;
    Some(inspect_with_scan(value, &scan))
        .filter(|inspection| inspection.status != ParseStatus::TooLarge)
}

fn inspect_with_scan(value: &[u8], scan: &Scan) -> Inspection {
    let without_user = |status| Inspection {
        writer: Writer::Unknown,
        user: None,
        status,
        is_remembered: false,
        is_session_format: false,
        has_weak_marks: false,
        saves_once_per_read: false,
        renames_keys: false,
        actor: None,
        may_have_login_field: false,
        empty_session: None,
    };
    if value.is_empty() {
        return without_user(ParseStatus::Parsed);
    }
    if let Some(user) = parse_bare_id(value, scan) {
        return Inspection {
            user: Some(user),
            ..without_user(ParseStatus::Parsed)
        };
    }
    match decode(value, scan, frameworks::inspect) {
        _ if scan.is_too_large() => without_user(ParseStatus::TooLarge),
        None => without_user(ParseStatus::Unreadable),
        Some(inspection) => inspection,
    }
}

/// Handles the path `$`, where the entire value is the user ID (as in fastapi-users).
fn parse_bare_id(value: &[u8], scan: &Scan) -> Option<String> {
    let is_id_byte = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.@+".contains(byte);
    let is_id = || (1..=255).contains(&value.len()) && value.iter().all(is_id_byte);
    (scan.paths.contains(&"$") && is_id()).then(|| String::from_utf8_lossy(value).into_owned())
}

/// Returns the string at the first path that has one, truncated to 512 bytes. Paths work as in
/// [`inspect`]. Strings that are empty, are not UTF-8, or contain a control character are ignored.
pub fn extract_text(key: &[u8], value: &[u8], paths: &[String]) -> Option<String> {
    let mut text = extract_full_text(key, value, paths, &[])?;
    text.truncate(text.floor_char_boundary(TEXT_MAX_BYTES));
    text.shrink_to_fit();
    Some(text)
}

/// Returns the string at a path, or the strings in the list there. Returns `None` if the field has
/// anything else.
pub fn extract_items(key: &[u8], value: &[u8], path: &str) -> Option<Vec<String>> {
    let paths = [path.to_owned()];
    let mut scan = Scan::new(key, &paths);
    scan.keeps_lists = true;
    match parse_bare_id(value, &scan) {
        Some(id) => Some(vec![id]),
        None => decode(value, &scan, frameworks::extract_items)?,
    }
}

/// Like [`extract_text`], but doesn't truncate. The `guessed` paths are tried last, have no key
/// prefix, and never descend into serialized strings.
pub fn extract_full_text(
    key: &[u8],
    value: &[u8],
    configured: &[String],
    guessed: &[&str],
) -> Option<String> {
    let guesses = guessed.iter().map(|path| (*path).to_owned());
    let paths: Vec<_> = configured.iter().cloned().chain(guesses).collect();
    let mut scan = Scan::new(key, &paths);
    scan.guessed_paths = guessed.len();
    if scan.paths.is_empty() {
        return None;
    }
    parse_bare_id(value, &scan).or_else(|| decode(value, &scan, frameworks::extract_text)?)
}

/// Unpacks and parses a value, and passes its fields to `visit`.
fn decode<T>(value: &[u8], scan: &Scan, visit: impl Fn(Format, Fields) -> T) -> Option<T> {
    decode_layers(value, scan, &visit)
}

/// Reads the session inside a serialized string, or `None` if the string contains anything else.
fn decode_wrapped<T>(
    content: &[u8],
    scan: &Scan,
    visit: &dyn Fn(Format, Fields) -> T,
) -> Option<T> {
    let wrappers = scan.wrappers.get();
    let inner = formats::wrapper::read(content, scan)?.bytes()?;
    (wrappers < formats::nested::LAYERS_MAX && !inner.is_empty()).then_some(())?;
    scan.count_nested_bytes(inner.len())?;
    scan.wrappers.set(wrappers + 1);
    let session = decode_layers(&inner, scan, visit);
    scan.wrappers.set(wrappers);
    session
}

fn decode_layers<T>(value: &[u8], scan: &Scan, visit: &dyn Fn(Format, Fields) -> T) -> Option<T> {
    // xz (`lzma` in django-redis) is not supported.
    if value.starts_with(b"\xfd7zXZ\0") {
        return None;
    }
    if StoredHash::has_signature(value) {
        return formats::hash::read(value, scan).map(|fields| visit(Format::Hash, fields));
    }
    if let Some(content) = unpack::unpack_beaker(value, scan) {
        return formats::read(&content, scan)
            .map(|(_, fields)| visit(Format::PickledString, fields));
    }
    let visit_pair = |(format, fields): (Format, Fields)| visit(format, fields);
    let read_php = |content: Vec<u8>| formats::read_php(&content, scan).map(visit_pair);
    let read_any = |content: &[u8]| match formats::read(content, scan) {
        Some((format, fields)) if format != Format::CacheEntry && fields.root_count() > 0 => {
            Some(visit(format, fields))
        }
        outer => decode_wrapped(content, scan, visit).or_else(|| outer.map(visit_pair)),
    };
    // phpredis writes LZ4 and LZF without a signature. Try LZ4 first: it starts with a length,
    // which a user could manipulate to resemble another format's signature.
    compression::lz4(value, scan)
        .and_then(read_php)
        .or_else(|| read_any(&unpack::unpack(value, scan)))
        .or_else(|| compression::lzf(value, scan, formats::php::looks_like_php).and_then(read_php))
}
