//! Tracks nesting during parsing and records the relevant fields.
//!
//! The format parsers call this with each element of a value, in order. Open groups are kept in a
//! list instead of on the call stack, so a deeply nested value cannot cause a stack overflow.

use crate::fields::{Fields, GroupId, ROOT, Value};
use crate::paths::NAMES_MAX;
use crate::scan::Scan;

pub(crate) struct Tree<'a, 'n> {
    fields: Fields<'a, 'n>,
    open: Vec<TreeGroup>,
    /// The outermost open groups, down to the deepest one that may contain relevant fields.
    followed: Vec<Followed<'a>>,
    root: Option<Value<'a>>,
    next: GroupId,
}

/// A map, list, or object that is being parsed.
struct TreeGroup {
    kind: Kind,
    /// The number of unread names and values, or `None` if the format uses an end marker.
    left: Option<u32>,
}

struct Followed<'a> {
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
pub(crate) enum Kind {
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
            followed: Vec::new(),
            root: None,
            next: ROOT,
        }
    }

    /// Adds a name or value. Returns `None` if no more elements are allowed.
    pub(crate) fn add(&mut self, value: Value<'a>) -> Option<()> {
        self.place(value).map(|_| ())
    }

    /// Opens a nested group that contains `remaining` names and values.
    pub(crate) fn open(&mut self, kind: Kind, left: Option<usize>) -> Option<()> {
        let id = self.next;
        self.next += 1;
        if self.place(Value::Group(id))? && self.followed.len() < NAMES_MAX {
            let position = match kind {
                Kind::List => TreePosition::Index(0),
                Kind::Map | Kind::Object => TreePosition::Name,
            };
            self.followed.push(Followed { id, position });
        }
        self.push(kind, left)
    }

    /// Opens a group of metadata for the previous value. It doesn't count as an element of its
    /// parent.
    pub(crate) fn open_appendix(&mut self, left: usize) -> Option<()> {
        self.push(Kind::Map, Some(left))
    }

    /// Closes the innermost group.
    pub(crate) fn close(&mut self) -> Option<()> {
        self.open.pop()?;
        self.followed.truncate(self.open.len());
        Some(())
    }

    /// Whether the innermost group has reached its declared length.
    pub(crate) fn is_full(&self) -> bool {
        self.open.last().is_some_and(|group| group.left == Some(0))
    }

    pub(crate) fn close_full(&mut self) {
        while self.is_full() {
            self.close();
        }
    }

    /// Counts a skipped element. Returns `None` once the limit is exceeded.
    pub(crate) fn count_part(&mut self) -> Option<()> {
        self.fields.count_part()
    }

    pub(crate) fn depth(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn innermost(&self) -> Option<Kind> {
        self.open.last().map(|group| group.kind)
    }

    /// Returns the root value and its fields, or `None` if the value is incomplete.
    pub(crate) fn finish(self) -> Option<(Value<'a>, Fields<'a, 'n>)> {
        let root = self.root.filter(|_| self.open.is_empty())?;
        Some((root, self.fields))
    }

    fn push(&mut self, kind: Kind, left: Option<usize>) -> Option<()> {
        let left = left.map(u32::try_from).transpose().ok()?;
        self.open.push(TreeGroup { kind, left });
        Some(())
    }

    /// Appends a value to the innermost group, and returns whether it is relevant.
    fn place(&mut self, value: Value<'a>) -> Option<bool> {
        self.fields.count_part()?;
        let Some(group) = self.open.last_mut() else {
            return self.root.replace(value).is_none().then_some(true);
        };
        if let Some(left) = &mut group.left {
            *left = left.checked_sub(1)?;
        }
        let kind = group.kind;
        let Some(group) = self.followed.get_mut(self.open.len() - 1) else {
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
            Kind::Object => self.fields.keep_property(group.id, name, value),
            Kind::List | Kind::Map => self.fields.keep(group.id, name, value),
        })
    }
}
