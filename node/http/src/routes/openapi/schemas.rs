//! Generates the schemas of the request and response types.

use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, ReplaceBoolSchemas};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value};

/// Separate generators for requests and responses, because a type's schema can differ between them.
pub(super) struct Schemas {
    pub(super) requests: SchemaGenerator,
    pub(super) responses: SchemaGenerator,
}

impl Schemas {
    pub(super) fn new() -> Self {
        // Client generators understand `{}` as "any value", but not `true`.
        let mut any_value = ReplaceBoolSchemas::default();
        any_value.skip_additional_properties = true;
        let join_lines = RecursiveTransform(|schema: &mut Schema| {
            if let Some(Value::String(text)) = schema.get_mut("description") {
                *text = unwrap_paragraphs(text);
            }
        });
        let settings = SchemaSettings::draft2020_12()
            .with_transform(any_value)
            .with_transform(join_lines)
            .with_transform(RecursiveTransform(merge_constants))
            .with(|settings| settings.definitions_path = "/components/schemas".into());
        Self {
            requests: settings.clone().for_deserialize().into_generator(),
            responses: settings.for_serialize().into_generator(),
        }
    }

    pub(super) fn into_definitions(mut self) -> Map<String, Value> {
        let mut definitions = self.requests.take_definitions(true);
        definitions.extend(self.responses.take_definitions(true));
        // The reference lists these fields first, then the required ones, and then the rest.
        let orders: Map<String, Value> =
            serde_json::from_str(include_str!("field_order.json")).expect("the file is valid JSON");
        for (name, order) in orders {
            definitions[&name]["x-field-order"] = order;
        }
        definitions
    }
}

/// Joins the lines of each paragraph, so that line breaks don't defeat text search.
pub(super) fn unwrap_paragraphs(comment: &str) -> String {
    let join = |paragraph: &str| paragraph.split_whitespace().collect::<Vec<_>>().join(" ");
    let joined: Vec<String> = comment.split("\n\n").map(join).collect();
    joined.join("\n\n")
}

/// Rewrites a `oneOf` list of string constants as an `enum`, which client generators support.
fn merge_constants(schema: &mut Schema) {
    let Some(Value::Array(variants)) = schema.get("oneOf").cloned() else {
        return;
    };
    if variants.iter().all(|variant| variant["const"].is_string()) {
        schema.remove("oneOf");
        schema.insert("type".to_owned(), "string".into());
        for (list, keyword) in [("enum", "const"), ("x-enum-descriptions", "description")] {
            let values = variants.iter().map(|variant| variant[keyword].clone());
            schema.insert(list.to_owned(), values.collect());
        }
    }
}
