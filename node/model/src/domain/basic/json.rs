//! The JSON objects in a session. `apply` uses these functions, so their results can't change (G9).

use serde_json::{Map, Value};

/// Maximum size of a session's claims as canonical JSON.
pub const CLAIMS_MAX_BYTES: usize = 4096;

/// Serializes an object with sorted keys and no whitespace.
pub fn to_canonical_string(fields: &Map<String, Value>) -> String {
    let mut object = Value::Object(fields.clone());
    // Sort explicitly, because any dependency may enable `serde_json`'s `preserve_order`.
    object.sort_all_objects();
    object.to_string()
}

/// Applies a merge patch (RFC 7396): `null` removes a field, objects are merged, and other values
/// replace the old ones.
pub fn merge_patch(target: &mut Map<String, Value>, patch: Map<String, Value>) {
    for (name, change) in patch {
        match change {
            Value::Null => {
                target.remove(&name);
            }
            Value::Object(inner) => {
                let entry = target.entry(name).or_insert(Value::Null);
                if !entry.is_object() {
                    *entry = Value::Object(Map::new());
                }
                if let Value::Object(fields) = entry {
                    merge_patch(fields, inner);
                }
            }
            value => {
                target.insert(name, value);
            }
        }
    }
}
