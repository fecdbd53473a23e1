//! The few fields of a session that can identify its user or the framework that wrote it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::escapes::{unescape_java, unescape_json, unescape_pickle};
use crate::scan::Scan;
use crate::work;

/// After this many fields, only those of the outermost group are kept.
const FIELDS_MAX: usize = 1 << 18;

/// Longer names are ignored, because some formats can repeat a string of any length with a two-byte
/// reference.
pub(crate) const NAME_MAX_BYTES: usize = 255;

/// What a field contains, as far as it matters here.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Value<'a> {
    /// A string, or the digits of an integer.
    Text(&'a [u8]),
    /// A JSON text with escapes in it.
    EscapedJson(&'a str),
    /// A pickle protocol 0 string that is not plain ASCII.
    EscapedPickle(&'a [u8]),
    /// A Java string that is not also valid UTF-8.
    JavaText(&'a [u8]),
    /// The lower half of a UUID, and then the higher one.
    JavaUuid(&'a [u8; 16]),
    /// Python bytes. They are not a string, but may be serialized data.
    Bytes(&'a [u8]),
    /// A Spring Session attribute: a Java stream or JSON, even if it holds only a string or a
    /// number.
    SpringAttribute(&'a [u8]),
    Integer(i64),
    Unsigned(u64),
    /// A map, a list or an object with fields of its own.
    Group(GroupId),
    /// Null or false, as frameworks write them at a logout.
    Null,
    Other,
}

/// The number of a map, list or object in a value.
pub(crate) type GroupId = usize;

/// The outermost group of a value.
pub(crate) const ROOT: GroupId = 0;

impl<'a> Value<'a> {
    /// The whole number with these decimal digits, which can have a sign.
    pub(crate) fn from_digits(digits: &'a [u8]) -> Self {
        let number = str::from_utf8(digits).ok().and_then(|it| it.parse().ok());
        number.map_or(Value::Text(digits), Value::Integer)
    }

    /// The text, or the number in decimal digits.
    pub(crate) fn text(self) -> Option<Cow<'a, [u8]>> {
        let text = match self {
            Value::Text(text) => return Some(Cow::Borrowed(text)),
            Value::EscapedJson(text) => unescape_json(text)?,
            Value::EscapedPickle(text) => unescape_pickle(text)?,
            Value::JavaText(text) => unescape_java(text)?,
            Value::JavaUuid(halves) => {
                let hex = format!("{:032x}", u128::from_be_bytes(*halves).rotate_left(64));
                [
                    &hex[..8],
                    &hex[8..12],
                    &hex[12..16],
                    &hex[16..20],
                    &hex[20..],
                ]
                .join("-")
            }
            Value::Integer(number) => number.to_string(),
            Value::Unsigned(number) => number.to_string(),
            Value::Bytes(_)
            | Value::SpringAttribute(_)
            | Value::Group(_)
            | Value::Null
            | Value::Other => return None,
        };
        Some(Cow::Owned(text.into_bytes()))
    }

    /// The raw string or bytes, as stored in the value.
    pub(crate) fn stored_bytes(self) -> Option<&'a [u8]> {
        match self {
            Value::EscapedJson(text) => Some(text.as_bytes()),
            Value::Text(it)
            | Value::EscapedPickle(it)
            | Value::JavaText(it)
            | Value::Bytes(it)
            | Value::SpringAttribute(it) => Some(it),
            _ => None,
        }
    }

    /// The unescaped string, or the bytes.
    pub(crate) fn bytes(self) -> Option<Cow<'a, [u8]>> {
        match self {
            Value::Bytes(bytes) | Value::SpringAttribute(bytes) => Some(Cow::Borrowed(bytes)),
            value => value.stored_bytes().and_then(|_| value.text()),
        }
    }

    /// Whether this is a number that can be a time after 2001, in seconds or in milliseconds.
    pub(crate) fn is_time(self) -> bool {
        matches!(
            self,
            Value::Integer(1_000_000_000..) | Value::Unsigned(1_000_000_000..)
        )
    }
}

/// The fields that matter, with the groups that they are in.
pub(crate) struct Fields<'a, 'n> {
    scan: &'n Scan<'n>,
    /// The group with the session's own fields.
    top: GroupId,
    kept: BTreeMap<(GroupId, Cow<'a, [u8]>), Field<'a>>,
    /// The number of fields in the outermost group, also of those that do not matter.
    root_count: usize,
    /// For each group, whether it has a field. That field need not matter.
    is_filled: Vec<bool>,
    is_incomplete: bool,
    parts_left: usize,
}

struct Field<'a> {
    /// How many fields were kept before this one.
    order: usize,
    value: Value<'a>,
}

impl<'a, 'n> Fields<'a, 'n> {
    pub(crate) fn new(scan: &'n Scan<'n>) -> Self {
        Self {
            scan,
            top: ROOT,
            kept: BTreeMap::new(),
            root_count: 0,
            is_filled: Vec::new(),
            is_incomplete: false,
            parts_left: scan.bounds.parts,
        }
    }

    /// `None` if the value has too many parts.
    pub(crate) fn count_part(&mut self) -> Option<()> {
        let left = self.parts_left.checked_sub(1);
        self.parts_left = left.or_else(|| self.scan.refuse_as_too_large())?;
        Some(())
    }

    /// Keeps a field if it matters. Returns whether it does.
    pub(crate) fn keep(&mut self, group: GroupId, name: Value<'a>, value: Value<'a>) -> bool {
        self.root_count += usize::from(group == ROOT);
        if self.is_filled.len() <= group {
            self.is_filled.resize(group + 1, false);
        }
        self.is_filled[group] = true;
        let name = match name {
            // In a list, only the first places matter. All names that matter are ASCII.
            Value::Integer(..0 | 3..)
            | Value::Unsigned(3..)
            | Value::EscapedPickle(_)
            | Value::JavaText(_) => None,
            name => name.text().filter(|it| it.len() <= NAME_MAX_BYTES),
        };
        name.is_some_and(|name| {
            work::count(name.len());
            self.scan.keeps(&name) && self.insert(group, name, value)
        })
    }

    /// Keeps a field of a PHP object. PHP writes the class before the name of a private field:
    /// `\0App\Entity\User\0id`. Such a field is kept under both names.
    pub(crate) fn keep_property(
        &mut self,
        group: GroupId,
        name: Value<'a>,
        value: Value<'a>,
    ) -> bool {
        match name {
            Value::Text(whole @ [0, ..]) if whole.len() <= NAME_MAX_BYTES => {
                work::count(whole.len());
                let short = whole.rsplit(|byte| *byte == 0).next().unwrap_or(whole);
                let matters = self.keep(group, Value::Text(short), value);
                if self.scan.keeps(short) {
                    self.insert(group, Cow::Borrowed(whole), value);
                }
                matters
            }
            name => self.keep(group, name, value),
        }
    }

    /// Continues in a field of the top level, which has the session in it. `None` if it has not.
    pub(crate) fn enter(&mut self, name: &str) -> Option<()> {
        self.top = self.group(self.top, name)?;
        Some(())
    }

    /// Replaces each group in a field for which `replacement` has a value. It sees no replaced field.
    pub(crate) fn replace_groups(&mut self, replacement: fn(&Self, GroupId) -> Option<Value<'a>>) {
        let values = self.kept.values().map(|field| match field.value {
            Value::Group(group) => replacement(self, group).unwrap_or(field.value),
            value => value,
        });
        let values: Vec<_> = values.collect();
        for (field, value) in self.kept.values_mut().zip(values) {
            field.value = value;
        }
    }

    /// Records that a part of the value was not read. That part can have the login.
    pub(crate) fn mark_incomplete(&mut self) {
        self.is_incomplete = true;
    }

    pub(crate) fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    /// Whether a value is null, false, or an empty text or group.
    pub(crate) fn is_blank(&self, value: Value) -> bool {
        match value {
            Value::Group(group) => self.is_filled.get(group) != Some(&true),
            value => matches!(value, Value::Null | Value::Text([])),
        }
    }

    /// Whether a value satisfies a condition. Redis hashes store `0` and `false` as strings.
    pub(crate) fn is_truthy(&self, value: Value) -> bool {
        let is_zero = matches!(value, Value::Integer(0) | Value::Unsigned(0));
        let is_false = matches!(value, Value::Text(b"0" | b"false" | b"False"));
        !(is_zero || is_false || self.is_blank(value))
    }

    pub(crate) fn scan(&self) -> &'n Scan<'n> {
        self.scan
    }

    pub(crate) fn top(&self) -> GroupId {
        self.top
    }

    pub(crate) fn root_count(&self) -> usize {
        self.root_count
    }

    pub(crate) fn get(&self, group: GroupId, name: &str) -> Option<Value<'a>> {
        work::count(1);
        // The type shortens the lifetime of the keys to that of `name`.
        let kept: &BTreeMap<(GroupId, Cow<[u8]>), Field<'a>> = &self.kept;
        let field = kept.get(&(group, Cow::Borrowed(name.as_bytes())))?;
        Some(field.value)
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

    /// Whether this field comes before all others that matter in its group.
    pub(crate) fn begins_with(&self, group: GroupId, name: &str) -> bool {
        let first = self.with_prefix(group, "").min_by_key(|(_, it)| it.order);
        first.is_some_and(|(first, _)| first == name.as_bytes())
    }

    /// The fields of a group whose names have this beginning and this end, each with what is
    /// between the two.
    pub(crate) fn between<'s>(
        &'s self,
        group: GroupId,
        start: &'s str,
        end: &'s str,
    ) -> impl Iterator<Item = (&'s str, Value<'a>)> {
        let fields = self.with_prefix(group, start);
        fields.filter_map(move |(name, field)| {
            let middle = str::from_utf8(&name[start.len()..]).ok()?;
            Some((middle.strip_suffix(end)?, field.value))
        })
    }

    fn with_prefix<'s>(
        &'s self,
        group: GroupId,
        prefix: &'s str,
    ) -> impl Iterator<Item = (&'s [u8], &'s Field<'a>)> {
        let kept: &'s BTreeMap<(GroupId, Cow<'s, [u8]>), Field<'a>> = &self.kept;
        let fields = kept.range((group, Cow::Borrowed(prefix.as_bytes()))..);
        fields.map_while(move |((in_group, name), field)| {
            work::count(1);
            let has_prefix = *in_group == group && name.starts_with(prefix.as_bytes());
            has_prefix.then_some((&**name, field))
        })
    }

    /// Returns whether the name is new in its group. A field that is there twice has no value: no
    /// framework writes that, and they do not agree on which one to read.
    fn insert(&mut self, group: GroupId, name: Cow<'a, [u8]>, value: Value<'a>) -> bool {
        let order = self.kept.len();
        if group != ROOT && order >= FIELDS_MAX {
            self.mark_incomplete();
            return false;
        }
        let field = self.kept.entry((group, name));
        field
            .and_modify(|field| field.value = Value::Other)
            .or_insert(Field { order, value });
        self.kept.len() > order
    }
}
