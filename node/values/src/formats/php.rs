//! PHP's `serialize` format, and the three `session.serialize_handler` formats that are based on
//! it.

use super::{igbinary, json, msgpack};
use crate::fields::{Fields, Value};
use crate::reader::Reader;
use crate::scan::Scan;
use crate::tree::{GroupKind, Tree};

/// The maximum nesting depth of serialized strings. Laravel's cache serializes a session that is
/// already a string, and phpredis can serialize it once more.
const LAYERS_MAX: usize = 3;

/// Parses a session, and reports whether it was wrapped in a string. Encrypted sessions are marked
/// incomplete.
pub(super) fn read<'a, 'n>(value: &'a [u8], scan: &'n Scan<'n>) -> Option<(bool, Fields<'a, 'n>)> {
    let (mut root, mut fields) = read_any_format(value, scan)?;
    let is_wrapped = matches!(root, Value::Text(_));
    for _ in 0..LAYERS_MAX {
        let Value::Text(text) = root else { break };
        let Some(inner) = read_any_format(text, scan) else {
            break;
        };
        (root, fields) = inner;
    }
    if matches!(root, Value::Text(_)) {
        fields.mark_incomplete();
    }
    Some((is_wrapped, fields))
}

pub(crate) fn looks_like_php(value: &[u8]) -> bool {
    let is_variable =
        |window: &[u8]| matches!(window, [b'|', b'N', b';'] | [b'|', b'A'..=b'z', b':']);
    match value {
        [b'a' | b's' | b'O', b':', b'0'..=b'9', ..] | [0, 0, 0, 1 | 2, ..] | [b'{', b'"', ..] => {
            true
        }
        [0x80..=0x8f, 0xc0, 1, ..] | [0xde, _, _, 0xc0, 1, ..] => true,
        // `php_binary`: a length-prefixed name followed by a type tag.
        [length, rest @ ..] if rest.get(usize::from(*length) + 1) == Some(&b':') => true,
        _ => value.windows(3).take(256).any(is_variable),
    }
}

/// Whether a string starts with a name, a `|`, and a value, as PHP sessions do by default.
pub(crate) fn starts_with_variable(text: &[u8]) -> bool {
    let start = &text[..text.len().min(256)];
    let pipe = start
        .iter()
        .position(|byte| *byte == b'|')
        .filter(|_| is_pipe_delimited(start));
    matches!(
        pipe.map(|index| &text[index + 1..]),
        Some(
            [b'N', b';', ..]
                | [
                    b'a' | b'b' | b'd' | b'i' | b's' | b'C' | b'E' | b'O',
                    b':',
                    b'-' | b'0'..=b'9',
                    ..
                ]
        )
    )
}

fn read_any_format<'a, 'n>(
    value: &'a [u8],
    scan: &'n Scan<'n>,
) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    match value {
        // PHP stores an empty session as an empty string.
        [] => Some((Value::Other, Fields::new(scan))),
        [0, 0, 0, 1 | 2, ..] => igbinary::read(value, scan),
        [0x80..=0x8f | 0xde, ..] => msgpack::read(value, scan).map(|fields| (Value::Other, fields)),
        [b'{', ..] => json::read(value, scan).map(|fields| (Value::Other, fields)),
        [b'a' | b's' | b'O', b':', ..] => read_serialized(value, scan),
        _ => read_variables(value, scan),
    }
}

/// Parses one value in the `serialize` format.
pub(crate) fn read_serialized<'a, 'n>(
    value: &'a [u8],
    scan: &'n Scan<'n>,
) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    let mut reader = Reader::new(value);
    let mut tree = Tree::new(scan);
    read_value(&mut reader, &mut tree)?;
    reader.is_empty().then(|| tree.finish())?
}

