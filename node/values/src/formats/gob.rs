//! Go's gob format, used by gorilla and scs.

use crate::fields::{Fields, GroupId, ROOT, Value};
use crate::reader::Reader;
use crate::scan::Scan;

/// Built-in type IDs.
const BOOL: i64 = 1;
const INT: i64 = 2;
const UINT: i64 = 3;
const STRING: i64 = 6;
const INTERFACE: i64 = 8;

/// Kinds of type definition.
const STRUCT: u64 = 3;
const MAP: u64 = 4;

/// The group ID for the `Values` field, where scs stores session data.
const SCS_VALUES: GroupId = 1;

pub(super) fn read<'a, 'n>(value: &'a [u8], scan: &'n Scan<'n>) -> Option<Fields<'a, 'n>> {
    let mut parts = GobParts {
        reader: Reader::new(value),
        left_after: value.len(),
    };
    let session = read_definitions(&mut parts)?;
    let mut fields = Fields::new(scan);
    if session.is_map_of_anything() {
        // A zero byte precedes every value that is not a struct.
        parts.reader.expect(&[0])?;
        read_map(&mut parts, &mut fields, ROOT, read_any)?;
    } else if session.is_scs() {
        // Each field is preceded by its field number delta, and a zero ends the struct.
        parts.reader.expect(&[1])?;
        read_counted_bytes(&mut parts.reader)?;
        fields.keep(ROOT, Value::Text(b"Values"), Value::Group(SCS_VALUES));
        fields.enter("Values")?;
        if parts.reader.expect(&[1]).is_some() {
            let read_name =
                |parts: &mut GobParts<'a>| read_counted_bytes(&mut parts.reader).map(Value::Text);
            read_map(&mut parts, &mut fields, SCS_VALUES, read_name)?;
        }
        parts.reader.expect(&[0])?;
    } else {
        return None;
    }
    (parts.reader.is_empty() && parts.left_after == 0).then_some(fields)
}

/// A sequence of length-prefixed messages. Every type definition ends a message, even in the middle
/// of a value.
struct GobParts<'a> {
    reader: Reader<'a>,
    /// The number of bytes after the current message.
    left_after: usize,
}

impl GobParts<'_> {
    /// Returns `None` if the current message has not been fully read.
    fn next(&mut self) -> Option<()> {
        if self.reader.rest().len() != self.left_after {
            return None;
        }
        let length = usize::try_from(unsigned(&mut self.reader)?).ok()?;
        self.left_after = self.reader.rest().len().checked_sub(length)?;
        Some(())
    }
}

struct Definition<'a> {
    kind: u64,
    /// The fields of a struct.
    fields: Vec<&'a [u8]>,
    /// A map's key and value types.
    content: Vec<i64>,
}

impl Definition<'_> {
    fn is_map_of_anything(&self) -> bool {
        self.kind == MAP && self.content == [INTERFACE, INTERFACE]
    }

    fn is_scs(&self) -> bool {
        self.kind == STRUCT && self.fields == [b"Deadline".as_slice(), b"Values"]
    }
}

/// Reads the leading type definitions and returns the first, which describes the value.
fn read_definitions<'a>(parts: &mut GobParts<'a>) -> Option<Definition<'a>> {
    let mut first = None;
    loop {
        parts.next()?;
        if integer(&mut parts.reader)? >= 0 {
            return first;
        }
        let definition = read_definition(&mut parts.reader)?;
        first.get_or_insert(definition);
    }
}

fn read_definition<'a>(reader: &mut Reader<'a>) -> Option<Definition<'a>> {
    let mut definition = Definition {
        kind: unsigned(reader)?,
        fields: Vec::new(),
        content: Vec::new(),
    };
    let mut field = 0_u64;
    while let distance @ 1.. = unsigned(reader)? {
        field = field.checked_add(distance)?;
        match (definition.kind, field) {
            (_, 1) => {
                read_name(reader)?;
            }
            (STRUCT, 2) => {
                for _ in 0..unsigned(reader)? {
                    definition.fields.push(read_name(reader)?);
                    // Three fields are enough to rule out the scs struct.
                    definition.fields.truncate(3);
                }
            }
            (_, 2 | 3) => definition.content.push(integer(reader)?),
            _ => return None,
        }
    }
    reader.expect(&[0])?;
    Some(definition)
}

/// Reads a name and a type ID, both optional.
fn read_name<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    let mut name: &[u8] = b"";
    let mut field = 0_u64;
    while let distance @ 1.. = unsigned(reader)? {
        field = field.checked_add(distance)?;
        match field {
            1 => name = read_counted_bytes(reader)?,
            2 => {
                integer(reader)?;
            }
            _ => return None,
        }
    }
    Some(name)
}

fn read_map<'a>(
    parts: &mut GobParts<'a>,
    fields: &mut Fields<'a, '_>,
    group: GroupId,
    read_name: impl Fn(&mut GobParts<'a>) -> Option<Value<'a>>,
) -> Option<()> {
    for _ in 0..unsigned(&mut parts.reader)? {
        let name = read_name(parts)?;
        let value = read_any(parts)?;
        fields.count_part()?;
        fields.keep(group, name, value);
    }
    Some(())
}

/// Reads an interface value: its type name, type definitions, type ID, and content.
fn read_any<'a>(parts: &mut GobParts<'a>) -> Option<Value<'a>> {
    if read_counted_bytes(&mut parts.reader)?.is_empty() {
        return Some(Value::Null);
    }
    let mut kind = integer(&mut parts.reader)?;
    while kind < 0 {
        read_definition(&mut parts.reader)?;
        parts.next()?;
        kind = integer(&mut parts.reader)?;
    }
    let mut content = Reader::new(read_counted_bytes(&mut parts.reader)?);
    let value = match kind {
        INT | UINT | STRING => {
            content.expect(&[0])?;
            match kind {
                INT => Value::Integer(integer(&mut content)?),
                UINT => Value::Unsigned(unsigned(&mut content)?),
                _ => Value::Text(read_counted_bytes(&mut content)?),
            }
        }
        BOOL if content.rest() == [0, 0] => return Some(Value::Null),
        _ => return Some(Value::Other),
    };
    content.is_empty().then_some(value)
}

fn read_counted_bytes<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    let length = unsigned(reader)?;
    reader.take(usize::try_from(length).ok()?)
}

/// Values below 128 take one byte. Larger values are prefixed with their negated byte count.
fn unsigned(reader: &mut Reader) -> Option<u64> {
    match reader.byte()? {
        byte @ 0..=0x7f => Some(byte.into()),
        byte @ 0xf8..=0xff => reader.big_endian(usize::from(byte.wrapping_neg())),
        _ => None,
    }
}

/// If the lowest bit is set, the remaining bits are complemented.
fn integer(reader: &mut Reader) -> Option<i64> {
    let bits = unsigned(reader)?;
    let number = (bits >> 1).cast_signed();
    Some(if bits & 1 == 0 { number } else { !number })
}
