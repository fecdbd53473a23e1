//! Go's gob format, used by gorilla and scs.

use crate::fields::{Fields, GroupId, ROOT, Value};
use crate::reader::Reader;
use crate::scan::Scan;

/// Built-in type IDs.
const BOOL: i64 = 1;
const INT: i64 = 2;
const UINT: i64 = 3;
const BYTES: i64 = 5;
const STRING: i64 = 6;
const INTERFACE: i64 = 8;

/// Kinds of type definition.
const STRUCT: u64 = 3;
const MAP: u64 = 4;

/// The group ID for the `Values` field, where scs stores session data.
const SCS_VALUES: GroupId = 1;

pub(super) fn read<'a, 'n>(value: &'a [u8], scan: &'n Scan<'n>) -> Option<Fields<'a, 'n>> {
    let mut stream = GobStream {
        reader: Reader::new(value),
        trailing_bytes: value.len(),
    };
    let session = read_definitions(&mut stream)?;
    let mut fields = Fields::new(scan);
    if session.is_interface_map() {
        // A zero byte precedes every value that is not a struct.
        stream.reader.expect(&[0])?;
        read_map(&mut stream, &mut fields, ROOT, read_interface)?;
    } else if session.is_scs() {
        // Each field is preceded by its field number delta, and a zero ends the struct.
        stream.reader.expect(&[1])?;
        read_bytes(&mut stream.reader)?;
        fields.record(ROOT, Value::Text(b"Values"), Value::Group(SCS_VALUES));
        fields.enter("Values")?;
        if stream.reader.expect(&[1]).is_some() {
            let read_name =
                |stream: &mut GobStream<'a>| read_bytes(&mut stream.reader).map(Value::Text);
            read_map(&mut stream, &mut fields, SCS_VALUES, read_name)?;
        }
        stream.reader.expect(&[0])?;
    } else {
        return None;
    }
    (stream.reader.is_empty() && stream.trailing_bytes == 0).then_some(fields)
}

/// Reads a stream that consists of one string or byte slice.
pub(super) fn read_string(value: &[u8]) -> Option<Value<'_>> {
    let mut stream = Reader::new(value);
    let mut reader = Reader::new(read_bytes(&mut stream).filter(|_| stream.is_empty())?);
    matches!(read_int(&mut reader)?, BYTES | STRING).then_some(())?;
    reader.expect(&[0])?;
    let text = read_bytes(&mut reader).filter(|_| reader.is_empty())?;
    Some(Value::Bytes(text))
}

/// A sequence of length-prefixed messages. Every type definition ends a message, even in the middle
/// of a value.
struct GobStream<'a> {
    reader: Reader<'a>,
    /// The number of bytes after the current message.
    trailing_bytes: usize,
}

impl GobStream<'_> {
    /// Returns `None` if the current message has not been fully read.
    fn next_message(&mut self) -> Option<()> {
        if self.reader.rest().len() != self.trailing_bytes {
            return None;
        }
        let length = usize::try_from(read_uint(&mut self.reader)?).ok()?;
        self.trailing_bytes = self.reader.rest().len().checked_sub(length)?;
        Some(())
    }
}

struct TypeDefinition<'a> {
    kind: u64,
    /// The fields of a struct.
    fields: Vec<&'a [u8]>,
    /// A map's key and value types.
    element_types: Vec<i64>,
}

impl TypeDefinition<'_> {
    fn is_interface_map(&self) -> bool {
        self.kind == MAP && self.element_types == [INTERFACE, INTERFACE]
    }

    fn is_scs(&self) -> bool {
        self.kind == STRUCT && self.fields == [b"Deadline".as_slice(), b"Values"]
    }
}

/// Reads the leading type definitions and returns the first, which describes the value.
fn read_definitions<'a>(stream: &mut GobStream<'a>) -> Option<TypeDefinition<'a>> {
    let mut first = None;
    loop {
        stream.next_message()?;
        if read_int(&mut stream.reader)? >= 0 {
            return first;
        }
        let definition = read_definition(&mut stream.reader)?;
        first.get_or_insert(definition);
    }
}

