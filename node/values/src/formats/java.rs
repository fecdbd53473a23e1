//! Java's object serialization (Java Object Serialization Specification, chapter 6).
//!
//! Streams are self-describing, so no class is loaded. Objects, maps, and lists become groups, and
//! an object's class is stored in `@class`, as in Jackson. Boxed numbers and `Collections` wrappers
//! are unwrapped.

use super::java_class::{JavaClass, Layout};
use crate::fields::{Fields, GroupId, NAME_MAX_BYTES, ROOT, Value};
use crate::reader::{Reader, sign_extend};
use crate::scan::Scan;

pub(super) const SIGNATURE: &[u8] = b"\xac\xed\0\x05";

pub(crate) const CLASS_FIELD: &str = "@class";

/// Maximum nesting depth of objects and classes, which bounds stack usage.
const DEPTH_MAX: usize = 200;

/// Maximum inheritance depth. Parsing an object visits every superclass, even those without data.
const HIERARCHY_DEPTH_MAX: usize = 16;

const NULL: u8 = 0x70;
const REFERENCE: u8 = 0x71;
const CLASS_DESCRIPTOR: u8 = 0x72;
const OBJECT: u8 = 0x73;
const STRING: u8 = 0x74;
const ARRAY: u8 = 0x75;
const CLASS_OBJECT: u8 = 0x76;
const BLOCK: u8 = 0x77;
const END: u8 = 0x78;
const LONG_BLOCK: u8 = 0x7a;
const LONG_STRING: u8 = 0x7c;
const PROXY_DESCRIPTOR: u8 = 0x7d;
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
        next_id: ROOT,
        depth: 0,
    };
    let root = stream.read_value()?;
    stream.reader.is_empty().then_some((root, stream.fields))
}

