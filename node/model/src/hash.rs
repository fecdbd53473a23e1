//! Encodes a Redis hash as one value: a signature, followed by length-prefixed field names and
//! values.

use std::collections::BTreeMap;

/// The prefix that marks a value as a hash. No framework's session format begins with these bytes,
/// and the Redis listener rejects any string that does.
pub const SIGNATURE: &[u8] = b"\0\xffcurfew-hash\xff\x01";

/// Maps a hash's field names to their values.
pub type Fields<'a> = BTreeMap<&'a [u8], &'a [u8]>;

/// Decodes a hash. Returns `None` if the value is not a hash or is corrupt.
pub fn decode(value: &[u8]) -> Option<Fields<'_>> {
    let mut fields = Fields::new();
    for_each_field(value, |name, content| {
        fields.insert(name, content).is_none().then_some(())
    })?;
    Some(fields)
}

/// Encodes a hash for storage. Equal hashes produce identical bytes.
///
/// # Panics
/// If a field name or value is 4 GiB or larger. The request size limit rules this out.
pub fn encode(fields: &Fields<'_>) -> Vec<u8> {
    let mut value = SIGNATURE.to_vec();
    for part in fields.iter().flat_map(|(name, content)| [name, content]) {
        let length = u32::try_from(part.len()).expect("a field is smaller than 4 GiB");
        value.extend(length.to_be_bytes());
        value.extend(*part);
    }
    value
}

/// Calls `visit` with each field's name and value. Returns `None` if the hash is corrupt or `visit`
/// returns `None`.
pub fn for_each_field<'a>(
    value: &'a [u8],
    mut visit: impl FnMut(&'a [u8], &'a [u8]) -> Option<()>,
) -> Option<()> {
    let mut rest = value.strip_prefix(SIGNATURE)?;
    while !rest.is_empty() {
        visit(
            read_length_prefixed(&mut rest)?,
            read_length_prefixed(&mut rest)?,
        )?;
    }
    Some(())
}

fn read_length_prefixed<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_be_bytes(*rest.split_off(..4)?.first_chunk()?);
    rest.split_off(..usize::try_from(length).ok()?)
}
