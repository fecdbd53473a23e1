//! igbinary, a compact format for PHP, which phpredis can use instead of `serialize`.

use crate::fields::{Fields, Value};
use crate::reader::Reader;
use crate::scan::Scan;
use crate::tree::{GroupKind, Tree};

pub(super) fn read<'a, 'n>(
    value: &'a [u8],
    scan: &'n Scan<'n>,
) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    let mut reader = Reader::new(value);
    // Skip the version.
    reader.take(4)?;
    let mut tree = Tree::new(scan);
    let mut strings = Vec::new();
    loop {
        read_element(&mut reader, &mut tree, &mut strings)?;
        tree.close_full_groups();
        if tree.depth() == 0 {
            return reader.is_empty().then(|| tree.finish())?;
        }
    }
}

/// Reads a value or the start of a group. `strings` collects the strings seen so far, because the
/// format stores each one only once.
fn read_element<'a>(
    reader: &mut Reader<'a>,
    tree: &mut Tree<'a, '_>,
    strings: &mut Vec<&'a [u8]>,
) -> Option<()> {
    let mut kind = reader.byte()?;
    // This marker precedes a shared value.
    if kind == 0x25 {
        kind = reader.byte()?;
    }
    let value = match kind {
        0x00 => Value::Null,
        0x04 | 0x05 => tree.scan().boolean(kind == 0x05),
        // References to earlier arrays and objects.
        0x01..=0x03 => skip(reader.take(1 << (kind - 0x01)))?,
        0x22..=0x24 => skip(reader.take(1 << (kind - 0x22)))?,
        0x06 | 0x08 | 0x0a => Value::Unsigned(reader.read_uint_be(1 << ((kind - 0x06) / 2))?),
        0x20 => Value::Unsigned(reader.read_uint_be(8)?),
        0x07 | 0x09 | 0x0b => negate(reader.read_uint_be(1 << ((kind - 0x07) / 2))?)?,
        0x21 => negate(reader.read_uint_be(8)?)?,
        0x0c => tree.scan().float_from_bytes(reader.take(8)?),
        0x0d => Value::Text(b""),
        0x0e..=0x10 => Value::Text(read_string_ref(reader, strings, kind - 0x0e)?),
        0x11..=0x13 => Value::Text(read_string(reader, strings, kind - 0x11)?),
        0x14..=0x16 => return open_group(reader, tree, GroupKind::Map, kind - 0x14),
        0x17..=0x19 => {
            read_string(reader, strings, kind - 0x17)?;
            return read_object(reader, tree, strings);
        }
        0x1a..=0x1c => {
            read_string_ref(reader, strings, kind - 0x1a)?;
            return read_object(reader, tree, strings);
        }
        _ => return None,
    };
    tree.add(value)
}

/// Reads the object that follows a class name.
fn read_object<'a>(
    reader: &mut Reader<'a>,
    tree: &mut Tree<'a, '_>,
    strings: &mut Vec<&'a [u8]>,
) -> Option<()> {
    match reader.byte()? {
        kind @ 0x14..=0x16 => return open_group(reader, tree, GroupKind::Object, kind - 0x14),
        // An object with custom serialization.
        kind @ 0x1d..=0x1f => skip(reader.take_prefixed(1 << (kind - 0x1d)))?,
        // An enum case.
        0x27 => match reader.byte()? {
            kind @ 0x0e..=0x10 => skip(read_string_ref(reader, strings, kind - 0x0e))?,
            kind @ 0x11..=0x13 => skip(read_string(reader, strings, kind - 0x11))?,
            _ => return None,
        },
        _ => return None,
    };
    tree.add(Value::Other)
}

fn open_group(reader: &mut Reader, tree: &mut Tree, kind: GroupKind, width_log2: u8) -> Option<()> {
    let count = usize::try_from(reader.read_uint_be(1 << width_log2)?).ok()?;
    tree.open(kind, Some(count.checked_mul(2)?))
}

fn read_string<'a>(
    reader: &mut Reader<'a>,
    strings: &mut Vec<&'a [u8]>,
    width_log2: u8,
) -> Option<&'a [u8]> {
    let text = reader.take_prefixed(1 << width_log2)?;
    strings.push(text);
    Some(text)
}

fn read_string_ref<'a>(
    reader: &mut Reader,
    strings: &[&'a [u8]],
    width_log2: u8,
) -> Option<&'a [u8]> {
    let index = usize::try_from(reader.read_uint_be(1 << width_log2)?).ok()?;
    strings.get(index).copied()
}

fn negate<'a>(magnitude: u64) -> Option<Value<'a>> {
    0_i64.checked_sub_unsigned(magnitude).map(Value::Integer)
}

fn skip<'a>(content: Option<&[u8]>) -> Option<Value<'a>> {
    content.map(|_| Value::Other)
}
