//! The few fields of a session that can name its user or its writer.

use std::borrow::Cow;

use crate::escapes::unescape;

/// What a field contains, as far as it matters here.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Value<'a> {
    /// A text, or the digits of a whole number.
    Text(&'a [u8]),
    /// A JSON text with escapes in it.
    Escaped(&'a str),
    Integer(i64),
    Unsigned(u64),
    /// A map, a list or an object with fields of its own.
    Group(GroupId),
    Other,
}

/// The number of a map, list or object in a value.
pub(crate) type GroupId = usize;

/// The outermost group of a value.
pub(crate) const ROOT: GroupId = 0;

impl<'a> Value<'a> {
    /// The text, or the number in decimal digits.
    pub(crate) fn text(self) -> Option<Cow<'a, [u8]>> {
        match self {
            Value::Text(text) => Some(Cow::Borrowed(text)),
            Value::Escaped(text) => unescape(text).map(|it| Cow::Owned(it.into_bytes())),
            Value::Integer(number) => Some(Cow::Owned(number.to_string().into_bytes())),
            Value::Unsigned(number) => Some(Cow::Owned(number.to_string().into_bytes())),
            Value::Group(_) | Value::Other => None,
        }
    }
}

/// Names of fields that frameworks use, at any depth.
const FRAMEWORK_NAMES: &[&str] = &[
    "__authKey",
    "__id",
    "_auth_user_backend",
    "_auth_user_id",
    "_csrf_token",
    "_csrftoken",
    "_expire",
    "_fresh",
    "_permanent",
    "_session",
    "_session_expiry",
    "_sf2_attributes",
    "_user_id",
    "auth_web",
    "cookie",
    "passport",
    "user",
    "userId",
    "user_id",
    "@value",
    "Values",
    // The parts of a login in Rails and in Symfony.
    "0",
    "1",
    "2",
    "id",
    "uid",
    "username",
    // What Fastify always writes about its cookie.
    "domain",
    "sameSite",
    // What some stores put around a session.
    "c",
    "created",
    "expires",
    "item",
    "m",
    "message",
    "purpose",
    "session",
    "stored",
    "ttl",
    "v",
    "value",
];

/// Beginnings of names that contain the name of a guard, a firewall or a scope.
const FRAMEWORK_PREFIXES: &[&str] = &["login_", "_security_", "warden.user."];

/// The names of the fields that matter.
#[derive(Clone, Copy)]
pub(crate) struct Names<'n> {
    configured: &'n [String],
}

impl<'n> Names<'n> {
    pub(crate) fn new(configured: &'n [String]) -> Self {
        Self { configured }
    }

    fn contain(self, name: &[u8]) -> bool {
        let is_name = |it: &str| it.as_bytes() == name;
        let is_configured = |it: &String| {
            is_name(it)
                || it
                    .split_once('.')
                    .is_some_and(|(outer, inner)| is_name(outer) || is_name(inner))
        };
        FRAMEWORK_NAMES.iter().any(|it| is_name(it))
            || FRAMEWORK_PREFIXES
                .iter()
                .any(|it| name.starts_with(it.as_bytes()))
            || self.configured.iter().any(is_configured)
    }
}

/// The fields that matter, with the groups that they are in.
pub(crate) struct Fields<'a, 'n> {
    names: Names<'n>,
    /// The group with the session's own fields.
    top: GroupId,
    kept: Vec<Field<'a>>,
}

struct Field<'a> {
    group: GroupId,
    name: Cow<'a, [u8]>,
    value: Value<'a>,
}

impl<'a, 'n> Fields<'a, 'n> {
    pub(crate) fn new(names: Names<'n>) -> Self {
        Self {
            names,
            top: ROOT,
            kept: Vec::new(),
        }
    }

    /// Keeps a field if it matters. Returns whether it does.
    pub(crate) fn keep(&mut self, group: GroupId, name: Value<'a>, value: Value<'a>) -> bool {
        let name = match name {
            // In a list, only the first places matter.
            Value::Integer(3..) | Value::Unsigned(3..) => None,
            name => name.text(),
        };
        let Some(name) = name else {
            return false;
        };
        let matters = self.names.contain(without_class(&name));
        if matters {
            self.kept.push(Field { group, name, value });
        }
        matters
    }

    /// Continues in a field of the top level, which has the session in it. `None` if it has not.
    pub(crate) fn enter(&mut self, name: &str) -> Option<()> {
        self.top = self.group(self.top, name)?;
        Some(())
    }

    pub(crate) fn top(&self) -> GroupId {
        self.top
    }

    /// The field of a group. `None` also if the group has two of this name: no framework writes
    /// that, and they do not agree on which one to read.
    pub(crate) fn get(&self, group: GroupId, name: &str) -> Option<Value<'a>> {
        let name = name.as_bytes();
        let is_named = |it: &&Field| *it.name == *name || without_class(&it.name) == name;
        let mut fields = self.in_group(group).filter(is_named);
        let field = fields.next()?;
        fields.next().is_none().then_some(field.value)
    }

    pub(crate) fn has(&self, group: GroupId, name: &str) -> bool {
        self.get(group, name).is_some()
    }

    /// The group in a field.
    pub(crate) fn group(&self, group: GroupId, name: &str) -> Option<GroupId> {
        match self.get(group, name)? {
            Value::Group(inner) => Some(inner),
            _ => None,
        }
    }

    /// The fields of a group whose names have this beginning and this end, each with what is
    /// between the two.
    pub(crate) fn between(
        &self,
        group: GroupId,
        start: &str,
        end: &str,
    ) -> impl Iterator<Item = (&str, Value<'a>)> {
        self.in_group(group).filter_map(move |field| {
            let name = str::from_utf8(&field.name).ok()?;
            let middle = name.strip_prefix(start)?.strip_suffix(end)?;
            Some((middle, field.value))
        })
    }

    fn in_group(&self, group: GroupId) -> impl Iterator<Item = &Field<'a>> {
        self.kept.iter().filter(move |field| field.group == group)
    }
}

/// PHP writes the class before the name of a private field: `\0App\Entity\User\0id`.
fn without_class(name: &[u8]) -> &[u8] {
    match name {
        [0, ..] => name.rsplit(|byte| *byte == 0).next().unwrap_or(name),
        _ => name,
    }
}
