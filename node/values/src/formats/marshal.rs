//! Ruby's Marshal 4.8 format, used by Rack and Rails.

use crate::fields::{Fields, Value};
use crate::reader::Reader;
use crate::scan::Scan;
use crate::tree::{GroupKind, Tree};

pub(super) fn read_root<'a, 'n>(
    value: &'a [u8],
    scan: &'n Scan<'n>,
) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    let mut parser = MarshalParser {
        reader: Reader::new(value),
        tree: Tree::new(scan),
        symbols: Vec::new(),
        objects: Vec::new(),
        deferred_objects: Vec::new(),
    };
    parser.reader.expect(&[4, 8])?;
    loop {
        parser.read_element()?;
        parser.close_groups();
        if parser.tree.depth() == 0 {
            break;
        }
    }
    parser.tree.finish().filter(|_| parser.reader.is_empty())
}

pub(super) fn read<'a, 'n>(value: &'a [u8], scan: &'n Scan<'n>) -> Option<Fields<'a, 'n>> {
    let (root, mut fields) = read_root(value, scan)?;
    if !matches!(root, Value::Group(_)) && !fields.is_blank(root) {
        fields.mark_incomplete();
    } else if value.starts_with(CACHE_ENTRY) {
        fields.enter("@value")?;
    } else if value.starts_with(b"\x04\x08[") {
        // The Rails 7.0 cache stores `[session, expiry, version]`.
        fields.enter("0")?;
    }
    Some(fields)
}

struct MarshalParser<'a, 'n> {
    reader: Reader<'a>,
    tree: Tree<'a, 'n>,
    symbols: Vec<&'a [u8]>,
    /// The objects read so far, which back references select by index. Non-strings are `None`.
    objects: Vec<Option<&'a [u8]>>,
    /// The nesting depths of objects to add to `objects` once their instance variables are read.
    deferred_objects: Vec<usize>,
}

/// The Rails 6.1 cache stores the session in this object's `@value`.
const CACHE_ENTRY: &[u8] = b"\x04\x08o:\x20ActiveSupport::Cache::Entry";

impl<'a> MarshalParser<'a, '_> {
    /// Reads a value, or the start of a group.
    fn read_element(&mut self) -> Option<()> {
        let mut kind = self.reader.byte()?;
        let has_variables = kind == b'I';
        if has_variables {
            kind = self.reader.byte()?;
        }
        // Skip the names of subclasses and extending modules.
        while matches!(kind, b'C' | b'e') {
            self.tree.count_element()?;
            self.read_symbol()?;
            kind = self.reader.byte()?;
        }
        let value = match kind {
            b'0' => Value::Null,
            b'F' | b'T' => self.tree.scan().boolean(kind == b'T'),
            b'i' => Value::Integer(self.read_int()?),
            b':' => Value::Text(self.read_new_symbol()?),
            b';' => Value::Text(self.read_symbol_ref()?),
            b'@' => self.read_link()?,
            b'"' => {
                let text = self.read_bytes()?;
                self.objects.push(Some(text));
                Value::Text(text)
            }
            b'f' => {
                self.objects.push(None);
                self.tree.scan().float_from_text(self.read_bytes()?)
            }
            b'c' | b'm' | b'M' => {
                self.objects.push(None);
                self.read_bytes()?;
                Value::Other
            }
            // A regular expression and its options.
            b'/' => {
                self.objects.push(None);
                self.read_bytes()?;
                self.reader.byte()?;
                Value::Other
            }
            b'l' => {
                self.objects.push(None);
                self.read_bignum()?
            }
            b'[' if !has_variables => return self.open_group(GroupKind::List, 0),
            b'{' if !has_variables => return self.open_group(GroupKind::Map, 0),
            // A hash followed by its default value.
            b'}' if !has_variables => return self.open_group(GroupKind::Map, 1),
            b'o' | b'S' if !has_variables => {
                self.read_symbol()?;
                return self.open_group(GroupKind::Map, 0);
            }
            // An object serialized with `marshal_dump`.
            b'U' if !has_variables => {
                self.read_symbol()?;
                self.objects.push(None);
                return self.tree.open(GroupKind::List, Some(1));
            }
            // An object with custom serialization.
            b'u' => {
                self.read_symbol()?;
                self.read_bytes()?;
                self.deferred_objects.push(self.tree.depth());
                Value::Other
            }
            _ => return None,
        };
        self.tree.add(value)?;
        if has_variables {
            let count = self.read_usize()?;
            self.tree.open_metadata(count.checked_mul(2)?)?;
        }
        Some(())
    }

    fn close_groups(&mut self) {
        self.tree.close_full_groups();
        let depth = self.tree.depth();
        while self
            .deferred_objects
            .pop_if(|object_depth| depth <= *object_depth)
            .is_some()
        {
            self.objects.push(None);
        }
    }

    /// Opens a group. `extra` is the number of values after its content.
    fn open_group(&mut self, kind: GroupKind, extra: usize) -> Option<()> {
        self.objects.push(None);
        let per_entry = if kind == GroupKind::Map { 2 } else { 1 };
        let element_count = self
            .read_usize()?
            .checked_mul(per_entry)?
            .checked_add(extra)?;
        self.tree.open(kind, Some(element_count))
    }

    fn read_link(&mut self) -> Option<Value<'a>> {
        let index = self.read_usize()?;
        Some(self.objects.get(index)?.map_or(Value::Other, Value::Text))
    }

    fn read_symbol(&mut self) -> Option<&'a [u8]> {
        match self.reader.byte()? {
            b':' => self.read_new_symbol(),
            b';' => self.read_symbol_ref(),
            _ => None,
        }
    }

    fn read_new_symbol(&mut self) -> Option<&'a [u8]> {
        let symbol = self.read_bytes()?;
        self.symbols.push(symbol);
        Some(symbol)
    }

    fn read_symbol_ref(&mut self) -> Option<&'a [u8]> {
        let index = self.read_usize()?;
        self.symbols.get(index).copied()
    }

    fn read_bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.read_usize()?;
        self.reader.take(length)
    }

    fn read_usize(&mut self) -> Option<usize> {
        usize::try_from(self.read_int()?).ok()
    }

    fn read_int(&mut self) -> Option<i64> {
        read_fixnum(&mut self.reader)
    }

    /// Reads the sign, the length in 16-bit words, and the magnitude.
    fn read_bignum(&mut self) -> Option<Value<'a>> {
        let sign = self.reader.byte()?;
        let length = self.read_usize()?.checked_mul(2)?;
        let mut bytes = Reader::new(self.reader.take(length)?);
        if length > 8 {
            return Some(Value::Other);
        }
        let magnitude = bytes.read_uint_le(length)?;
        match sign {
            b'+' => Some(Value::Unsigned(magnitude)),
            b'-' => 0_i64.checked_sub_unsigned(magnitude).map(Value::Integer),
            _ => None,
        }
    }
}

/// Small values take one byte. Others are prefixed with a byte count that carries the sign.
fn read_fixnum(reader: &mut Reader) -> Option<i64> {
    let first = i64::from(reader.byte()?.cast_signed());
    Some(match first {
        0 => 0,
        5.. => first - 5,
        ..=-5 => first + 5,
        1..=4 => reader.read_uint_le(first as usize)?.cast_signed(),
        _ => {
            let length = first.unsigned_abs() as usize;
            reader.read_uint_le(length)?.cast_signed() - (1 << (8 * length))
        }
    })
}