struct JavaStream<'a, 'n> {
    reader: Reader<'a>,
    fields: Fields<'a, 'n>,
    /// Back reference targets, in stream order.
    handles: Vec<Handle<'a>>,
    classes: Vec<JavaClass<'a>>,
    next_id: GroupId,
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
    fn read_value(&mut self) -> Option<Value<'a>> {
        self.read_element().map(|element| match element {
            Handle::Value(value) => value,
            Handle::Class(_) => Value::Other,
        })
    }

    fn read_class(&mut self) -> Option<usize> {
        match self.read_element()? {
            Handle::Class(class) => Some(class),
            Handle::Value(_) => None,
        }
    }

    fn read_element(&mut self) -> Option<Handle<'a>> {
        self.fields.count_element()?;
        if self.depth == DEPTH_MAX {
            return None;
        }
        self.depth += 1;
        let element = match self.reader.byte()? {
            NULL => Handle::Value(Value::Null),
            REFERENCE => {
                let index = self.reader.read_uint_be(4)?.checked_sub(FIRST_HANDLE)?;
                *self.handles.get(usize::try_from(index).ok()?)?
            }
            CLASS_DESCRIPTOR => self.read_descriptor(Self::read_class_header)?,
            PROXY_DESCRIPTOR => self.read_descriptor(Self::read_proxy_header)?,
            STRING => self.read_string(2)?,
            LONG_STRING => self.read_string(8)?,
            OBJECT => self.read_instance(Self::read_object)?,
            ARRAY => self.read_instance(Self::read_array)?,
            ENUM => self.read_instance(|stream, _, _| stream.read_value())?,
            CLASS_OBJECT => self.read_instance(|_, _, _| Some(Value::Other))?,
            _ => return None,
        };
        self.depth -= 1;
        Some(element)
    }

    fn read_string(&mut self, length_bytes: usize) -> Option<Handle<'a>> {
        let text = self.reader.take_prefixed(length_bytes)?;
        let text = Handle::Value(match str::from_utf8(text) {
            Ok(_) => Value::Text(text),
            Err(_) => Value::JavaText(text),
        });
        self.handles.push(text);
        Some(text)
    }

    fn read_descriptor(
        &mut self,
        read_header: fn(&mut Self) -> Option<JavaClass<'a>>,
    ) -> Option<Handle<'a>> {
        let handle = self.handles.len();
        self.handles.push(Handle::Value(Value::Other));
        let mut class = read_header(self)?;
        self.skip_custom_data()?;
        if self.reader.expect(&[NULL]).is_none() {
            let parent = self.read_class()?;
            class.ancestor_count = self.classes[parent].ancestor_count + 1;
            class.parent = Some(parent);
        }
        if class.ancestor_count == HIERARCHY_DEPTH_MAX {
            return None;
        }
        self.handles[handle] = Handle::Class(self.classes.len());
        self.classes.push(class);
        Some(self.handles[handle])
    }

    fn read_class_header(&mut self) -> Option<JavaClass<'a>> {
        let name = self.reader.take_prefixed(2)?;
        // Skip the `serialVersionUID`.
        self.reader.take(8)?;
        let mut class = JavaClass::new(name, self.reader.byte()?);
        for _ in 0..self.reader.read_uint_be(2)? {
            self.fields.count_element()?;
            let kind = self.reader.byte()?;
            // Limit the name length, because each instance processes the names again.
            let name =
                Some(self.reader.take_prefixed(2)?).filter(|name| name.len() <= NAME_MAX_BYTES);
            class.fields.push((kind, name.unwrap_or_default()));
            if matches!(kind, b'L' | b'[') {
                self.read_value()?;
            }
        }
        Some(class)
    }

    fn read_proxy_header(&mut self) -> Option<JavaClass<'a>> {
        for _ in 0..self.reader.read_uint_be(4)? {
            self.fields.count_element()?;
            self.reader.take_prefixed(2)?;
        }
        Some(JavaClass::new(b"", IS_SERIALIZABLE))
    }

    /// Reads a class and an instance of it. The instance may refer to itself.
    fn read_instance(
        &mut self,
        read_content: fn(&mut Self, usize, GroupId) -> Option<Value<'a>>,
    ) -> Option<Handle<'a>> {
        let class = self.read_class()?;
        let handle = self.handles.len();
        let group = self.next_id;
        self.next_id += 1;
        self.handles.push(Handle::Value(Value::Group(group)));
        self.handles[handle] = Handle::Value(read_content(self, class, group)?);
        Some(self.handles[handle])
    }

    fn read_array(&mut self, class: usize, group: GroupId) -> Option<Value<'a>> {
        let kind = *self.classes[class].name.strip_prefix(b"[")?.first()?;
        let length = self.reader.read_uint_be(4)?;
        if let Some(size) = primitive_size(kind) {
            let bytes = usize::try_from(length).ok()?.checked_mul(size)?;
            return self.reader.take(bytes).map(|_| Value::Other);
        }
        for index in 0..length {
            let value = self.read_value()?;
            self.fields.record(group, Value::Unsigned(index), value);
        }
        Some(Value::Group(group))
    }

    fn read_object(&mut self, class: usize, group: GroupId) -> Option<Value<'a>> {
        let JavaClass { name, flags, .. } = self.classes[class];
        if flags & IS_EXTERNALIZABLE != 0 {
            // Without block framing, the end of the data can't be determined.
            (flags & HAS_BLOCKS != 0).then_some(())?;
            self.skip_custom_data()?;
            return Some(Value::Other);
        }
        let parents = std::iter::successors(Some(class), |index| self.classes[*index].parent);
        let mut hierarchy = [class; HIERARCHY_DEPTH_MAX];
        let count = hierarchy
            .iter_mut()
            .zip(parents)
            .map(|(slot, index)| *slot = index)
            .count();
        let hierarchy = &hierarchy[..count];
        let is_collection = hierarchy
            .iter()
            .any(|index| self.classes[*index].is_collection());
        if !is_collection {
            let field = Value::Text(CLASS_FIELD.as_bytes());
            self.fields.record(group, field, Value::Text(name));
        }
        let mut object = Value::Group(group);
        for &class in hierarchy.iter().rev() {
            self.fields.count_element()?;
            self.read_class_data(class, group, is_collection, &mut object)?;
        }
        Some(object)
    }

    /// Reads one class's part of an object. For a wrapper like `Long`, sets `object` to its value.
    fn read_class_data(
        &mut self,
        class: usize,
        group: GroupId,
        is_collection: bool,
        object: &mut Value<'a>,
    ) -> Option<()> {
        let JavaClass { flags, layout, .. } = self.classes[class];
        let start = self.reader.rest();
        let mut first = Value::Null;
        for index in 0..self.classes[class].fields.len() {
            let (kind, name) = self.classes[class].fields[index];
            let value = self.read_field(kind)?;
            let is_new = || !str::from_utf8(name).is_ok_and(|name| self.fields.has(group, name));
            match layout {
                Layout::Fields if is_collection => {
                    self.fields.record(group, Value::Text(name), value);
                }
                // A subclass may shadow a field, but frameworks read the superclass's value.
                Layout::Fields if (value != Value::Null || kind == b'Z') && is_new() => {
                    self.fields.record(group, Value::Text(name), value);
                }
                Layout::Wrapper if index == 0 => *object = value,
                Layout::SingletonList => {
                    self.fields.record(group, Value::Integer(0), value);
                }
                Layout::SingletonMap if index == 1 => {
                    self.fields.record(group, first, value);
                }
                _ if index == 0 => first = value,
                _ => {}
            }
        }
        if layout == Layout::Uuid {
            *object = Value::JavaUuid(start.first_chunk()?);
        }
        if flags & HAS_WRITE_METHOD != 0 {
            self.read_entries(group, layout.resolve_collection_tag(first))?;
        }
        Some(())
    }

    fn read_field(&mut self, kind: u8) -> Option<Value<'a>> {
        let Some(size) = primitive_size(kind) else {
            return matches!(kind, b'L' | b'[').then(|| self.read_value())?;
        };
        self.fields.count_element()?;
        Some(match (kind, self.reader.read_uint_be(size)?) {
            (b'B' | b'S' | b'I' | b'J', bits) => Value::Integer(sign_extend(bits, size)),
            (b'Z', 0) => Value::Null,
            _ => Value::Other,
        })
    }

    /// Reads the data that `writeObject` appended after the fields.
    fn read_entries(&mut self, group: GroupId, layout: Layout) -> Option<()> {
        let mut index = 0;
        while self.skip_blocks()? {
            let value = self.read_value()?;
            let (name, value) = match layout {
                Layout::Map => (value, self.read_value()?),
                Layout::List => (Value::Integer(index), value),
                _ => (Value::Other, Value::Other),
            };
            self.fields.record(group, name, value);
            index += 1;
        }
        Some(())
    }

    fn skip_custom_data(&mut self) -> Option<()> {
        while self.skip_blocks()? {
            self.read_value()?;
        }
        Some(())
    }

    /// Skips block data, and returns whether an object follows.
    fn skip_blocks(&mut self) -> Option<bool> {
        loop {
            let length_bytes = match self.reader.peek()? {
                BLOCK => 1,
                LONG_BLOCK => 4,
                END => return self.reader.byte().map(|_| false),
                _ => return Some(true),
            };
            self.fields.count_element()?;
            self.reader.byte()?;
            self.reader.take_prefixed(length_bytes)?;
        }
    }
}

fn primitive_size(kind: u8) -> Option<usize> {
    match kind {
        b'B' | b'Z' => Some(1),
        b'C' | b'S' => Some(2),
        b'F' | b'I' => Some(4),
        b'D' | b'J' => Some(8),
        _ => None,
    }
}
