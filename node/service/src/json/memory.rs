//! Bounds the memory that JSON needs once it is parsed, which can be a hundred times its length.

use super::numbers::token_length;

/// A map allocates room for eleven fields at once.
const OBJECT_BYTES: usize = 672;
/// A vector allocates room for four items at once.
const ARRAY_BYTES: usize = 144;
/// Each additional field or item, with the room that its collection keeps free.
const VALUE_BYTES: usize = 192;
/// The untyped values, and the request that is built from them.
const COPIES: usize = 2;

/// Returns the most memory that parsing `json` needs apart from its text, whether or not it is valid.
pub fn structure_bytes(mut json: &[u8]) -> usize {
    let mut bytes = 0;
    while let Some(first) = json.first() {
        bytes += match first {
            b'{' => OBJECT_BYTES,
            b'[' => ARRAY_BYTES,
            b',' => VALUE_BYTES,
            _ => 0,
        };
        json = &json[token_length(json)..];
    }
    COPIES * bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_structure_outside_strings_counts() {
        let plain = structure_bytes(br#"{"a":[1,2]}"#);
        assert_eq!(plain, COPIES * (OBJECT_BYTES + ARRAY_BYTES + VALUE_BYTES));
        assert_eq!(structure_bytes(br#"{"{,\"[":["\\","{}"]}"#), plain);
        assert_eq!(structure_bytes(br#"{"a":[1,"{{\"#), plain);
    }
}
