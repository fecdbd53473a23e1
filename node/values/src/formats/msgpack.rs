//! MessagePack, used by Flask-Session and django-redis.

use crate::fields::{Fields, Value};
use crate::reader::{Reader, sign_extend};
use crate::scan::Scan;
use crate::tree::{GroupKind, Tree};

pub(super) fn read<'a, 'n>(value: &'a [u8], scan: &'n Scan<'n>) -> Option<Fields<'a, 'n>> {
    read_root(value, scan).map(|(_, fields)| fields)
}

pub(super) fn read_root<'a, 'n>(
    value: &'a [u8],
    scan: &'n Scan<'n>,
) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    let mut reader = Reader::new(value);
    let mut tree = Tree::new(scan);
    loop {
        read_element(&mut reader, &mut tree)?;
        tree.close_full_groups();
        if tree.depth() == 0 {
            return tree.finish().filter(|_| reader.is_empty());
        }
    }
}

/// Reads a value, or the start of a group.
fn read_element<'a>(reader: &mut Reader<'a>, tree: &mut Tree<'a, '_>) -> Option<()> {
    let value = match reader.byte()? {
        byte @ 0x00..=0x7f => Value::Integer(byte.into()),
        0x82 if is_reference(reader) => {
            reader.take(3)?;
            match reader.byte()? {
                0x00..=0x7f => Value::Other,
                byte @ 0xcc..=0xcf => skip(reader.take(1 << (byte - 0xcc)))?,
                _ => return None,
            }
        }
        byte @ 0x80..=0x8f => return open_group(tree, map_kind(reader), u64::from(byte & 0xf)),
        byte @ 0x90..=0x9f => return open_group(tree, GroupKind::List, u64::from(byte & 0xf)),
        byte @ 0xa0..=0xbf => Value::Text(reader.take(usize::from(byte & 0x1f))?),
        0xc0 => Value::Null,
        byte @ (0xc2 | 0xc3) => tree.scan().boolean(byte == 0xc3),
        byte @ 0xc4..=0xc6 => Value::Bytes(reader.take_prefixed(1 << (byte - 0xc4))?),
        // An extension: length, type, and data.
        byte @ 0xc7..=0xc9 => {
            let length = reader.read_uint_be(1 << (byte - 0xc7))?;
            reader.byte()?;
            skip(reader.take(usize::try_from(length).ok()?))?
        }
        0xca => {
            let bytes = *reader.take(4)?.first_chunk()?;
            tree.scan().float(|| Some(f32::from_be_bytes(bytes).into()))
        }
        0xcb => tree.scan().float_from_bytes(reader.take(8)?),
        byte @ 0xcc..=0xcf => Value::Unsigned(reader.read_uint_be(1 << (byte - 0xcc))?),
        byte @ 0xd0..=0xd3 => {
            let length = 1 << (byte - 0xd0);
            Value::Integer(sign_extend(reader.read_uint_be(length)?, length))
        }
        byte @ 0xd4..=0xd8 => skip(reader.take(1 + (1 << (byte - 0xd4))))?,
        byte @ 0xd9..=0xdb => Value::Text(reader.take_prefixed(1 << (byte - 0xd9))?),
        byte @ 0xdc..=0xdd => {
            let count = reader.read_uint_be(2 << (byte - 0xdc))?;
            return open_group(tree, GroupKind::List, count);
        }
        byte @ 0xde..=0xdf => {
            let count = reader.read_uint_be(2 << (byte - 0xde))?;
            return open_group(tree, map_kind(reader), count);
        }
        byte @ 0xe0..=0xff => Value::Integer(byte.cast_signed().into()),
        0xc1 => return None,
    };
    tree.add(value)
}

/// PHP encodes a reference as the map `{nil: kind, 0: target_index}`.
fn is_reference(reader: &Reader) -> bool {
    matches!(reader.rest(), [0xc0, 2 | 4, 0, ..])
}

/// PHP encodes an object as a map whose first entry is `nil: class_name`.
fn map_kind(reader: &Reader) -> GroupKind {
    match reader.rest() {
        [0xc0, 0xa0..=0xbf | 0xd9, ..] => GroupKind::Object,
        _ => GroupKind::Map,
    }
}

fn open_group(tree: &mut Tree, kind: GroupKind, count: u64) -> Option<()> {
    let per_entry = if kind == GroupKind::List { 1 } else { 2 };
    let element_count = usize::try_from(count).ok()?.checked_mul(per_entry)?;
    tree.open(kind, Some(element_count))
}

fn skip<'a>(content: Option<&[u8]>) -> Option<Value<'a>> {
    content.map(|_| Value::Other)
}
