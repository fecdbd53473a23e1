//! Reads a value that consists of one serialized string. A cache stores such a value when the
//! framework has already serialized the session.

use super::{gob, igbinary, java, json, marshal, msgpack, php, pickle};
use crate::fields::Value;
use crate::scan::Scan;

/// Returns the string, or `None` if the value is anything else. Sessions are far more common, so
/// each pattern rules them out by their first bytes.
pub(crate) fn read<'a, 'n>(value: &'a [u8], scan: &'n Scan<'n>) -> Option<Value<'a>> {
    let root = match value {
        [0x80, 2..=5, 0x95, _, _, _, _, _, _, _, _, kind, ..] | [0x80, 2..=5, kind, ..] => {
            let is_string = b"BCTUX\x8c\x8d\x8e".contains(kind);
            is_string.then(|| pickle::read(value, scan))??.0
        }
        [b'"', ..] => json::read_with_root(value, scan)?.0,
        [b's', b':', b'0'..=b'9', ..] => php::read_serialized(value, scan)?.0,
        [0, 0, 0, 1 | 2, 0x11..=0x13, ..] => igbinary::read(value, scan)?.0,
        [4, 8, b'"', ..] | [4, 8, b'I', b'"', ..] => marshal::read_root(value, scan)?.0,
        [0xac, 0xed, 0, 5, b't' | b'|', ..] => java::read(value, scan)?.0,
        [0xa0..=0xbf | 0xc4..=0xc6 | 0xd9..=0xdb, ..] => msgpack::read_root(value, scan)?.0,
        _ => gob::read_string(value)?,
    };
    root.raw_bytes().map(|_| root)
}
