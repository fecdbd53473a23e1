//! Java's object serialization (Java Object Serialization Specification, chapter 6).
//!
//! Streams are self-describing, so no class is loaded. Objects, maps, and lists become groups, and
//! an object's class is stored in `@class`, as in Jackson. Boxed numbers and `Collections` wrappers
//! are unwrapped.

use super::java_class::{Content, JavaClass};
use crate::fields::{Fields, GroupId, NAME_MAX_BYTES, ROOT, Value};
use crate::reader::{Reader, signed};
use crate::scan::Scan;

pub(super) const SIGNATURE: &[u8] = b"\xac\xed\0\x05";

pub(crate) const CLASS: &str = "@class";

/// Maximum nesting depth of objects and classes, which bounds stack usage.
const DEPTH_MAX: usize = 200;

/// Maximum inheritance depth. Parsing an object visits every superclass, even those without data.
const LINEAGE_MAX: usize = 16;

const NULL: u8 = 0x70;
const REFERENCE: u8 = 0x71;
const DESCRIPTION: u8 = 0x72;
const OBJECT: u8 = 0x73;
const STRING: u8 = 0x74;
const ARRAY: u8 = 0x75;
const CLASS_OBJECT: u8 = 0x76;
const BLOCK: u8 = 0x77;
const END: u8 = 0x78;
const LONG_BLOCK: u8 = 0x7a;
const LONG_STRING: u8 = 0x7c;
const PROXY_DESCRIPTION: u8 = 0x7d;
const ENUM: u8 = 0x7e;

const FIRST_HANDLE: u64 = 0x7e_0000;

/// Class descriptor flags.
const HAS_WRITE_METHOD: u8 = 1;
const IS_SERIALIZABLE: u8 = 2;
const IS_EXTERNALIZABLE: u8 = 4;
const HAS_BLOCKS: u8 = 8;

/// Parses a stream that contains one object.
pub(super) fn read<'a, 'n>(
    value: &'a [u8],
    scan: &'n Scan<'n>,
) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    let mut stream = JavaStream {
        reader: Reader::new(value.strip_prefix(SIGNATURE)?),
        fields: Fields::new(scan),
        handles: Vec::new(),
        classes: Vec::new(),
        next: ROOT,
        depth: 0,
    };
    let root = stream.value()?;
    stream.reader.is_empty().then_some((root, stream.fields))
}

struct JavaStream<'a, 'n> {
    reader: Reader<'a>,
    fields: Fields<'a, 'n>,
    /// Back reference targets, in stream order.
    handles: Vec<Handle<'a>>,
    classes: Vec<JavaClass<'a>>,
    next: GroupId,
    depth: usize,
}

#[derive(Clone, Copy)]
enum Handle<'a> {
    /// An index into `classes`. It is assigned after the descriptor is parsed, so a class can't be
    /// its own superclass.
    Class(usize),
    Value(Value<'a>),
}

