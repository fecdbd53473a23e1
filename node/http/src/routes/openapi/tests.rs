use super::*;
use crate::request::context::BoundListener;
use crate::routes::table::{GROUPS, ROUTES};
use std::collections::BTreeSet;

fn collect_refs(value: &Value, refs: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            refs.extend(
                fields
                    .get("$ref")
                    .and_then(Value::as_str)
                    .map(str::to_owned),
            );
            fields.values().for_each(|value| collect_refs(value, refs));
        }
        Value::Array(items) => items.iter().for_each(|value| collect_refs(value, refs)),
        _ => {}
    }
}

#[test]
fn document_has_all_routes_and_no_dangling_refs() {
    let document = build_document(ROUTES, GROUPS);
    for route in ROUTES {
        let operation = &document["paths"][route.pattern][route.method.as_str().to_lowercase()];
        assert!(
            operation["summary"]
                .as_str()
                .is_some_and(|summary| !summary.is_empty()),
            "{} {}",
            route.method,
            route.pattern
        );
        assert!(
            operation["responses"]
                .as_object()
                .is_some_and(|responses| responses.len() > 1)
        );
    }
    let mut refs = BTreeSet::new();
    collect_refs(&document, &mut refs);
    let schemas = document["components"]["schemas"]
        .as_object()
        .expect("schemas");
    for reference in &refs {
        assert!(
            document.pointer(&reference[1..]).is_some(),
            "{reference} is missing"
        );
    }
    refs.retain(|reference| reference.starts_with("#/components/schemas/"));
    assert!(
        refs.len() > 40 && schemas.len() >= refs.len(),
        "{} of {}",
        refs.len(),
        schemas.len()
    );
}

/// Client generators fail on boolean schemas and on arrays without an item schema.
#[test]
fn client_generators_can_read_every_schema() {
    fn check_schema(path: &str, schema: &Value) {
        assert!(schema.is_object(), "{path}: {schema}");
        assert!(
            schema["type"] != "array"
                || schema["items"].is_object()
                || schema["prefixItems"].is_array(),
            "{path}: {schema}"
        );
        for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
            check_schema(&format!("{path}.{name}"), inner);
        }
        if let Some(items) = schema.get("items") {
            check_schema(&format!("{path}[]"), items);
        }
    }
    let document = build_document(ROUTES, GROUPS);
    let schemas = document["components"]["schemas"]
        .as_object()
        .expect("schemas");
    schemas
        .iter()
        .for_each(|(name, schema)| check_schema(name, schema));
}

#[test]
fn default_values_satisfy_their_schemas() {
    fn check_defaults(path: &str, value: &Value, count: &mut usize) {
        let is_schema = !path.ends_with("/properties");
        if let Some(default) = value.get("default").filter(|_| is_schema) {
            *count += 1;
            let type_name = match default {
                Value::Bool(_) => "boolean",
                Value::Number(_) => "integer",
                Value::String(_) => "string",
                Value::Null => "null",
                Value::Array(_) => "array",
                Value::Object(_) => "object",
            };
            let type_matches = value["type"] == type_name
                || value["type"]
                    .as_array()
                    .is_some_and(|names| names.contains(&type_name.into()));
            let in_range = value["minimum"].as_u64() <= default.as_u64()
                && default.as_u64() <= value["maximum"].as_u64().or(Some(u64::MAX));
            assert!(type_matches && in_range, "{path}: {value}");
        }
        for (name, inner) in value.as_object().into_iter().flatten() {
            check_defaults(&format!("{path}/{name}"), inner, count);
        }
        for inner in value.as_array().into_iter().flatten() {
            check_defaults(path, inner, count);
        }
    }
    let mut count = 0;
    check_defaults("", &build_document(ROUTES, GROUPS), &mut count);
    assert!(count > 0);
}

#[test]
fn operation_ids_are_unique() {
    let document = build_document(ROUTES, GROUPS);
    let paths = document["paths"].as_object().expect("paths").values();
    let operations = paths.flat_map(|path| path.as_object().expect("operations").values());
    let ids: BTreeSet<&str> = operations
        .filter_map(|operation| operation["operationId"].as_str())
        .collect();
    assert_eq!(ids.len(), ROUTES.len(), "{ids:?}");
}

#[test]
fn every_example_belongs_to_a_route() {
    for name in load_examples().as_object().expect("an object").keys() {
        let has_name = |route: &Route| format!("{} {}", route.method, route.pattern) == *name;
        assert!(ROUTES.iter().any(has_name), "{name} is not a route");
    }
}

/// A path's own `servers` would override the host that a generated client is configured with.
#[test]
fn only_the_document_has_servers() {
    let document = build_document(ROUTES, GROUPS);
    assert!(!document["paths"].to_string().contains("\"servers\":"));
}

#[test]
fn string_constants_are_enums_with_descriptions() {
    let document = build_document(ROUTES, GROUPS);
    let schemas = &document["components"]["schemas"];
    for (name, schema) in schemas.as_object().expect("schemas") {
        assert_ne!(schema["oneOf"][0]["type"], "string", "{name}");
    }
    assert_eq!(schemas["Confirm"]["enum"], json!(["quorum", "everywhere"]));
    assert!(schemas["Confirm"]["x-enum-descriptions"][1].is_string());
}

#[test]
fn field_order_contains_only_existing_fields() {
    let document = build_document(ROUTES, GROUPS);
    let schemas = &document["components"]["schemas"];
    assert_eq!(schemas["StartRequest"]["x-field-order"][0], "user_id");
    for (name, schema) in schemas.as_object().expect("schemas") {
        for field in schema["x-field-order"].as_array().into_iter().flatten() {
            let field = field.as_str().expect("a name");
            assert!(schema["properties"][field].is_object(), "{name}.{field}");
        }
    }
}

#[test]
fn listener_url_uses_the_host_only_if_it_is_safe() {
    for (bound, host, is_serving, expected) in [
        ("0.0.0.0:81", "id.example", true, "id.example"),
        ("127.0.0.1:81", "localhost:90", true, "localhost:90"),
        ("127.0.0.1:81", "id.example", false, "127.0.0.1:81"),
        ("10.0.0.1:81", "id.example:90", false, "id.example:81"),
        ("[::]:81", "[::1]:90", false, "[::1]:81"),
        ("10.0.0.1:81", "", true, "localhost:81"),
        ("10.0.0.1:81", "a'$(b)'", true, "localhost:81"),
        ("10.0.0.1:81", &"a".repeat(300), true, "localhost:81"),
    ] {
        let listener = BoundListener {
            address: bound.parse().expect("an address"),
            has_tls: true,
        };
        let url = servers::listener_url(listener, host, is_serving);
        assert_eq!(url, format!("https://{expected}"));
    }
}
