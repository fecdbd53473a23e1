//! Parses a field whose content is itself serialized. The content may be user input, so it is
//! parsed only if a configured path or a framework rule points to it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{gob, igbinary, java, json, marshal, msgpack, php, pickle, wrapper};
use crate::compression;
use crate::fields::{Fields, GroupId, ROOT, Value};
use crate::scan::Scan;

/// Maximum nesting depth of serialized fields. Each layer parses the same bytes again.
pub(crate) const LAYERS_MAX: usize = 3;

/// Magento's session handler puts this before a zlib stream.
const ZLIB_PREFIX: &[u8] = b":gz:";
/// Text up to this length is too short to be an encrypted or compressed login.
const PLACEHOLDER_MAX_BYTES: usize = 16;
const WORD_SEPARATORS: [char; 6] = [' ', '_', '-', '.', ',', '\''];

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum NestedError {
    NotSerialized,
    /// The field is corrupt, exceeds a limit, or may be in an unknown format.
    Unreadable,
}

/// Parses `field`, and passes its root value and fields to `visit`.
pub(crate) fn read<T>(
    field: Value,
    scan: &Scan,
    visit: impl FnOnce(Value, &Fields) -> T,
) -> Result<T, NestedError> {
    let text = field.bytes().ok_or(NestedError::NotSerialized)?;
    let compressed = text.strip_prefix(ZLIB_PREFIX);
    let decoded = match compressed {
        Some(stream) => {
            Some(compression::nested_zlib(stream, scan).ok_or(NestedError::Unreadable)?)
        }
        None => decode_base64(&text),
    };
    let text = decoded.as_deref().unwrap_or(&text);
    let unknown = if !is_placeholder(text) {
        NestedError::Unreadable
    } else {
        NestedError::NotSerialized
    };
    let is_attribute = matches!(field, Value::SpringAttribute(_));
    let (read, error): (Parser, _) = match text {
        _ if text.starts_with(java::SIGNATURE) => (java::read, NestedError::Unreadable),
        _ if is_attribute => (read_jackson, NestedError::Unreadable),
        [b'{', b'"', ..] => (json::read_with_root, NestedError::Unreadable),
        [b'{' | b'[', ..] => (json::read_with_root, unknown),
        [0x80, ..] if wrapper::read(text, scan).is_some() => (read_string, unknown),
        [0x80, 2..=5, ..] | [b'(', b'd', b'p', ..] => (read_pickle, NestedError::Unreadable),
        [b'a' | b'O', b':', b'0'..=b'9', ..] => (php::read_serialized, NestedError::Unreadable),
        _ if php::starts_with_variable(text) => (php::read_variables, NestedError::Unreadable),
        _ if wrapper::read(text, scan).is_some() => (read_string, unknown),
        [0, 0, 0, 1 | 2, ..] => (igbinary::read, NestedError::Unreadable),
        [4, 8, ..] => (marshal::read_root, NestedError::Unreadable),
        [0x80..=0x8f | 0xde | 0xdf, ..] => (msgpack::read_root, unknown),
        [_, 0x7f | 0xf8..=0xff, ..] => (read_gob, unknown),
        _ => return Err(unknown),
    };
    if compressed.is_none() {
        scan.count_nested_bytes(text.len())
            .ok_or(NestedError::Unreadable)?;
    }
    let (root, fields) = read(text, scan).ok_or(error)?;
    Ok(visit(root, &fields))
}

type Parser = for<'a, 'n> fn(&'a [u8], &'n Scan<'n>) -> Option<(Value<'a>, Fields<'a, 'n>)>;

/// Whether a logout may have left this text in place of the user, like `null` or `Not signed in`.
fn is_placeholder(text: &[u8]) -> bool {
    text.len() <= PLACEHOLDER_MAX_BYTES && text.iter().all(|byte| matches!(byte, b' '..=b'~'))
        || str::from_utf8(text).is_ok_and(|text| text.split(WORD_SEPARATORS).all(is_word))
}

/// Encoded data has digits, symbols, or mixed case, unlike a word.
fn is_word(text: &str) -> bool {
    text.chars().nth(PLACEHOLDER_MAX_BYTES).is_none()
        && text.chars().all(char::is_alphabetic)
        && (text.chars().all(char::is_uppercase) || !text.chars().skip(1).any(char::is_uppercase))
}

/// Decodes Base64 only if the first few bytes look like a known format.
fn decode_base64(text: &[u8]) -> Option<Vec<u8>> {
    let mut start = [0; 48];
    let length = STANDARD.decode_slice(&text[..text.len().min(64)], &mut start);
    let start = &start[..length.ok()?];
    let is_known = matches!(
        start,
        [b'{', b'"', ..] | [0x80, 2..=5, b'}' | 0x95, ..] | [b'a' | b'O', b':', b'0'..=b'9', ..]
    );
    (is_known || php::starts_with_variable(start)).then(|| STANDARD.decode(text).ok())?
}

fn read_pickle<'a, 'n>(text: &'a [u8], scan: &'n Scan<'n>) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    pickle::read(text, scan).filter(|(root, _)| *root == Value::Group(ROOT))
}

fn read_string<'a, 'n>(text: &'a [u8], scan: &'n Scan<'n>) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    Some((wrapper::read(text, scan)?, Fields::new(scan)))
}

fn read_gob<'a, 'n>(text: &'a [u8], scan: &'n Scan<'n>) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    gob::read(text, scan).map(|fields| (Value::Group(fields.top()), fields))
}

/// Parses JSON from Jackson, and strips type wrappers: `["java.lang.Long", 7]` becomes `7`.
fn read_jackson<'a, 'n>(text: &'a [u8], scan: &'n Scan<'n>) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    let (root, mut fields) = json::read_with_root(text, scan)?;
    let root = match root {
        Value::Group(group) => unwrap_typed_value(&fields, group).unwrap_or(root),
        _ => root,
    };
    fields.replace_groups(unwrap_typed_value);
    Some((root, fields))
}

fn unwrap_typed_value<'a>(fields: &Fields<'a, '_>, group: GroupId) -> Option<Value<'a>> {
    let Value::Text(class) = fields.get(group, "0")? else {
        return None;
    };
    let is_class_name_byte = |byte: &u8| byte.is_ascii_alphanumeric() || b"._$[;".contains(byte);
    let is_class = class.contains(&b'.') && class.iter().all(is_class_name_byte);
    let is_pair = !fields.has(group, "2") && !fields.has(group, java::CLASS_FIELD);
    fields.get(group, "1").filter(|_| is_class && is_pair)
}