impl<'a> JavaStream<'a, '_> {
    fn value(&mut self) -> Option<Value<'a>> {
        self.part().map(|part| match part {
            Handle::Value(value) => value,
            Handle::Class(_) => Value::Other,
        })
    }

    fn class(&mut self) -> Option<usize> {
        match self.part()? {
            Handle::Class(class) => Some(class),
            Handle::Value(_) => None,
        }
    }

    fn part(&mut self) -> Option<Handle<'a>> {
        self.fields.count_part()?;
        if self.depth == DEPTH_MAX {
            return None;
        }
        self.depth += 1;
        let part = match self.reader.byte()? {
            NULL => Handle::Value(Value::Null),
            REFERENCE => {
                let number = self.reader.big_endian(4)?.checked_sub(FIRST_HANDLE)?;
                *self.handles.get(usize::try_from(number).ok()?)?
            }
            DESCRIPTION => self.description(Self::plain_class)?,
            PROXY_DESCRIPTION => self.description(Self::proxy_class)?,
            STRING => self.string(2)?,
            LONG_STRING => self.string(8)?,
            OBJECT => self.instance(Self::object)?,
            ARRAY => self.instance(Self::array)?,
            ENUM => self.instance(|stream, _, _| stream.value())?,
            CLASS_OBJECT => self.instance(|_, _, _| Some(Value::Other))?,
            _ => return None,
        };
        self.depth -= 1;
        Some(part)
    }

    fn string(&mut self, length_bytes: usize) -> Option<Handle<'a>> {
        let text = self.reader.counted(length_bytes)?;
        let text = Handle::Value(match str::from_utf8(text) {
            Ok(_) => Value::Text(text),
            Err(_) => Value::JavaText(text),
        });
        self.handles.push(text);
        Some(text)
    }

    fn description(&mut self, start: fn(&mut Self) -> Option<JavaClass<'a>>) -> Option<Handle<'a>> {
        let handle = self.handles.len();
        self.handles.push(Handle::Value(Value::Other));
        let mut class = start(self)?;
        self.skip_own_data()?;
        if self.reader.expect(&[NULL]).is_none() {
            let parent = self.class()?;
            class.ancestors = self.classes[parent].ancestors + 1;
            class.parent = Some(parent);
        }
        if class.ancestors == LINEAGE_MAX {
            return None;
        }
        self.handles[handle] = Handle::Class(self.classes.len());
        self.classes.push(class);
        Some(self.handles[handle])
    }

    fn plain_class(&mut self) -> Option<JavaClass<'a>> {
        let name = self.reader.counted(2)?;
        // Skip the `serialVersionUID`.
        self.reader.take(8)?;
        let mut class = JavaClass::new(name, self.reader.byte()?);
        for _ in 0..self.reader.big_endian(2)? {
            self.fields.count_part()?;
            let kind = self.reader.byte()?;
            // Limit the name length, because each instance processes the names again.
            let name = Some(self.reader.counted(2)?).filter(|it| it.len() <= NAME_MAX_BYTES);
            class.members.push((kind, name.unwrap_or_default()));
            if matches!(kind, b'L' | b'[') {
                self.value()?;
            }
        }
        Some(class)
    }

    fn proxy_class(&mut self) -> Option<JavaClass<'a>> {
        for _ in 0..self.reader.big_endian(4)? {
            self.fields.count_part()?;
            self.reader.counted(2)?;
        }
        Some(JavaClass::new(b"", IS_SERIALIZABLE))
    }

    /// Reads a class and an instance of it. The instance may refer to itself.
    fn instance(
        &mut self,
        content: fn(&mut Self, usize, GroupId) -> Option<Value<'a>>,
    ) -> Option<Handle<'a>> {
        let class = self.class()?;
        let (handle, group) = (self.handles.len(), self.next);
        self.next += 1;
        self.handles.push(Handle::Value(Value::Group(group)));
        self.handles[handle] = Handle::Value(content(self, class, group)?);
        Some(self.handles[handle])
    }

    fn array(&mut self, class: usize, group: GroupId) -> Option<Value<'a>> {
        let kind = *self.classes[class].name.strip_prefix(b"[")?.first()?;
        let length = self.reader.big_endian(4)?;
        if let Some(size) = primitive_bytes(kind) {
            let bytes = usize::try_from(length).ok()?.checked_mul(size)?;
            return self.reader.take(bytes).map(|_| Value::Other);
        }
        for index in 0..length {
            let value = self.value()?;
            self.fields.keep(group, Value::Unsigned(index), value);
        }
        Some(Value::Group(group))
    }

    fn object(&mut self, class: usize, group: GroupId) -> Option<Value<'a>> {
        let JavaClass { name, flags, .. } = self.classes[class];
        if flags & IS_EXTERNALIZABLE != 0 {
            // Without block framing, the end of the data can't be determined.
            (flags & HAS_BLOCKS != 0).then_some(())?;
            self.skip_own_data()?;
            return Some(Value::Other);
        }
        let parents = std::iter::successors(Some(class), |it| self.classes[*it].parent);
        let mut lineage = [class; LINEAGE_MAX];
        let count = lineage
            .iter_mut()
            .zip(parents)
            .map(|(to, it)| *to = it)
            .count();
        let lineage = &lineage[..count];
        let is_collection = lineage.iter().any(|it| self.classes[*it].is_collection());
        if !is_collection {
            let field = Value::Text(CLASS.as_bytes());
            self.fields.keep(group, field, Value::Text(name));
        }
        let mut object = Value::Group(group);
        for &class in lineage.iter().rev() {
            self.fields.count_part()?;
            self.class_data(class, group, is_collection, &mut object)?;
        }
        Some(object)
    }

    /// Reads the data for one class in the hierarchy. Replaces `object` if it is a wrapper.
    fn class_data(
        &mut self,
        class: usize,
        group: GroupId,
        is_collection: bool,
        object: &mut Value<'a>,
    ) -> Option<()> {
        let JavaClass { flags, content, .. } = self.classes[class];
        let start = self.reader.rest();
        let mut first = Value::Null;
        for place in 0..self.classes[class].members.len() {
            let (kind, name) = self.classes[class].members[place];
            let value = self.member(kind)?;
            let is_new = || !str::from_utf8(name).is_ok_and(|it| self.fields.has(group, it));
            match content {
                Content::Members if is_collection => {
                    self.fields.keep(group, Value::Text(name), value);
                }
                // A subclass may shadow a field, but frameworks read the superclass's value.
                Content::Members if (value != Value::Null || kind == b'Z') && is_new() => {
                    self.fields.keep(group, Value::Text(name), value);
                }
                Content::Wrapper if place == 0 => *object = value,
                Content::OneElement => {
                    self.fields.keep(group, Value::Integer(0), value);
                }
                Content::OneEntry if place == 1 => {
                    self.fields.keep(group, first, value);
                }
                _ if place == 0 => first = value,
                _ => {}
            }
        }
        if content == Content::Uuid {
            *object = Value::JavaUuid(start.first_chunk()?);
        }
        if flags & HAS_WRITE_METHOD != 0 {
            self.entries(group, content.with_first_member(first))?;
        }
        Some(())
    }

    fn member(&mut self, kind: u8) -> Option<Value<'a>> {
        let Some(size) = primitive_bytes(kind) else {
            return matches!(kind, b'L' | b'[').then(|| self.value())?;
        };
        self.fields.count_part()?;
        Some(match (kind, self.reader.big_endian(size)?) {
            (b'B' | b'S' | b'I' | b'J', bits) => Value::Integer(signed(bits, size)),
            (b'Z', 0) => Value::Null,
            _ => Value::Other,
        })
    }

    /// Reads the data that `writeObject` appended after the fields.
    fn entries(&mut self, group: GroupId, content: Content) -> Option<()> {
        let mut index = 0;
        while self.has_own_value()? {
            let value = self.value()?;
            let (name, value) = match content {
                Content::Map => (value, self.value()?),
                Content::List => (Value::Integer(index), value),
                _ => (Value::Other, Value::Other),
            };
            self.fields.keep(group, name, value);
            index += 1;
        }
        Some(())
    }

    fn skip_own_data(&mut self) -> Option<()> {
        while self.has_own_value()? {
            self.value()?;
        }
        Some(())
    }

    /// Skips block data, and returns whether an object follows.
    fn has_own_value(&mut self) -> Option<bool> {
        loop {
            let length_bytes = match self.reader.peek()? {
                BLOCK => 1,
                LONG_BLOCK => 4,
                END => return self.reader.byte().map(|_| false),
                _ => return Some(true),
            };
            self.fields.count_part()?;
            self.reader.byte()?;
            self.reader.counted(length_bytes)?;
        }
    }
}

fn primitive_bytes(kind: u8) -> Option<usize> {
    match kind {
        b'B' | b'Z' => Some(1),
        b'C' | b'S' => Some(2),
        b'F' | b'I' => Some(4),
        b'D' | b'J' => Some(8),
        _ => None,
    }
}
