//! The syntax of a path: `[KEYPREFIX*=]NAME[.NAME]...[ if NAME[.NAME]...]`. A name can end in `*`,
//! and any name but the last can be just `*`.

use std::fmt;

const PATH_MAX_BYTES: usize = 255;

/// The most segments that fit in `PATH_MAX_BYTES`. Parsers ignore deeper fields.
pub(crate) const SEGMENTS_MAX: usize = 128;

/// Expressions that application code uses to refer to the session.
const SESSION_VARIABLES: &[&str] = &[
    "$.",
    "$_SESSION",
    "ctx.session.",
    "req.session.",
    "request.session.",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathError {
    Empty,
    /// The path exceeds 255 bytes.
    TooLong,
    /// The path contains a space, a control character, or a non-ASCII character.
    NotVisibleAscii,
    /// The path has a leading, trailing, or doubled dot.
    EmptyName,
    /// A `*` is the entire last name, or inside a name or a key prefix.
    MisplacedStar,
    /// An `=` does not follow the `*` of a key prefix.
    MisplacedEquals,
    /// A list index is not 0, 1, or 2.
    ListIndex,
    /// The path starts with a session variable, such as `req.session`.
    SessionVariable,
    /// The path has brackets, quotes or arrows, or begins with a slash.
    ForeignSyntax,
    /// The path contains a comma.
    MultiplePaths,
}

impl fmt::Display for PathError {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(match self {
            Self::Empty => "the path is empty; specify a field, for example `userId` or `user.id`",
            Self::TooLong => "the path has more than 255 bytes; shorten a long name with `*`",
            Self::NotVisibleAscii => {
                "the path has a space or a character that is not visible ASCII; remove it, or end \
                 the name with `*` before it; to add a condition, write `FIELD if OTHER_FIELD`"
            }
            Self::EmptyName => "the path has an empty name; put each dot between two names",
            Self::MisplacedStar => {
                "the path has a `*` that replaces the last name or is inside a name; put it after a \
                 name prefix, as in `login_admin_*`, or a key prefix, as in `admin:*=account.id`"
            }
            Self::MisplacedEquals => {
                "`=` does not follow a key prefix; write one prefix with `*=`, as in \
                 `admin:*=account.id`"
            }
            Self::ListIndex => {
                "only list indexes 0, 1, and 2 are supported; use one of them, or a named field"
            }
            Self::SessionVariable => {
                "the path begins with the session itself; write only the fields in it: `user.id` \
                 for `req.session.user.id`, `$.user.id` or `$_SESSION['user']['id']`"
            }
            Self::ForeignSyntax => {
                "the path uses the syntax of another language; join the names with dots: \
                 `user.id` for `user['id']`, `user->id` or `/user/id`, and `user.0` for `user[0]`"
            }
            Self::MultiplePaths => "the path has a comma; specify each path as a separate entry",
        })
    }
}

impl std::error::Error for PathError {}

/// Rejects a path that can never match or is clearly a mistake.
pub fn check_path(path: &str) -> Result<(), PathError> {
    match split_condition(path) {
        _ if path.len() > PATH_MAX_BYTES => Err(PathError::TooLong),
        (field, None) => check_field(field),
        (_, Some(condition)) if condition.contains('=') => Err(PathError::MisplacedEquals),
        (field, Some(condition)) if [split_key_prefix(field).1, condition].contains(&"$") => {
            Err(PathError::SessionVariable)
        }
        (field, Some(condition)) => check_field(field).and(check_field(condition)),
    }
}

/// Splits `currentUser if loginOk` into the field and its condition.
pub(crate) fn split_condition(path: &str) -> (&str, Option<&str>) {
    let parts = path.split_once(' ');
    let parts = parts.and_then(|(field, rest)| Some((field, Some(rest.strip_prefix("if ")?))));
    parts.unwrap_or((path, None))
}

fn check_field(path: &str) -> Result<(), PathError> {
    use PathError::*;
    let (key_prefix, names) = split_key_prefix(path);
    let any_name = |predicate: fn(&str) -> bool| names.split('.').any(predicate);
    let has_variable = SESSION_VARIABLES
        .iter()
        .any(|variable| names.starts_with(variable));
    let is_foreign =
        names.contains(['[', ']', '"', '\'']) || names.contains("->") || names.starts_with('/');
    let has_inner_star = |name: &str| name.strip_suffix('*').unwrap_or(name).contains('*');
    // Such a path could select any field, including a secret.
    let ends_in_star = names.rsplit('.').next() == Some("*");
    let is_unsupported_index = |name: &str| {
        name.parse::<i64>()
            .is_ok_and(|index| !(0..3).contains(&index))
    };
    let checks = [
        (names.is_empty(), Empty),
        (
            !path.bytes().all(|byte| byte.is_ascii_graphic()),
            NotVisibleAscii,
        ),
        (has_variable, SessionVariable),
        (is_foreign, ForeignSyntax),
        (names.contains(','), MultiplePaths),
        (names.contains('='), MisplacedEquals),
        (any_name(str::is_empty), EmptyName),
        (
            key_prefix.contains('*') || any_name(has_inner_star) || ends_in_star,
            MisplacedStar,
        ),
        (any_name(is_unsupported_index), ListIndex),
    ];
    let failure = checks.into_iter().find(|(is_invalid, _)| *is_invalid);
    failure.map_or(Ok(()), |(_, error)| Err(error))
}

/// Returns `None` if the path doesn't apply to `key`.
pub(crate) fn strip_key_prefix<'n>(key: &[u8], path: &'n str) -> Option<&'n str> {
    let (key_prefix, names) = split_key_prefix(path);
    let applies =
        key.starts_with(key_prefix.as_bytes()) && names.split('.').count() <= SEGMENTS_MAX;
    applies.then_some(names)
}

/// Returns the name prefixes that precede a `*`. Names may contain dots, so `a.b*` yields both
/// `a.b` and `b`.
pub(crate) fn wildcard_prefixes(path: &str) -> impl Iterator<Item = &str> {
    let (field, condition) = split_condition(path);
    let paths = [field].into_iter().chain(condition);
    let parts = paths.flat_map(|path| path.split_inclusive("*."));
    let parts = parts.filter_map(|part| part.strip_suffix("*.").or(part.strip_suffix('*')));
    parts.flat_map(|part| {
        let suffixes = part.match_indices('.').map(|(index, _)| &part[index + 1..]);
        suffixes.chain([part])
    })
}

fn split_key_prefix(path: &str) -> (&str, &str) {
    path.split_once("*=").unwrap_or(("", path))
}
