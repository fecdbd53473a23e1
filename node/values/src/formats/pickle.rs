//! Python's pickle protocols 0 to 5, used by Django and older Flask-Session versions.
//!
//! A pickle is a program for a stack machine. This module runs it without constructing any objects:
//! the stack holds only strings, numbers, and the IDs of dictionaries and objects.

use crate::fields::{Fields, Shape, Value};
use crate::reader::{Reader, sign_extend};
use crate::scan::Scan;

/// Returns the outermost value and the fields found. They are its fields only if it is `ROOT`.
pub(super) fn read<'a, 'n>(
    value: &'a [u8],
    scan: &'n Scan<'n>,
) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    let mut machine = PickleMachine {
        reader: Reader::new(value),
        fields: Fields::new(scan),
        stack: Vec::new(),
        memo: Vec::new(),
        lengths: Vec::new(),
    };
    while machine.step()? {}
    let root = machine.pop()?;
    (machine.stack.is_empty() && machine.reader.is_empty()).then_some((root, machine.fields))
}

struct PickleMachine<'a, 'n> {
    reader: Reader<'a>,
    fields: Fields<'a, 'n>,
    /// `None` represents pickle's `MARK`.
    stack: Vec<Option<Value<'a>>>,
    memo: Vec<Value<'a>>,
    /// The number of items that were appended to each group.
    lengths: Vec<u32>,
}

