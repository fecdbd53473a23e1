use super::*;
use crate::routes::table::{GROUPS, ROUTES};
use std::collections::BTreeSet;

fn references(value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(members) => {
            found.extend(
                members
                    .get("$ref")
                    .and_then(Value::as_str)
                    .map(str::to_owned),
            );
            members.values().for_each(|value| references(value, found));
        }
        Value::Array(items) => items.iter().for_each(|value| references(value, found)),
        _ => {}
    }
}

#[test]
fn every_route_and_reference_is_in_the_document() {
    let document = document(ROUTES, GROUPS);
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
    let mut found = BTreeSet::new();
    references(&document, &mut found);
    let schemas = document["components"]["schemas"]
        .as_object()
        .expect("schemas");
    for reference in &found {
        let name = reference
            .strip_prefix("#/components/schemas/")
            .expect("a schema");
        assert!(schemas.contains_key(name), "{name} is missing");
    }
    assert!(
        found.len() > 40 && schemas.len() >= found.len(),
        "{} of {}",
        found.len(),
        schemas.len()
    );
}

/// Client generators fail on boolean schemas and on arrays without an item schema.
#[test]
fn client_generators_can_read_every_schema() {
    fn look(place: &str, schema: &Value) {
        assert!(schema.is_object(), "{place}: {schema}");
        assert!(
            schema["type"] != "array"
                || schema["items"].is_object()
                || schema["prefixItems"].is_array(),
            "{place}: {schema}"
        );
        for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
            look(&format!("{place}.{name}"), inner);
        }
        if let Some(items) = schema.get("items") {
            look(&format!("{place}[]"), items);
        }
    }
    let document = document(ROUTES, GROUPS);
    let schemas = document["components"]["schemas"]
        .as_object()
        .expect("schemas");
    schemas.iter().for_each(|(name, schema)| look(name, schema));
}

#[test]
fn every_default_fits_its_schema() {
    fn look(place: &str, value: &Value, found: &mut usize) {
        let is_schema = !place.ends_with("/properties");
        if let Some(default) = value.get("default").filter(|_| is_schema) {
            *found += 1;
            let name = match default {
                Value::Bool(_) => "boolean",
                Value::Number(_) => "integer",
                Value::String(_) => "string",
                Value::Null => "null",
                Value::Array(_) => "array",
                Value::Object(_) => "object",
            };
            let is_named = value["type"] == name
                || value["type"]
                    .as_array()
                    .is_some_and(|names| names.contains(&name.into()));
            let is_within = value["minimum"].as_u64() <= default.as_u64()
                && default.as_u64() <= value["maximum"].as_u64().or(Some(u64::MAX));
            assert!(is_named && is_within, "{place}: {value}");
        }
        for (name, inner) in value.as_object().into_iter().flatten() {
            look(&format!("{place}/{name}"), inner, found);
        }
        for inner in value.as_array().into_iter().flatten() {
            look(place, inner, found);
        }
    }
    let mut found = 0;
    look("", &document(ROUTES, GROUPS), &mut found);
    assert!(found > 0);
}

#[test]
fn operations_have_names_of_their_own() {
    let document = document(ROUTES, GROUPS);
    let paths = document["paths"].as_object().expect("paths").values();
    let operations = paths.flat_map(|path| path.as_object().expect("operations").values());
    let ids: BTreeSet<&str> = operations
        .filter_map(|operation| operation["operationId"].as_str())
        .collect();
    assert_eq!(ids.len(), ROUTES.len(), "{ids:?}");
}

#[test]
fn every_example_belongs_to_a_route() {
    for name in examples().as_object().expect("an object").keys() {
        let has_name = |route: &Route| format!("{} {}", route.method, route.pattern) == *name;
        assert!(ROUTES.iter().any(has_name), "{name} is no route");
    }
}
