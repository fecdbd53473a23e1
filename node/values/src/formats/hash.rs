//! Redis hashes. Field values are parsed lazily.

use crate::field_names::SPRING_ATTRIBUTE_PREFIX;
use crate::fields::{Fields, ROOT, Value};
use crate::hash;
use crate::scan::Scan;

pub(crate) fn read<'a, 'n>(value: &'a [u8], scan: &'n Scan<'n>) -> Option<Fields<'a, 'n>> {
    let mut fields = Fields::new(scan);
    hash::for_each_field(value, |name, content| {
        // Spring removes an attribute by making it empty.
        let content = if name.starts_with(SPRING_ATTRIBUTE_PREFIX.as_bytes()) && !content.is_empty()
        {
            Value::SpringAttribute(content)
        } else {
            Value::Text(content)
        };
        fields.record(ROOT, Value::Text(name), content);
        fields.count_element()
    })?;
    Some(fields)
}
