//! Ruby's Marshal 4.8 format, used by Rack and Rails.

use crate::fields::{Fields, Value};
use crate::reader::Reader;
use crate::scan::Scan;
use crate::tree::{Kind, Tree};

pub(super) fn read<'a, 'n>(value: &'a [u8], scan: &'n Scan<'n>) -> Option<Fields<'a, 'n>> {
    let mut marshal = Marshal {
        reader: Reader::new(value),
        tree: Tree::new(scan),
        symbols: Vec::new(),
        objects: Vec::new(),
        late_objects: Vec::new(),
    };
    marshal.reader.expect(&[4, 8])?;
    loop {
        marshal.next()?;
        marshal.end_groups();
        if marshal.tree.depth() == 0 {
            break;
        }
    }
    let (root, mut fields) = marshal
        .tree
        .finish()
        .filter(|_| marshal.reader.is_empty())?;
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

struct Marshal<'a, 'n> {
    reader: Reader<'a>,
    tree: Tree<'a, 'n>,
    symbols: Vec<&'a [u8]>,
    /// The object table that links refer to. Only strings are retained.
    objects: Vec<Option<&'a [u8]>>,
    /// The depths of objects that join the table only after their instance variables are read.
    late_objects: Vec<usize>,
}

/// The Rails 6.1 cache stores the session in this object's `@value`.
const CACHE_ENTRY: &[u8] = b"\x04\x08o:\x20ActiveSupport::Cache::Entry";

impl<'a> Marshal<'a, '_> {
    /// Reads a value, or the start of a group.
    fn next(&mut self) -> Option<()> {
        let mut kind = self.reader.byte()?;
        let has_variables = kind == b'I';
        if has_variables {
            kind = self.reader.byte()?;
        }
        // Skip the names of subclasses and extending modules.
        while matches!(kind, b'C' | b'e') {
            self.tree.count_part()?;
            self.symbol()?;
            kind = self.reader.byte()?;
        }
        let value = match kind {
            b'0' | b'F' => Value::Null,
            b'T' => Value::Other,
            b'i' => Value::Integer(self.number()?),
            b':' => Value::Text(self.new_symbol()?),
            b';' => Value::Text(self.earlier_symbol()?),
            b'@' => self.link()?,
            b'"' => {
                let text = self.bytes()?;
                self.objects.push(Some(text));
                Value::Text(text)
            }
            b'f' | b'c' | b'm' | b'M' => {
                self.objects.push(None);
                self.bytes()?;
                Value::Other
            }
            // A regular expression and its options.
            b'/' => {
                self.objects.push(None);
                self.bytes()?;
                self.reader.byte()?;
                Value::Other
            }
            b'l' => {
                self.objects.push(None);
                self.large_number()?
            }
            b'[' if !has_variables => return self.open(Kind::List, 0),
            b'{' if !has_variables => return self.open(Kind::Map, 0),
            // A hash followed by its default value.
            b'}' if !has_variables => return self.open(Kind::Map, 1),
            b'o' | b'S' if !has_variables => {
                self.symbol()?;
                return self.open(Kind::Map, 0);
            }
            // An object serialized with `marshal_dump`.
            b'U' if !has_variables => {
                self.symbol()?;
                self.objects.push(None);
                return self.tree.open(Kind::List, Some(1));
            }
            // An object with custom serialization.
            b'u' => {
                self.symbol()?;
                self.bytes()?;
                self.late_objects.push(self.tree.depth());
                Value::Other
            }
            _ => return None,
        };
        self.tree.add(value)?;
        if has_variables {
            let count = self.count()?;
            self.tree.open_appendix(count.checked_mul(2)?)?;
        }
        Some(())
    }

    fn end_groups(&mut self) {
        self.tree.close_full();
        let depth = self.tree.depth();
        while self.late_objects.pop_if(|it| depth <= *it).is_some() {
            self.objects.push(None);
        }
    }

    /// Opens a group. `extra` is the number of values after its content.
    fn open(&mut self, kind: Kind, extra: usize) -> Option<()> {
        self.objects.push(None);
        let parts = if kind == Kind::Map { 2 } else { 1 };
        let left = self.count()?.checked_mul(parts)?.checked_add(extra)?;
        self.tree.open(kind, Some(left))
    }

    fn link(&mut self) -> Option<Value<'a>> {
        let number = self.count()?;
        Some(self.objects.get(number)?.map_or(Value::Other, Value::Text))
    }

    fn symbol(&mut self) -> Option<&'a [u8]> {
        match self.reader.byte()? {
            b':' => self.new_symbol(),
            b';' => self.earlier_symbol(),
            _ => None,
        }
    }

    fn new_symbol(&mut self) -> Option<&'a [u8]> {
        let symbol = self.bytes()?;
        self.symbols.push(symbol);
        Some(symbol)
    }

    fn earlier_symbol(&mut self) -> Option<&'a [u8]> {
        let number = self.count()?;
        self.symbols.get(number).copied()
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.count()?;
        self.reader.take(length)
    }

    fn count(&mut self) -> Option<usize> {
        usize::try_from(self.number()?).ok()
    }

    fn number(&mut self) -> Option<i64> {
        number_from(&mut self.reader)
    }

    /// Reads the sign, the length in 16-bit words, and the magnitude.
    fn large_number(&mut self) -> Option<Value<'a>> {
        let sign = self.reader.byte()?;
        let length = self.count()?.checked_mul(2)?;
        let mut bytes = Reader::new(self.reader.take(length)?);
        if length > 8 {
            return Some(Value::Other);
        }
        let magnitude = bytes.little_endian(length)?;
        match sign {
            b'+' => Some(Value::Unsigned(magnitude)),
            b'-' => 0_i64.checked_sub_unsigned(magnitude).map(Value::Integer),
            _ => None,
        }
    }
}

/// Small values take one byte. Others are prefixed with a byte count that carries the sign.
fn number_from(reader: &mut Reader) -> Option<i64> {
    let first = i64::from(reader.byte()?.cast_signed());
    Some(match first {
        0 => 0,
        5.. => first - 5,
        ..=-5 => first + 5,
        1..=4 => reader.little_endian(first as usize)?.cast_signed(),
        _ => {
            let length = first.unsigned_abs() as usize;
            reader.little_endian(length)?.cast_signed() - (1 << (8 * length))
        }
    })
}
