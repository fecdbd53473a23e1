//! The formats in which frameworks store sessions. Each module parses one format and rejects a
//! value that is damaged, too short, or too long.

mod cache;
mod gob;
pub(crate) mod hash;
mod igbinary;
pub(crate) mod java;
mod java_class;
pub(crate) mod json;
mod marshal;
mod msgpack;
pub(crate) mod nested;
pub(crate) mod php;
mod pickle;
mod scalars;
pub(crate) mod wrapper;

use crate::fields::{Fields, ROOT, Value};
use crate::scan::Scan;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Format {
    /// A cached value that is not a dictionary. No fields are extracted from it.
    CacheEntry,
    /// Go.
    Gob,
    /// A Redis hash.
    Hash,
    Json,
    /// Ruby.
    Marshal,
    Msgpack,
    /// Any PHP serializer.
    Php,
    /// A session inside a serialized PHP string, as written by Laravel's cache.
    PhpString,
    /// Python.
    Pickle,
    /// Pickle or JSON inside a pickled string, as Beaker and CTFd write it.
    PickledString,
}

/// Extracts the relevant fields. Returns `None` if the value is corrupt or its format is unknown.
pub(crate) fn read<'a, 'n>(
    value: &'a [u8],
    scan: &'n Scan<'n>,
) -> Option<(Format, Fields<'a, 'n>)> {
    let format = Format::detect(value);
    let fields = match format {
        Format::CacheEntry | Format::Hash | Format::PickledString => None,
        Format::Gob => gob::read(value, scan),
        Format::Json => json::read(value, scan),
        Format::Marshal => marshal::read(value, scan),
        Format::Msgpack => msgpack::read(value, scan),
        Format::Php | Format::PhpString => return read_php(value, scan),
        Format::Pickle => match pickle::read(value, scan)? {
            (Value::Group(ROOT), fields) => Some(fields),
            (other, _) => return read_scalar(other, scan),
        },
    };
    Some((format, fields?))
}

/// Reads a value that is not a dictionary: either JSON in a string, or a cache entry.
fn read_scalar<'a, 'n>(root: Value<'a>, scan: &'n Scan<'n>) -> Option<(Format, Fields<'a, 'n>)> {
    let text = root.raw_bytes().unwrap_or_default();
    if text.starts_with(b"{\"") || text == b"{}" {
        return Some((Format::PickledString, json::read(text, scan)?));
    }
    (!cache::may_be_login(text)).then(|| (Format::CacheEntry, Fields::new(scan)))
}

/// Like [`read`], for a value that PHP wrote.
pub(crate) fn read_php<'a, 'n>(
    value: &'a [u8],
    scan: &'n Scan<'n>,
) -> Option<(Format, Fields<'a, 'n>)> {
    Some(match php::read(value, scan)? {
        (true, fields) => (Format::PhpString, fields),
        (false, fields) => (Format::Php, fields),
    })
}

impl Format {
    /// Detects the format from the leading bytes, which users can't control.
    fn detect(value: &[u8]) -> Self {
        match value {
            [b'{' | b'[', ..] => Self::Json,
            [0x80, 2..=5, ..] => Self::Pickle,
            // Protocols 0 and 1 have no header. They start by creating and memoizing a dictionary.
            [b'(', b'd', b'p', b'0' | b'1', b'\n', ..] | [b'}', b'q', 0 | 1, ..] => Self::Pickle,
            // PHP's msgpack starts every array that is not a list with a marker: nil, then 1.
            [0x80..=0x8f, 0xc0, 1, ..] | [0xde, _, _, 0xc0, 1, ..] => Self::Php,
            [4, 8, ..] => Self::Marshal,
            [0x80..=0x9f | 0xdc..=0xdf, ..] => Self::Msgpack,
            [_, 0x7f | 0xf8..=0xff, ..] => Self::Gob,
            _ => Self::Php,
        }
    }
}
