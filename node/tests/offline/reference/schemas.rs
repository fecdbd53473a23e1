//! Describes the JSON schemas of the OpenAPI document as tables of fields.

use super::page::{Page, sentence};
use serde_json::Value;

const CONSTRAINTS: [(&str, &str); 5] = [
    ("minimum", "Minimum"),
    ("maximum", "Maximum"),
    ("maxLength", "Maximum length"),
    ("maxItems", "Maximum number of items"),
    ("default", "Default"),
];

/// The document's named schemas.
#[derive(Clone, Copy)]
pub(super) struct Schemas<'a>(pub(super) &'a Value);

impl<'a> Schemas<'a> {
    /// Adds the description and the fields of a schema, or of each of its variants.
    pub(super) fn describe(self, page: &mut Page, schema: &'a Value) {
        let schema = self.resolve(schema);
        page.text(text(&schema["description"]));
        let mut fields: Vec<_> = entries(&schema["properties"]).collect();
        let is_required = |name: &str| items(&schema["required"]).any(|field| field == name);
        fields.sort_by_key(|(name, _)| {
            let order = items(&schema["x-field-order"]).chain(items(&schema["required"]));
            order.take_while(|field| field != name).count()
        });
        let rows = fields.into_iter().map(|(name, field)| {
            let suffix = if is_required(name) { " (required)" } else { "" };
            [
                format!("`{name}`{suffix}"),
                self.type_name(field),
                self.details(field),
            ]
        });
        page.table(["Field", "Type", "Description"], rows);
        for (number, variant) in (1..).zip(variants(schema)) {
            page.text(&format!("**Form {number}:** {}", self.type_name(variant)));
            if has_fields(variant) {
                self.describe(page, variant);
            } else {
                page.text(&self.details(variant));
            }
        }
    }

    /// Returns a schema's type. Objects link to their definition, and enums list their values.
    pub(super) fn type_name(self, schema: &'a Value) -> String {
        if let Some(name) = referenced_name(schema).filter(|name| has_fields(&self.0[name])) {
            return format!("[{name}](objects.md#{})", name.to_lowercase());
        }
        let schema = self.resolve(schema);
        let values = items(&schema["enum"]).chain(schema.get("const"));
        let mut names: Vec<_> = values.map(|value| format!("`{value}`")).collect();
        names.extend(variants(schema).map(|variant| self.type_name(variant)));
        if names.is_empty() {
            let types = items(&schema["type"])
                .map(text)
                .chain(schema["type"].as_str());
            names.extend(types.map(|name| match name {
                "array" => format!("array of {}", self.type_name(&schema["items"])),
                "object" if schema["additionalProperties"].is_object() => {
                    format!("map of {}", self.type_name(&schema["additionalProperties"]))
                }
                "string" if schema["format"] == "date-time" => "timestamp".to_owned(),
                _ => name.to_owned(),
            }));
        }
        if names.is_empty() {
            "any".to_owned()
        } else {
            names.join(" or ")
        }
    }

    /// Returns a field's description, the meaning of its values, and its limits.
    pub(super) fn details(self, field: &'a Value) -> String {
        // An optional field is a union of its type and null.
        let target = self.resolve(items(&field["anyOf"]).next().unwrap_or(field));
        let description = field.get("description").unwrap_or(&target["description"]);
        let mut details = sentence(text(description));
        for (value, meaning) in items(&target["enum"]).zip(items(&target["x-enum-descriptions"])) {
            details += &format!(" `{}`: {}", text(value), text(meaning));
        }
        for (keyword, label) in CONSTRAINTS {
            let value = &field[keyword];
            let is_unsigned_bound = keyword == "minimum" && *value == 0;
            if !value.is_null() && !is_unsigned_bound {
                details += &format!(" {label}: `{value}`.");
            }
        }
        details
    }

    fn resolve(self, schema: &'a Value) -> &'a Value {
        referenced_name(schema).map_or(schema, |name| &self.0[name])
    }
}

pub(super) fn has_fields(schema: &Value) -> bool {
    schema.get("properties").is_some() || variants(schema).any(has_fields)
}

pub(super) fn referenced_name(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub(super) fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn variants(schema: &Value) -> impl Iterator<Item = &Value> {
    items(&schema["oneOf"]).chain(items(&schema["anyOf"]))
}
