//! JSON (RFC 8259), plus Python's `NaN` and `Infinity`.

use crate::escapes::read_escape;
use crate::fields::{Fields, Value};
use crate::reader::Reader;
use crate::scan::Scan;
use crate::tree::{Kind, Tree};

const WORDS: &[&str] = &["true", "NaN", "Infinity", "-Infinity"];

pub(crate) fn read<'a, 'n>(value: &'a [u8], scan: &'n Scan<'n>) -> Option<Fields<'a, 'n>> {
    read_with_root(value, scan).map(|(_, fields)| fields)
}

pub(super) fn read_with_root<'a, 'n>(
    value: &'a [u8],
    scan: &'n Scan<'n>,
) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    str::from_utf8(value).ok()?;
    let mut reader = Reader::new(value);
    let mut tree = Tree::new(scan);
    loop {
        let opened = value_or_start(&mut reader, &mut tree)?;
        if !next_place(&mut reader, &mut tree, opened)? {
            return tree.finish().filter(|_| reader.is_empty());
        }
    }
}

/// Reads a value, or the start of a group. Returns whether a group was opened.
fn value_or_start<'a>(reader: &mut Reader<'a>, tree: &mut Tree<'a, '_>) -> Option<bool> {
    let kind = match skip_space(reader)? {
        b'{' => Kind::Map,
        b'[' => Kind::List,
        b'"' => {
            tree.add(text(reader)?)?;
            return Some(false);
        }
        _ => {
            tree.add(number_or_word(reader)?)?;
            return Some(false);
        }
    };
    reader.byte()?;
    tree.open(kind, None)?;
    Some(true)
}

/// Closes finished groups and advances to the next value. Returns `false` at the end.
fn next_place<'a>(
    reader: &mut Reader<'a>,
    tree: &mut Tree<'a, '_>,
    mut at_start: bool,
) -> Option<bool> {
    while let Some(kind) = tree.innermost() {
        let end = if kind == Kind::Map { b'}' } else { b']' };
        let next = skip_space(reader)?;
        if next == end {
            reader.byte()?;
            tree.close()?;
            at_start = false;
            continue;
        }
        if !at_start {
            reader.expect(b",")?;
        }
        if kind == Kind::Map {
            skip_space(reader)?;
            tree.add(text(reader)?)?;
            skip_space(reader)?;
            reader.expect(b":")?;
        }
        return Some(true);
    }
    skip_space(reader);
    Some(false)
}

/// Skips whitespace and returns the next byte without consuming it.
fn skip_space(reader: &mut Reader) -> Option<u8> {
    while let Some(b' ' | b'\t' | b'\n' | b'\r') = reader.peek() {
        reader.byte();
    }
    reader.peek()
}

fn text<'a>(reader: &mut Reader<'a>) -> Option<Value<'a>> {
    reader.expect(b"\"")?;
    let whole = reader.rest();
    let mut has_escapes = false;
    loop {
        let is_special = |byte: &u8| matches!(byte, b'"' | b'\\' | 0..=0x1f);
        let plain = reader.rest().iter().position(is_special)?;
        reader.take(plain)?;
        match reader.byte()? {
            b'"' => break,
            b'\\' => {
                read_escape(reader)?;
                has_escapes = true;
            }
            _ => return None,
        }
    }
    let text = &whole[..whole.len() - reader.rest().len() - 1];
    Some(match has_escapes {
        true => Value::EscapedJson(str::from_utf8(text).ok()?),
        false => Value::Text(text),
    })
}

fn number_or_word<'a>(reader: &mut Reader<'a>) -> Option<Value<'a>> {
    let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.');
    let rest = reader.rest();
    let length = rest.iter().position(|byte| !is_part(byte));
    let word = reader.take(length.unwrap_or(rest.len()))?;
    let digits = word.strip_prefix(b"-").unwrap_or(word);
    if is_whole_number(digits) {
        return Some(Value::from_digits(word));
    }
    if matches!(word, b"null" | b"false") {
        return Some(Value::Null);
    }
    let word = str::from_utf8(word).ok()?;
    (WORDS.contains(&word) || is_fraction(digits)).then_some(Value::Other)
}

fn is_whole_number(digits: &[u8]) -> bool {
    let has_extra_zero = digits.len() > 1 && digits[0] == b'0';
    !digits.is_empty() && digits.iter().all(u8::is_ascii_digit) && !has_extra_zero
}

fn is_fraction(number: &[u8]) -> bool {
    let end = number.iter().position(|byte| !byte.is_ascii_digit());
    let (whole, rest) = number.split_at(end.unwrap_or(number.len()));
    let are_digits = |it: &[u8]| !it.is_empty() && it.iter().all(u8::is_ascii_digit);
    let (fraction, exponent) = match rest.iter().position(|byte| matches!(byte, b'e' | b'E')) {
        Some(at) => (&rest[..at], Some(&rest[at + 1..])),
        None => (rest, None),
    };
    is_whole_number(whole)
        && (fraction.is_empty() || fraction.strip_prefix(b".").is_some_and(are_digits))
        && exponent.is_none_or(|it| {
            are_digits(
                it.strip_prefix(b"+")
                    .or(it.strip_prefix(b"-"))
                    .unwrap_or(it),
            )
        })
}
