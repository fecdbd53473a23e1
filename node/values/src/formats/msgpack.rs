//! MessagePack, used by Flask-Session and django-redis.

use crate::fields::{Fields, Value};
use crate::reader::{Reader, signed};
use crate::scan::Scan;
use crate::tree::{Kind, Tree};

pub(super) fn read<'a, 'n>(value: &'a [u8], scan: &'n Scan<'n>) -> Option<Fields<'a, 'n>> {
    let mut reader = Reader::new(value);
    let mut tree = Tree::new(scan);
    loop {
        next(&mut reader, &mut tree)?;
        tree.close_full();
        if tree.depth() == 0 {
            let (_, fields) = tree.finish()?;
            return reader.is_empty().then_some(fields);
        }
    }
}

/// Reads a value, or the start of a group.
fn next<'a>(reader: &mut Reader<'a>, tree: &mut Tree<'a, '_>) -> Option<()> {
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
        byte @ 0x80..=0x8f => return open(tree, map_kind(reader), u64::from(byte & 0xf)),
        byte @ 0x90..=0x9f => return open(tree, Kind::List, u64::from(byte & 0xf)),
        byte @ 0xa0..=0xbf => Value::Text(reader.take(usize::from(byte & 0x1f))?),
        0xc0 | 0xc2 => Value::Null,
        // True.
        0xc3 => Value::Other,
        byte @ 0xc4..=0xc6 => skip(reader.counted(1 << (byte - 0xc4)))?,
        // An extension: length, type, and data.
        byte @ 0xc7..=0xc9 => {
            let length = reader.big_endian(1 << (byte - 0xc7))?;
            reader.byte()?;
            skip(reader.take(usize::try_from(length).ok()?))?
        }
        0xca => skip(reader.take(4))?,
        0xcb => skip(reader.take(8))?,
        byte @ 0xcc..=0xcf => Value::Unsigned(reader.big_endian(1 << (byte - 0xcc))?),
        byte @ 0xd0..=0xd3 => {
            let length = 1 << (byte - 0xd0);
            Value::Integer(signed(reader.big_endian(length)?, length))
        }
        byte @ 0xd4..=0xd8 => skip(reader.take(1 + (1 << (byte - 0xd4))))?,
        byte @ 0xd9..=0xdb => Value::Text(reader.counted(1 << (byte - 0xd9))?),
        byte @ 0xdc..=0xdd => {
            let count = reader.big_endian(2 << (byte - 0xdc))?;
            return open(tree, Kind::List, count);
        }
        byte @ 0xde..=0xdf => {
            let count = reader.big_endian(2 << (byte - 0xde))?;
            return open(tree, map_kind(reader), count);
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
fn map_kind(reader: &Reader) -> Kind {
    match reader.rest() {
        [0xc0, 0xa0..=0xbf | 0xd9, ..] => Kind::Object,
        _ => Kind::Map,
    }
}

fn open(tree: &mut Tree, kind: Kind, count: u64) -> Option<()> {
    let parts = if kind == Kind::List { 1 } else { 2 };
    let left = usize::try_from(count).ok()?.checked_mul(parts)?;
    tree.open(kind, Some(left))
}

fn skip<'a>(content: Option<&[u8]>) -> Option<Value<'a>> {
    content.map(|_| Value::Other)
}
