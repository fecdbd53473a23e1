//! Moves parameters, headers, and error responses to `components`, so that each is defined once.

use actix_web::http::StatusCode;
use serde_json::{Value, json};

/// Replaces the reusable parts of an operation with references into `components`.
pub(super) fn extract(operation: &mut Value, components: &mut Value) {
    for parameter in operation["parameters"].as_array_mut().into_iter().flatten() {
        let name = parameter["name"].as_str().unwrap_or_default().to_owned();
        replace_with_ref(parameter, components, "parameters", &name);
    }
    for (status, response) in operation["responses"].as_object_mut().into_iter().flatten() {
        for (name, header) in response["headers"].as_object_mut().into_iter().flatten() {
            replace_with_ref(header, components, "headers", name);
        }
        let status: StatusCode = status.parse().expect("responses are keyed by status");
        if !status.is_success() {
            let name = status
                .canonical_reason()
                .unwrap_or("Error")
                .replace(' ', "");
            replace_with_ref(response, components, "responses", &name);
        }
    }
}

/// If `name` already has a different definition, this one becomes `name_2`, `name_3`, and so on.
fn replace_with_ref(definition: &mut Value, components: &mut Value, kind: &str, name: &str) {
    let existing = &mut components[kind];
    let (mut key, mut count) = (name.to_owned(), 1);
    while existing
        .get(&key)
        .is_some_and(|other| other != &*definition)
    {
        count += 1;
        key = format!("{name}_{count}");
    }
    let reference = json!({"$ref": format!("#/components/{kind}/{key}")});
    existing[key] = std::mem::replace(definition, reference);
}
