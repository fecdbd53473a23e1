//! Helpers for reading an OpenAPI document.

use serde_json::Value;

/// Replaces every `$ref` with its target, except for references to schemas.
pub fn inline_refs(document: &Value) -> Value {
    inline(document, document)
}

fn inline(document: &Value, value: &Value) -> Value {
    match (value["$ref"].as_str(), value) {
        (Some(target), _) if !target.starts_with("#/components/schemas/") => {
            inline(document, document.pointer(&target[1..]).expect(target))
        }
        (_, Value::Array(items)) => items.iter().map(|item| inline(document, item)).collect(),
        (_, Value::Object(fields)) => fields
            .iter()
            .map(|(name, field)| (name.clone(), inline(document, field)))
            .collect(),
        _ => value.clone(),
    }
}