impl<'a> PickleMachine<'a, '_> {
    /// Runs one instruction. Returns whether another follows.
    fn step(&mut self) -> Option<bool> {
        self.fields.count_element()?;
        let opcode = self.reader.byte()?;
        let scan = self.fields.scan();
        match opcode {
            b'.' => return Some(false),
            // Skip the protocol version and frame length.
            0x80 => self.skip(1)?,
            0x95 => self.skip(8)?,
            b'(' => self.stack.push(None),
            b'0' => self.stack.pop().map(|_| ())?,
            b'1' => self.drop_to_mark()?,
            b'a' => self.append_from(self.stack.len().checked_sub(1)?)?,
            b'e' | 0x90 => self.append_from(self.last_mark()?)?,
            // Set an object's state, which is not tracked.
            b'b' => {
                self.pop()?;
                self.set_item(self.top()?, Value::Other, Value::Other);
            }
            b'2' => self.push(self.top()?),
            b'N' => self.push(Value::Null),
            0x88 | 0x89 => self.push(scan.boolean(opcode == 0x88)),
            // An empty list, tuple, or set.
            b']' | b')' | 0x8f => self.build_list(self.stack.len()),
            b'}' => self.push_group(Shape::Map),
            // Python starts with an empty dictionary, and sets the fields afterwards.
            b'd' => {
                self.stack.pop_if(|top| top.is_none())?;
                self.push_group(Shape::Map);
            }
            b'F' | b'I' | b'L' | b'S' | b'V' => {
                let line = self.reader.take_until(b'\n')?;
                self.push(parse_line(opcode, line, scan));
            }
            b'K' | b'M' => {
                let length = if opcode == b'K' { 1 } else { 2 };
                let number = self.reader.read_uint_le(length)?;
                self.push(Value::Unsigned(number));
            }
            b'J' => self.push_integer(4)?,
            0x8a => {
                let length = self.read_length(1)?;
                self.push_integer(length)?;
            }
            0x8b => {
                let length = self.read_length(4)?;
                self.push_integer(length)?;
            }
            // `T` and `U` are Python 2 strings.
            b'X' | b'T' => self.push_text(4)?,
            0x8c | b'U' => self.push_text(1)?,
            0x8d => self.push_text(8)?,
            b'G' => {
                let bytes = self.reader.take(8)?;
                self.push(scan.float_from_bytes(bytes));
            }
            b'C' => self.push_bytes(1)?,
            b'B' => self.push_bytes(4)?,
            0x8e | 0x96 => self.push_bytes(8)?,
            // Build a list, tuple, or set from the values above the mark.
            b'l' | b't' | 0x91 => self.build_list(self.last_mark()?),
            0x85..=0x87 => {
                let start = self.stack.len().checked_sub(usize::from(opcode - 0x84))?;
                self.stack[start..]
                    .iter()
                    .all(Option::is_some)
                    .then_some(())?;
                self.build_list(start);
            }
            b's' => {
                let value = self.pop()?;
                let name = self.pop()?;
                self.set_item(self.top()?, name, value);
            }
            b'u' => self.set_items()?,
            // A class or function reference.
            0x93 => self.collapse(2)?,
            b'c' => {
                self.reader.take_until(b'\n')?;
                self.reader.take_until(b'\n')?;
                self.push(Value::Other);
            }
            // Construct an object from the top two or three values. It may be a `dict` subclass,
            // such as Authlib's user.
            b'R' | 0x81 | 0x92 => {
                self.drop_values(if opcode == 0x92 { 3 } else { 2 })?;
                self.push_group(Shape::Object);
            }
            0x94 => self.memo.push(self.top()?),
            b'p' | b'q' | b'r' => self.memo_put(opcode)?,
            b'g' | b'h' | b'j' => self.memo_get(opcode)?,
            _ => return None,
        }
        Some(true)
    }

    fn push(&mut self, value: Value<'a>) {
        self.stack.push(Some(value));
    }

    fn push_group(&mut self, shape: Shape) {
        let id = self.lengths.len();
        self.lengths.push(0);
        self.fields.set_shape(id, shape);
        self.push(Value::Group(id));
    }

    fn last_mark(&self) -> Option<usize> {
        self.stack.iter().rposition(Option::is_none)
    }

    /// Returns `None` if the stack is empty or has a mark on top.
    fn pop(&mut self) -> Option<Value<'a>> {
        self.stack.pop()?
    }

    fn top(&self) -> Option<Value<'a>> {
        *self.stack.last()?
    }

    fn drop_values(&mut self, count: usize) -> Option<()> {
        for _ in 0..count {
            self.pop()?;
        }
        Some(())
    }

    fn drop_to_mark(&mut self) -> Option<()> {
        while self.stack.pop()?.is_some() {}
        Some(())
    }

    /// Replaces the top `count` values with one opaque value.
    fn collapse(&mut self, count: usize) -> Option<()> {
        self.drop_values(count)?;
        self.push(Value::Other);
        Some(())
    }

    /// Replaces the values from `start` up with a list of them. The first group must be the session,
    /// so a list that precedes it is opaque.
    fn build_list(&mut self, start: usize) {
        let items = self.stack.split_off(start);
        if self.lengths.is_empty() {
            self.push(Value::Null);
        } else {
            self.push_group(Shape::List);
        }
        self.append(items);
    }

    /// Moves the values from `start` up into the list or set below them.
    fn append_from(&mut self, start: usize) -> Option<()> {
        let items = self.stack.split_off(start);
        self.top()?;
        self.append(items);
        Some(())
    }

    fn append(&mut self, items: Vec<Option<Value<'a>>>) {
        for item in items.into_iter().flatten() {
            match self.stack.last_mut() {
                Some(Some(Value::Group(id))) => {
                    let index = Value::Unsigned(self.lengths[*id].into());
                    self.lengths[*id] += 1;
                    self.fields.record(*id, index, item);
                }
                Some(top @ Some(Value::Null)) => *top = Some(Value::Other),
                _ => {}
            }
        }
    }

    fn set_item(&mut self, dictionary: Value<'a>, name: Value<'a>, value: Value<'a>) {
        if let Value::Group(id) = dictionary {
            self.fields.record(id, name, value);
        }
    }

    /// Inserts the key-value pairs above the mark into the dictionary below it.
    fn set_items(&mut self) -> Option<()> {
        let mark = self.last_mark()?;
        let dictionary = (*self.stack.get(mark.checked_sub(1)?)?)?;
        let mut index = mark + 1;
        while let Some(name) = self.stack.get(index) {
            let value = *self.stack.get(index + 1)?;
            self.set_item(dictionary, (*name)?, value?);
            index += 2;
        }
        self.stack.truncate(mark);
        Some(())
    }

    fn skip(&mut self, length: usize) -> Option<()> {
        self.reader.take(length).map(|_| ())
    }

    fn push_opaque(&mut self, length: usize) -> Option<()> {
        self.skip(length)?;
        self.push(Value::Other);
        Some(())
    }

    fn read_length(&mut self, width: usize) -> Option<usize> {
        usize::try_from(self.reader.read_uint_le(width)?).ok()
    }

    fn push_bytes(&mut self, width: usize) -> Option<()> {
        let length = self.read_length(width)?;
        let bytes = self.reader.take(length)?;
        self.push(Value::Bytes(bytes));
        Some(())
    }

    fn push_text(&mut self, width: usize) -> Option<()> {
        let length = self.read_length(width)?;
        let text = self.reader.take(length)?;
        self.push(Value::Text(text));
        Some(())
    }

    fn push_integer(&mut self, length: usize) -> Option<()> {
        let value = match length {
            0 => Value::Integer(0),
            1..=8 => Value::Integer(sign_extend(self.reader.read_uint_le(length)?, length)),
            _ => return self.push_opaque(length),
        };
        self.push(value);
        Some(())
    }

    /// Stores the top value in the memo. Indexes are sequential, starting at 0 or 1.
    fn memo_put(&mut self, opcode: u8) -> Option<()> {
        let index = self.read_memo_index(opcode)?;
        let value = self.top()?;
        if self.memo.is_empty() && index == 1 {
            self.memo.push(Value::Other);
        }
        (index == self.memo.len()).then(|| self.memo.push(value))
    }

    fn memo_get(&mut self, opcode: u8) -> Option<()> {
        let index = self.read_memo_index(opcode)?;
        self.push(*self.memo.get(index)?);
        Some(())
    }

    fn read_memo_index(&mut self, opcode: u8) -> Option<usize> {
        match opcode {
            b'q' | b'h' => self.read_length(1),
            b'r' | b'j' => self.read_length(4),
            _ => str::from_utf8(self.reader.take_until(b'\n')?)
                .ok()?
                .parse()
                .ok(),
        }
    }
}

/// Parses a protocol 0 number or string, each of which is written as one line.
fn parse_line<'a>(opcode: u8, line: &'a [u8], scan: &Scan) -> Value<'a> {
    let is_plain = line.is_ascii() && !line.contains(&b'\\');
    match (opcode, line) {
        (b'I', b"00" | b"01") => scan.boolean(line == b"01"),
        (b'F', digits) => scan.float_from_text(digits),
        (b'I', digits) | (b'L', [digits @ .., b'L']) => scan.integer(digits),
        (b'S', [b'\'', text @ .., b'\'']) | (b'V', text) if is_plain => Value::Text(text),
        (b'V', text) => Value::EscapedPickle(text),
        _ => Value::Other,
    }
}
