//! Converts Booleans and numbers, keeping only the detail that the scan needs.

use crate::fields::Value;
use crate::scan::Scan;

impl Scan<'_> {
    pub(crate) fn boolean(&self, flag: bool) -> Value<'static> {
        match flag {
            _ if self.is_exact => Value::Bool(flag),
            true => Value::Other,
            false => Value::Null,
        }
    }

    /// An integer that is too large is text, except in an exact scan.
    pub(crate) fn integer<'a>(&self, digits: &'a [u8]) -> Value<'a> {
        match Value::from_digits(digits) {
            Value::Text(_) if self.is_exact => Value::Other,
            value => value,
        }
    }

    /// Calls `read` only if the scan retains fractions.
    pub(crate) fn float(&self, read: impl FnOnce() -> Option<f64>) -> Value<'static> {
        let number = self.is_exact.then(read).flatten();
        number.map_or(Value::Other, Value::Float)
    }

    pub(crate) fn float_from_text(&self, text: &[u8]) -> Value<'static> {
        self.float(|| str::from_utf8(text).ok()?.parse().ok())
    }

    /// Reads a big-endian double.
    pub(crate) fn float_from_bytes(&self, bytes: &[u8]) -> Value<'static> {
        self.float(|| Some(f64::from_be_bytes(*bytes.first_chunk()?)))
    }
}
