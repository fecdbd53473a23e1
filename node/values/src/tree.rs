//! Tracks nesting during parsing and records the relevant fields.
//!
//! The format parsers call this with each element of a value, in order. Open groups are kept in a
//! list instead of on the call stack, so a deeply nested value cannot cause a stack overflow.

use crate::fields::{Fields, GroupId, ROOT, Shape, Value};
use crate::paths::SEGMENTS_MAX;
use crate::scan::Scan;

pub(crate) struct Tree<'a, 'n> {
    fields: Fields<'a, 'n>,
    open: Vec<OpenGroup>,
    /// The outermost open groups, down to the deepest one that may contain relevant fields.
    tracked: Vec<TrackedGroup<'a>>,
    root: Option<Value<'a>>,
    next_id: GroupId,
}

/// A map, list, or object that is being parsed.
struct OpenGroup {
    kind: GroupKind,
    /// The number of unread names and values, or `None` if the format uses an end marker.
    remaining: Option<u32>,
}

struct TrackedGroup<'a> {
    id: GroupId,
    position: TreePosition<'a>,
}

enum TreePosition<'a> {
    /// The index of the next value in a list.
    Index(i64),
    /// The next element is a map key.
    Name,
    /// The next element is the value for this key.
    Value(Value<'a>),
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum GroupKind {
    List,
    /// Alternating names and values.
    Map,
    /// A PHP object.
    Object,
}

impl<'a, 'n> Tree<'a, 'n> {
    pub(crate) fn new(scan: &'n Scan<'n>) -> Self {
        Self {
            fields: Fields::new(scan),
            open: Vec::new(),
            tracked: Vec::new(),
            root: None,
            next_id: ROOT,
        }
    }

    /// Adds a name or value. Returns `None` if no more elements are allowed.
    pub(crate) fn add(&mut self, value: Value<'a>) -> Option<()> {
        self.append(value).map(|_| ())
    }

    /// Opens a nested group that contains `remaining` names and values.
    pub(crate) fn open(&mut self, kind: GroupKind, remaining: Option<usize>) -> Option<()> {
        let id = self.next_id;
        self.next_id += 1;
        if self.append(Value::Group(id))? && self.tracked.len() < SEGMENTS_MAX {
            let position = match kind {
                GroupKind::List => TreePosition::Index(0),
                GroupKind::Map | GroupKind::Object => TreePosition::Name,
            };
            self.tracked.push(TrackedGroup { id, position });
            if kind == GroupKind::List {
                self.fields.set_shape(id, Shape::List);
            }
        }
        self.push(kind, remaining)
    }

    /// Opens a group of metadata for the previous value. It doesn't count as an element of its
    /// parent.
    pub(crate) fn open_metadata(&mut self, remaining: usize) -> Option<()> {
        self.push(GroupKind::Map, Some(remaining))
    }

    pub(crate) fn close(&mut self) -> Option<()> {
        self.open.pop()?;
        self.tracked.truncate(self.open.len());
        Some(())
    }

    /// Whether the innermost group has reached its declared length.
    pub(crate) fn is_full(&self) -> bool {
        self.open
            .last()
            .is_some_and(|group| group.remaining == Some(0))
    }

    pub(crate) fn close_full_groups(&mut self) {
        while self.is_full() {
            self.close();
        }
    }

    /// Counts a skipped element. Returns `None` once the limit is exceeded.
    pub(crate) fn count_element(&mut self) -> Option<()> {
        self.fields.count_element()
    }

    pub(crate) fn scan(&self) -> &'n Scan<'n> {
        self.fields.scan()
    }

    pub(crate) fn depth(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn innermost_kind(&self) -> Option<GroupKind> {
        self.open.last().map(|group| group.kind)
    }

    /// Returns the root value and its fields, or `None` if the value is incomplete.
    pub(crate) fn finish(self) -> Option<(Value<'a>, Fields<'a, 'n>)> {
        let root = self.root.filter(|_| self.open.is_empty())?;
        Some((root, self.fields))
    }

    fn push(&mut self, kind: GroupKind, remaining: Option<usize>) -> Option<()> {
        let remaining = remaining.map(u32::try_from).transpose().ok()?;
        self.open.push(OpenGroup { kind, remaining });
        Some(())
    }

    /// Appends a value to the innermost group, and returns whether it is relevant.
    fn append(&mut self, value: Value<'a>) -> Option<bool> {
        self.fields.count_element()?;
        let Some(group) = self.open.last_mut() else {
            return self.root.replace(value).is_none().then_some(true);
        };
        if let Some(remaining) = &mut group.remaining {
            *remaining = remaining.checked_sub(1)?;
        }
        let kind = group.kind;
        let Some(group) = self.tracked.get_mut(self.open.len() - 1) else {
            return Some(false);
        };
        let name = match group.position {
            TreePosition::Name => {
                group.position = TreePosition::Value(value);
                return Some(false);
            }
            TreePosition::Value(name) => {
                group.position = TreePosition::Name;
                name
            }
            TreePosition::Index(index) => {
                group.position = TreePosition::Index(index + 1);
                Value::Integer(index)
            }
        };
        Some(match kind {
            GroupKind::Object => self.fields.record_property(group.id, name, value),
            GroupKind::List | GroupKind::Map => self.fields.record(group.id, name, value),
        })
    }
}