/// Parses a sequence of variable names and serialized values.
pub(super) fn read_variables<'a, 'n>(
    value: &'a [u8],
    scan: &'n Scan<'n>,
) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    let mut reader = Reader::new(value);
    let mut tree = Tree::new(scan);
    tree.open(GroupKind::Map, None)?;
    let uses_pipes = is_pipe_delimited(value);
    while !reader.is_empty() {
        let name = if uses_pipes {
            reader.take_until(b'|')?
        } else {
            reader.take_prefixed(1)?
        };
        tree.add(Value::Text(name))?;
        read_value(&mut reader, &mut tree)?;
    }
    tree.close()?;
    let (root, mut fields) = tree.finish()?;
    fields.are_variables = true;
    Some((root, fields))
}

/// Whether each name is followed by `|` (`php`) rather than preceded by its length (`php_binary`).
///
/// A `|` can also appear in user input, but only after a quote.
fn is_pipe_delimited(value: &[u8]) -> bool {
    let is_delimiter = |byte: &u8| matches!(byte, b'|' | b'"' | 0..=0x1f);
    value.iter().find(|byte| is_delimiter(byte)) == Some(&b'|')
}

/// Reads a value, including nested values.
fn read_value<'a>(reader: &mut Reader<'a>, tree: &mut Tree<'a, '_>) -> Option<()> {
    let depth = tree.depth();
    loop {
        read_element(reader, tree)?;
        while tree.depth() > depth && tree.is_full() {
            reader.expect(b"}")?;
            tree.close()?;
        }
        if tree.depth() == depth {
            return Some(());
        }
    }
}

/// Reads a value, or the start of a group.
fn read_element<'a>(reader: &mut Reader<'a>, tree: &mut Tree<'a, '_>) -> Option<()> {
    let kind = reader.byte()?;
    if kind == b'N' {
        reader.expect(b";")?;
        return tree.add(Value::Null);
    }
    reader.expect(b":")?;
    let scan = tree.scan();
    match kind {
        b'i' => {
            let digits = validate_integer(reader.take_until(b';')?)?;
            let number = scan.is_exact.then(|| scan.integer(digits));
            tree.add(number.unwrap_or(Value::Text(digits)))
        }
        b'b' => tree.add(scan.boolean(reader.take_until(b';')? != b"0")),
        b'd' => tree.add(scan.float_from_text(reader.take_until(b';')?)),
        // A back reference.
        b'r' | b'R' => {
            reader.take_until(b';')?;
            tree.add(Value::Other)
        }
        b's' => {
            let text = read_quoted(reader)?;
            reader.expect(b";")?;
            tree.add(Value::Text(text))
        }
        // An enum case.
        b'E' => {
            read_quoted(reader)?;
            reader.expect(b";")?;
            tree.add(Value::Other)
        }
        b'a' => open_group(reader, tree, GroupKind::Map),
        b'O' => {
            read_quoted(reader)?;
            reader.expect(b":")?;
            open_group(reader, tree, GroupKind::Object)
        }
        // An object with custom serialization.
        b'C' => {
            read_quoted(reader)?;
            reader.expect(b":")?;
            let length = parse_length(reader.take_until(b':')?)?;
            reader.expect(b"{")?;
            reader.take(length)?;
            reader.expect(b"}")?;
            tree.add(Value::Other)
        }
        _ => None,
    }
}

fn open_group(reader: &mut Reader, tree: &mut Tree, kind: GroupKind) -> Option<()> {
    let count = parse_length(reader.take_until(b':')?)?;
    reader.expect(b"{")?;
    tree.open(kind, Some(count.checked_mul(2)?))
}

fn read_quoted<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    let length = parse_length(reader.take_until(b':')?)?;
    reader.expect(b"\"")?;
    let text = reader.take(length)?;
    reader.expect(b"\"")?;
    Some(text)
}

fn parse_length(digits: &[u8]) -> Option<usize> {
    let digits = str::from_utf8(digits).ok()?;
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| digits.parse().ok())?
}

fn validate_integer(text: &[u8]) -> Option<&[u8]> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let is_number = !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
    is_number.then_some(text)
}