fn read_definition<'a>(reader: &mut Reader<'a>) -> Option<TypeDefinition<'a>> {
    let mut definition = TypeDefinition {
        kind: read_uint(reader)?,
        fields: Vec::new(),
        element_types: Vec::new(),
    };
    let mut field = 0_u64;
    while let delta @ 1.. = read_uint(reader)? {
        field = field.checked_add(delta)?;
        match (definition.kind, field) {
            (_, 1) => {
                read_name(reader)?;
            }
            (STRUCT, 2) => {
                for _ in 0..read_uint(reader)? {
                    definition.fields.push(read_name(reader)?);
                    // The scs session struct has two fields, so a third already rules it out.
                    definition.fields.truncate(3);
                }
            }
            (_, 2 | 3) => definition.element_types.push(read_int(reader)?),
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
    while let delta @ 1.. = read_uint(reader)? {
        field = field.checked_add(delta)?;
        match field {
            1 => name = read_bytes(reader)?,
            2 => {
                read_int(reader)?;
            }
            _ => return None,
        }
    }
    Some(name)
}

fn read_map<'a>(
    stream: &mut GobStream<'a>,
    fields: &mut Fields<'a, '_>,
    group: GroupId,
    read_name: impl Fn(&mut GobStream<'a>) -> Option<Value<'a>>,
) -> Option<()> {
    let mut lists = SCS_VALUES + 1..;
    for _ in 0..read_uint(&mut stream.reader)? {
        let name = read_name(stream)?;
        let value = match read_interface_content(stream)? {
            Some((type_name, _, content)) if type_name.starts_with(b"[]") => {
                read_slice(type_name, content, fields, lists.next()?).unwrap_or(Value::Other)
            }
            content => read_scalar(content)?,
        };
        fields.count_element()?;
        fields.record(group, name, value);
    }
    Some(())
}

/// The type name, type ID, and content of an interface value, or `None` for `nil`.
type Content<'a> = Option<(&'a [u8], i64, Reader<'a>)>;

fn read_interface<'a>(stream: &mut GobStream<'a>) -> Option<Value<'a>> {
    read_scalar(read_interface_content(stream)?)
}

/// Reads an interface value: its type name, type definitions, type ID, and content.
fn read_interface_content<'a>(stream: &mut GobStream<'a>) -> Option<Content<'a>> {
    let type_name = read_bytes(&mut stream.reader)?;
    if type_name.is_empty() {
        return Some(None);
    }
    let mut type_id = read_int(&mut stream.reader)?;
    while type_id < 0 {
        read_definition(&mut stream.reader)?;
        stream.next_message()?;
        type_id = read_int(&mut stream.reader)?;
    }
    let content = Reader::new(read_bytes(&mut stream.reader)?);
    Some(Some((type_name, type_id, content)))
}

fn read_scalar(content: Content<'_>) -> Option<Value<'_>> {
    match content {
        None => Some(Value::Null),
        Some((_, type_id @ (INT | UINT | STRING), mut content)) => {
            content.expect(&[0])?;
            read_basic(type_id, &mut content).filter(|_| content.is_empty())
        }
        Some((_, BOOL, content)) if content.rest() == [0, 0] => Some(Value::Null),
        Some(_) => Some(Value::Other),
    }
}

/// Reads a slice of strings or integers into the group `list`.
fn read_slice<'a>(
    type_name: &[u8],
    mut content: Reader<'a>,
    fields: &mut Fields<'a, '_>,
    list: GroupId,
) -> Option<Value<'a>> {
    let type_id = match type_name {
        b"[]string" => STRING,
        b"[]int" | b"[]int32" | b"[]int64" => INT,
        b"[]uint" | b"[]uint32" | b"[]uint64" => UINT,
        _ => return None,
    };
    content.expect(&[0])?;
    for index in 0..read_uint(&mut content)? {
        fields.count_element()?;
        let item = read_basic(type_id, &mut content)?;
        fields.record(list, Value::Unsigned(index), item);
    }
    Some(Value::Group(list))
}

fn read_basic<'a>(type_id: i64, reader: &mut Reader<'a>) -> Option<Value<'a>> {
    Some(match type_id {
        INT => Value::Integer(read_int(reader)?),
        UINT => Value::Unsigned(read_uint(reader)?),
        _ => Value::Text(read_bytes(reader)?),
    })
}

fn read_bytes<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    let length = read_uint(reader)?;
    reader.take(usize::try_from(length).ok()?)
}

/// Values below 128 take one byte. Larger values are prefixed with their negated byte count.
fn read_uint(reader: &mut Reader) -> Option<u64> {
    match reader.byte()? {
        byte @ 0..=0x7f => Some(byte.into()),
        byte @ 0xf8..=0xff => reader.read_uint_be(usize::from(byte.wrapping_neg())),
        _ => None,
    }
}

/// Reads a signed integer. The lowest bit is the sign: if set, the other bits are complemented.
fn read_int(reader: &mut Reader) -> Option<i64> {
    let bits = read_uint(reader)?;
    let number = (bits >> 1).cast_signed();
    Some(if bits & 1 == 0 { number } else { !number })
}
