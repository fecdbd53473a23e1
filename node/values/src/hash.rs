//! Encodes a Redis hash as one value: a signature, followed by length-prefixed names and contents.

use std::collections::BTreeMap;

use crate::reader::Reader;

/// No format of a framework begins like this, and the listener refuses a string that does.
const SIGNATURE: &[u8] = b"\0\xffcurfew-hash\xff\x01";

/// The fields of a hash, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredHash<'a>(pub BTreeMap<&'a [u8], &'a [u8]>);

impl<'a> StoredHash<'a> {
    /// Whether a value begins like a hash.
    #[must_use]
    pub fn has_signature(value: &[u8]) -> bool {
        value.starts_with(SIGNATURE)
    }

    /// Returns `None` if the value is not a hash or is damaged.
    #[must_use]
    pub fn read(value: &'a [u8]) -> Option<Self> {
        let mut fields = BTreeMap::new();
        for_each_field(value, |name, content| {
            fields.insert(name, content).is_none().then_some(())
        })?;
        Some(Self(fields))
    }

    /// The value to store. Equal hashes have equal values.
    ///
    /// # Panics
    /// If a name or a content has 4 GiB. No request has that much.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut value = SIGNATURE.to_vec();
        for part in self.0.iter().flat_map(|(name, content)| [name, content]) {
            let length = u32::try_from(part.len()).expect("a field has less than 4 GiB");
            value.extend(length.to_be_bytes());
            value.extend(*part);
        }
        value
    }
}

/// Calls `visit` with each name and its content. `None` if the value is damaged, or `visit` says so.
pub(crate) fn for_each_field<'a>(
    value: &'a [u8],
    mut visit: impl FnMut(&'a [u8], &'a [u8]) -> Option<()>,
) -> Option<()> {
    let mut reader = Reader::new(value.strip_prefix(SIGNATURE)?);
    while !reader.is_empty() {
        visit(reader.counted(4)?, reader.counted(4)?)?;
    }
    Some(())
}
