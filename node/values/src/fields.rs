//! The few fields of a session that can identify its user or the framework that wrote it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::escapes::{unescape_java, unescape_json, unescape_pickle};
use crate::field_names::LOGIN_FIELD_NAMES;
use crate::scan::Scan;
use crate::work_counter;

/// Beyond this limit, only top-level fields are retained.
const FIELDS_MAX: usize = 1 << 18;

/// Longer field names are ignored to limit parsing time. Some formats can repeat a huge name many
/// times at a cost of only two bytes each.
pub(crate) const NAME_MAX_BYTES: usize = 255;

/// A simplified field value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Value<'a> {
    /// A string, or the digits of an integer.
    Text(&'a [u8]),
    /// A JSON string that contains escapes.
    EscapedJson(&'a str),
    /// A pickle protocol 0 string that is not plain ASCII.
    EscapedPickle(&'a [u8]),
    /// A Java string that is not also valid UTF-8.
    JavaText(&'a [u8]),
    /// A UUID, with its low 64 bits first.
    JavaUuid(&'a [u8; 16]),
    /// Python bytes. They are not a string, but may be serialized data.
    Bytes(&'a [u8]),
    /// A Spring Session attribute: a Java stream or JSON, even if it holds only a string or a
    /// number.
    SpringAttribute(&'a [u8]),
    Integer(i64),
    Unsigned(u64),
    /// A map, list, or object.
    Group(GroupId),
    /// Null or false, which frameworks write on logout.
    Null,
    Other,
    /// Only an exact scan produces this and `Float`.
    Bool(bool),
    Float(f64),
}

/// What kind of group an exact scan has found.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Shape {
    Map,
    List,
    /// An instance of a Python class, which may be a dictionary.
    Object,
    /// Some of its content was not retained.
    Incomplete,
}

/// Identifies a map, list, or object within a value.
pub(crate) type GroupId = usize;

/// The outermost group of a value.
pub(crate) const ROOT: GroupId = 0;

impl<'a> Value<'a> {
    /// Parses a decimal integer, falling back to `Text`.
    pub(crate) fn from_digits(digits: &'a [u8]) -> Self {
        let number = str::from_utf8(digits)
            .ok()
            .and_then(|text| text.parse().ok());
        number.map_or(Value::Text(digits), Value::Integer)
    }

    /// Returns the string, formatting numbers in decimal.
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
            | Value::Other
            | Value::Bool(_)
            | Value::Float(_) => return None,
        };
        Some(Cow::Owned(text.into_bytes()))
    }

    /// Returns the string or bytes without unescaping.
    pub(crate) fn raw_bytes(self) -> Option<&'a [u8]> {
        match self {
            Value::EscapedJson(text) => Some(text.as_bytes()),
            Value::Text(bytes)
            | Value::EscapedPickle(bytes)
            | Value::JavaText(bytes)
            | Value::Bytes(bytes)
            | Value::SpringAttribute(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Returns the unescaped string or bytes.
    pub(crate) fn bytes(self) -> Option<Cow<'a, [u8]>> {
        match self {
            Value::Bytes(bytes) | Value::SpringAttribute(bytes) => Some(Cow::Borrowed(bytes)),
            value => value.raw_bytes().and_then(|_| value.text()),
        }
    }

    /// Whether this could be a Unix timestamp after 2001, in seconds or milliseconds.
    pub(crate) fn is_timestamp(self) -> bool {
        matches!(
            self,
            Value::Integer(1_000_000_000..) | Value::Unsigned(1_000_000_000..)
        )
    }
}

/// The relevant fields of a value, indexed by group and name.
pub(crate) struct Fields<'a, 'n> {
    scan: &'n Scan<'n>,
    /// The group that contains the session's top-level fields.
    top: GroupId,
    entries: BTreeMap<(GroupId, Cow<'a, [u8]>), Field<'a>>,
    /// The number of fields in the root group, including ignored ones.
    root_count: usize,
    /// Whether each group has any fields, including ignored ones.
    is_nonempty: Vec<bool>,
    is_incomplete: bool,
    /// Whether these are PHP session variables, a format that nothing else uses.
    pub(crate) are_variables: bool,
    pub(crate) may_have_login_field: bool,
    /// The groups that aren't plain maps. Only an exact scan records them.
    shapes: BTreeMap<GroupId, Shape>,
    remaining_elements: usize,
}

struct Field<'a> {
    /// Insertion order.
    order: usize,
    value: Value<'a>,
}

impl<'a, 'n> Fields<'a, 'n> {
    pub(crate) fn new(scan: &'n Scan<'n>) -> Self {
        Self {
            scan,
            top: ROOT,
            entries: BTreeMap::new(),
            root_count: 0,
            is_nonempty: Vec::new(),
            is_incomplete: false,
            are_variables: false,
            may_have_login_field: false,
            shapes: BTreeMap::new(),
            remaining_elements: scan.limits.elements,
        }
    }

    /// Returns `None` once the element limit is exceeded.
    pub(crate) fn count_element(&mut self) -> Option<()> {
        let remaining = self.remaining_elements.checked_sub(1);
        self.remaining_elements = remaining.or_else(|| self.scan.reject_too_large())?;
        Some(())
    }

    /// Records a field if it is relevant, and returns whether it was retained.
    pub(crate) fn record(&mut self, group: GroupId, name: Value<'a>, value: Value<'a>) -> bool {
        self.root_count += usize::from(group == ROOT);
        if self.is_nonempty.len() <= group {
            self.is_nonempty.resize(group + 1, false);
        }
        self.is_nonempty[group] = true;
        let text = match name {
            Value::Integer(_) | Value::Unsigned(_) if self.scan.keeps_lists => name.text(),
            // Only ASCII names and the first three list indexes are relevant.
            Value::Integer(..0 | 3..)
            | Value::Unsigned(3..)
            | Value::EscapedPickle(_)
            | Value::JavaText(_) => None,
            name => name.text().filter(|name| name.len() <= NAME_MAX_BYTES),
        };
        let is_retained = text.is_some_and(|name| {
            work_counter::count(name.len());
            self.may_have_login_field |= LOGIN_FIELD_NAMES.map(str::as_bytes).contains(&&*name);
            self.scan.is_relevant(&name) && self.insert(group, name, value)
        });
        // PHP's msgpack marks a map with a member that has no name.
        if !is_retained && name != Value::Null {
            self.set_shape(group, Shape::Incomplete);
        }
        is_retained
    }

    pub(crate) fn set_shape(&mut self, group: GroupId, shape: Shape) {
        if self.scan.is_exact {
            self.shapes.insert(group, shape);
        }
    }

    pub(crate) fn shape(&self, group: GroupId) -> Shape {
        self.shapes.get(&group).copied().unwrap_or(Shape::Map)
    }

    /// Returns a group's fields in their stored order. Stops once it has more than `max`.
    pub(crate) fn members(&self, group: GroupId, max: usize) -> Vec<(&[u8], Value<'a>)> {
        let mut members: Vec<_> = self.with_prefix(group, "").take(max + 1).collect();
        members.sort_unstable_by_key(|(_, field)| field.order);
        let members = members.into_iter();
        members.map(|(name, field)| (name, field.value)).collect()
    }

    /// Records a PHP object property. PHP prefixes private properties with the class
    /// (`\0App\Entity\User\0id`), so they are recorded under both names.
    pub(crate) fn record_property(
        &mut self,
        group: GroupId,
        name: Value<'a>,
        value: Value<'a>,
    ) -> bool {
        match name {
            Value::Text(full_name @ [0, ..]) if full_name.len() <= NAME_MAX_BYTES => {
                work_counter::count(full_name.len());
                let short_name = full_name
                    .rsplit(|byte| *byte == 0)
                    .next()
                    .unwrap_or(full_name);
                let is_retained = self.record(group, Value::Text(short_name), value);
                if self.scan.is_relevant(short_name) {
                    self.insert(group, Cow::Borrowed(full_name), value);
                }
                is_retained
            }
            name => self.record(group, name, value),
        }
    }

    /// Makes the named field the new top-level group. Returns `None` if it isn't a group.
    pub(crate) fn enter(&mut self, name: &str) -> Option<()> {
        self.top = self.group(self.top, name)?;
        Some(())
    }

    /// Replaces each nested group for which `replacement` returns a value. The callback always sees
    /// the original fields.
    pub(crate) fn replace_groups(&mut self, replacement: fn(&Self, GroupId) -> Option<Value<'a>>) {
        let values = self.entries.values().map(|field| match field.value {
            Value::Group(group) => replacement(self, group).unwrap_or(field.value),
            value => value,
        });
        let values: Vec<_> = values.collect();
        for (field, value) in self.entries.values_mut().zip(values) {
            field.value = value;
        }
    }

    /// Records that some content was skipped, so a login may have been missed.
    pub(crate) fn mark_incomplete(&mut self) {
        self.is_incomplete = true;
    }

    pub(crate) fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    /// Whether a value is null, false, or an empty string or group.
    pub(crate) fn is_blank(&self, value: Value) -> bool {
        match value {
            Value::Group(group) => self.is_nonempty.get(group) != Some(&true),
            value => matches!(value, Value::Null | Value::Bool(false) | Value::Text([])),
        }
    }

    /// Whether a value counts as true. Redis hashes store `0` and `false` as strings.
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
        work_counter::count(1);
        // The annotation shortens the keys' lifetime to match `name`.
        let entries: &BTreeMap<(GroupId, Cow<[u8]>), Field<'a>> = &self.entries;
        let field = entries.get(&(group, Cow::Borrowed(name.as_bytes())))?;
        Some(field.value)
    }

    pub(crate) fn has(&self, group: GroupId, name: &str) -> bool {
        self.get(group, name).is_some()
    }

    pub(crate) fn group(&self, group: GroupId, name: &str) -> Option<GroupId> {
        match self.get(group, name)? {
            Value::Group(inner) => Some(inner),
            _ => None,
        }
    }

    /// Whether `name` is the first retained field in the group.
    pub(crate) fn is_first_field(&self, group: GroupId, name: &str) -> bool {
        let first = self
            .with_prefix(group, "")
            .min_by_key(|(_, field)| field.order);
        first.is_some_and(|(first, _)| first == name.as_bytes())
    }

    /// Returns the fields whose names have the given prefix and suffix, with both stripped.
    pub(crate) fn matching<'s>(
        &'s self,
        group: GroupId,
        prefix: &'s str,
        suffix: &'s str,
    ) -> impl Iterator<Item = (&'s str, Value<'a>)> {
        let fields = self.with_prefix(group, prefix);
        fields.filter_map(move |(name, field)| {
            let middle = str::from_utf8(&name[prefix.len()..]).ok()?;
            Some((middle.strip_suffix(suffix)?, field.value))
        })
    }

    fn with_prefix<'s>(
        &'s self,
        group: GroupId,
        prefix: &'s str,
    ) -> impl Iterator<Item = (&'s [u8], &'s Field<'a>)> {
        let entries: &'s BTreeMap<(GroupId, Cow<'s, [u8]>), Field<'a>> = &self.entries;
        let fields = entries.range((group, Cow::Borrowed(prefix.as_bytes()))..);
        fields.map_while(move |((field_group, name), field)| {
            work_counter::count(1);
            let has_prefix = *field_group == group && name.starts_with(prefix.as_bytes());
            has_prefix.then_some((&**name, field))
        })
    }

    /// Returns whether the field was added. A duplicate name invalidates the value, because
    /// frameworks never write duplicates and disagree on which one wins.
    fn insert(&mut self, group: GroupId, name: Cow<'a, [u8]>, value: Value<'a>) -> bool {
        let order = self.entries.len();
        if group != ROOT && order >= FIELDS_MAX {
            self.mark_incomplete();
            return false;
        }
        let field = self.entries.entry((group, name));
        field
            .and_modify(|field| field.value = Value::Other)
            .or_insert(Field { order, value });
        self.entries.len() > order
    }
}
