//! Generates the OpenAPI document from the route table, the request and response types, and their
//! doc comments. `docs/reference/openapi.json` is a copy of the result.

mod components;
mod curl;
pub(super) mod pages;
mod parameters;
mod responses;
mod schemas;
mod servers;
#[cfg(test)]
mod tests;

use super::sessions::RevocationProgress;
use crate::error_response::{OAuthError, ProviderError};
use crate::request::call::Call;
use crate::request::route::{Route, RouteAccess, SchemaFn};
use actix_web::HttpResponse;
use actix_web::http::header::CACHE_CONTROL;
use curfew_service::error::document::ProblemDocument;
use curfew_service::scope::ApiScope;
use parameters::parameters;
use responses::SESSION_DATA_ROUTE;
use schemas::{Schemas, unwrap_paragraphs};
use serde_json::{Map, Value, json};
use servers::{ADMIN_URL, API_URL};
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// Serves the OpenAPI document with this node's addresses, generating it on first use.
pub(crate) fn serve(call: &Call, routes: &[Route], groups: &[(&str, &str)]) -> HttpResponse {
    static DOCUMENTS: [OnceLock<String>; 2] = [const { OnceLock::new() }; 2];
    let listener = usize::from(call.is_admin_listener);
    let document = DOCUMENTS[listener].get_or_init(|| {
        let mut document = build_document(routes, groups);
        // Tools use the first server by default, so it is the listener that serves the document.
        document["servers"]
            .as_array_mut()
            .expect("a list")
            .swap(0, listener);
        document.to_string()
    });
    HttpResponse::Ok()
        .insert_header((CACHE_CONTROL, "public, max-age=300"))
        .content_type("application/json")
        .body(servers::with_node_urls(document, call))
}

pub(super) fn build_document(routes: &[Route], groups: &[(&str, &str)]) -> Value {
    let examples = load_examples();
    let mut schemas = Schemas::new();
    let mut paths: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
    let mut components = json!({"securitySchemes": security_schemes()});
    for route in routes {
        let mut operation = build_operation(route, &mut schemas);
        let example = &examples[format!("{} {}", route.method, route.pattern)];
        add_example(&mut operation, route.status, example);
        operation["x-codeSamples"] = code_samples(route, &operation, example);
        components::extract(&mut operation, &mut components);
        let path = paths.entry(route.pattern).or_default();
        path.insert(route.method.as_str().to_lowercase(), operation);
    }
    components["schemas"] = schemas.into_definitions().into();
    let tags: Vec<Value> = groups
        .iter()
        .map(|(name, description)| {
            // JSON objects are unordered, so this list preserves the order of the route table.
            let in_group = routes.iter().filter(|route| route.group == *name);
            let mut order: Vec<_> = in_group.map(|route| route.pattern).collect();
            order.dedup();
            json!({"name": name, "description": unwrap_paragraphs(description), "x-path-order": order})
        })
        .collect();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Curfew",
            "version": env!("CARGO_PKG_VERSION"),
            "description": include_str!("introduction.md"),
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [
            {"url": API_URL, "description": "The api listener."},
            {"url": ADMIN_URL, "description": "The admin listener."},
        ],
        "tags": tags,
        "paths": paths,
        "components": components,
    })
}

fn security_schemes() -> Value {
    json!({
        "ApiKey": {"type": "http", "scheme": "bearer", "description": "An API key."},
        "SessionToken": {"type": "http", "scheme": "bearer", "description": "The user's session token."},
        "ClientSecret": {"type": "http", "scheme": "basic", "description": "The username is the API key's name or ID, and the password is the key."},
        "ProxyKey": {"type": "apiKey", "in": "header", "name": "Curfew-Api-Key", "description": "The API key of a proxy."},
    })
}

fn build_operation(route: &Route, schemas: &mut Schemas) -> Value {
    let details = unwrap_paragraphs(route.description);
    // These two routes need their prefix, because another route has the rest of their path.
    let keeps_admin = route.pattern == "/admin/v1/sessions/{session_id}";
    let keeps_version = (route.method.as_str(), route.pattern) == ("GET", "/v1/sessions");
    let is_significant = |word: &&str| match *word {
        "" | "well" | "known" => false,
        "admin" => keeps_admin,
        "v1" => keeps_version,
        _ => true,
    };
    let path = if route.pattern == "/" {
        "root"
    } else {
        route.pattern
    };
    let words = path
        .split(['/', '{', '}', '.', '-'])
        .filter(is_significant)
        .map(str::to_owned);
    let id: Vec<String> = std::iter::once(route.method.as_str().to_lowercase())
        .chain(words)
        .collect();
    let mut operation = json!({
        "operationId": id.join("_"),
        "summary": route.title,
        "description": format!("{details}\n\n{}", describe_access(route)).trim_start(),
        "tags": [route.group],
        "security": security(route),
        "parameters": parameters(route),
        "responses": responses(route, schemas),
    });
    if let Some(body) = request_body(route, schemas) {
        operation["requestBody"] = body;
    }
    operation
}

/// Describes a route's credentials and listeners in prose, because many tools don't show scopes.
fn describe_access(route: &Route) -> String {
    let credential = match route.access {
        RouteAccess::Open => "Does not require an API key".to_owned(),
        RouteAccess::Provider => {
            "Requires a token signed by the provider instead of an API key".to_owned()
        }
        RouteAccess::AnyKey => "Requires an API key with any scope".to_owned(),
        RouteAccess::User => "Requires the user's session token instead of an API key".to_owned(),
        RouteAccess::Metrics => "Requires the `admin:read` scope".to_owned(),
        RouteAccess::Scope(scope) | RouteAccess::Client(scope) | RouteAccess::Proxy(scope) => {
            format!("Requires the `{}` scope", scope.name())
        }
    };
    let listeners: Vec<_> = route
        .listeners
        .iter()
        .map(|listener| listener.name())
        .collect();
    format!(
        "{credential}. Served on the `{}` listener.",
        listeners.join("` listener and the `")
    )
}

fn security(route: &Route) -> Value {
    match route.access {
        RouteAccess::Open | RouteAccess::Provider => json!([]),
        RouteAccess::AnyKey => json!([{"ApiKey": []}]),
        RouteAccess::Metrics => json!([{"ApiKey": ["admin:read"]}]),
        RouteAccess::Scope(scope) => json!([{"ApiKey": [scope.name()]}]),
        RouteAccess::Client(scope) => {
            json!([{"ApiKey": [scope.name()]}, {"ClientSecret": [scope.name()]}])
        }
        RouteAccess::Proxy(scope) => json!([{"ProxyKey": [scope.name()]}]),
        RouteAccess::User => json!([{"SessionToken": []}]),
    }
}

fn request_body(route: &Route, schemas: &mut Schemas) -> Option<Value> {
    if let RouteAccess::Client(_) = route.access {
        let properties = json!({
            "token": {"type": "string", "minLength": 1, "description": "A session token or a JWT."},
            "token_type_hint": {"type": "string", "description": "Ignored, because the node detects the type."},
            "client_id": {"type": "string", "description": "The name or ID of the API key."},
            "client_secret": {"type": "string", "description": "The API key, if it isn't in a header."},
        });
        let schema = json!({"type": "object", "properties": properties, "required": ["token"]});
        return Some(
            json!({"required": true, "content": {"application/x-www-form-urlencoded": {"schema": schema}}}),
        );
    }
    if route.access == RouteAccess::Provider {
        let string_schema =
            json!({"type": "string", "description": "The JWT that the provider signed."});
        let form = json!({"type": "object", "properties": {"logout_token": string_schema}, "required": ["logout_token"]});
        let content = if route.pattern.ends_with("/logout") {
            json!({"application/x-www-form-urlencoded": {"schema": form}})
        } else {
            json!({"application/secevent+jwt": {"schema": string_schema}})
        };
        return Some(json!({"required": true, "content": content}));
    }
    if route.pattern == SESSION_DATA_ROUTE && route.effect.is_write() {
        return Some(
            json!({"required": true, "content": {"application/octet-stream": {"schema": binary_schema()}}}),
        );
    }
    let schema = route.request_schema?(&mut schemas.requests);
    Some(
        json!({"required": !route.is_body_optional, "content": {"application/json": {"schema": schema}}}),
    )
}

fn responses(route: &Route, schemas: &mut Schemas) -> Map<String, Value> {
    let mut responses = Map::new();
    let content = success_content(route, schemas);
    responses.insert(
        route.status.to_string(),
        json!({"description": "The request succeeded.", "headers": headers(route, route.status), "content": content}),
    );
    let (media_type, schema): (_, SchemaFn) = if let RouteAccess::Client(_) = route.access {
        ("application/json", |schemas| {
            schemas.subschema_for::<OAuthError<'static>>()
        })
    } else if route.access == RouteAccess::Provider {
        ("application/json", |schemas| {
            schemas.subschema_for::<ProviderError<'static>>()
        })
    } else {
        ("application/problem+json", |schemas| {
            schemas.subschema_for::<ProblemDocument>()
        })
    };
    let problem = json!({media_type: {"schema": schema(&mut schemas.responses)}});
    for (status, kinds) in route.errors_by_status() {
        let codes: Vec<String> = kinds
            .iter()
            .map(|kind| format!("`{}`: {}.", kind.code(), kind.title()))
            .collect();
        // The body of `/readyz` has the same form when the node is not ready.
        let content = if route.pattern == "/readyz" && status == 503 {
            &content
        } else {
            &problem
        };
        responses.insert(status.to_string(), json!({"description": codes.join(" "), "headers": headers(route, status), "content": content}));
    }
    if route.is_cacheable() {
        responses.insert(
            "304".to_owned(),
            json!({"description": "The client already has the latest version.", "headers": headers(route, 304)}),
        );
    }
    responses
}

fn success_content(route: &Route, schemas: &mut Schemas) -> Value {
    let string_schema = json!({"type": "string"});
    match (route.response_schema, route.pattern) {
        (Some(schema), _) if route.access == RouteAccess::Scope(ApiScope::SessionsRevoke) => {
            let progress = schemas.responses.subschema_for::<RevocationProgress>();
            json!({"application/json": {"schema": schema(&mut schemas.responses)}, "text/event-stream": {"schema": progress}})
        }
        (Some(schema), _) => {
            json!({"application/json": {"schema": schema(&mut schemas.responses)}})
        }
        (None, "/docs") => json!({"text/html": {"schema": string_schema}}),
        (None, "/docs/rapidoc.js" | "/docs/page.js") => {
            json!({"text/javascript": {"schema": string_schema}})
        }
        (None, "/metrics") => json!({"text/plain": {"schema": string_schema}}),
        (None, "/v1/revocations/stream") => json!({"text/event-stream": {"schema": string_schema}}),
        (None, "/admin/v1/backup") => {
            json!({"application/octet-stream": {"schema": binary_schema()}})
        }
        (None, SESSION_DATA_ROUTE) if !route.effect.is_write() => {
            json!({"application/octet-stream": {"schema": binary_schema()}})
        }
        (None, "/keys/{kid}.pem" | "/ca.pem") => {
            json!({"application/x-pem-file": {"schema": string_schema}})
        }
        (None, _) => json!({}),
    }
}

fn binary_schema() -> Value {
    json!({"type": "string", "format": "binary"})
}

fn headers(route: &Route, status: u16) -> Map<String, Value> {
    let header = |(name, description): (&str, &str)| {
        (
            name.to_owned(),
            json!({"schema": {"type": "string"}, "description": description}),
        )
    };
    route.headers(status).into_iter().map(header).collect()
}

/// Loads the example requests, and adds the responses that `scripts/test deployments --record` saved.
fn load_examples() -> Value {
    let [mut examples, responses]: [Value; 2] = [
        include_str!("examples.json"),
        include_str!("responses.json"),
    ]
    .map(|text| serde_json::from_str(text).expect("the examples are valid JSON"));
    for (operation, response) in responses.as_object().into_iter().flatten() {
        examples[operation]["response"] = response.clone();
    }
    examples
}

fn code_samples(route: &Route, operation: &Value, example: &Value) -> Value {
    const NODE: &str = include_str!("sample_node.txt");
    const PYTHON: &str = include_str!("sample_python.txt");
    let command = curl::command(route, operation, &example["curl"]);
    let mut samples = vec![json!({"lang": "shell", "label": "curl", "source": command})];
    for (key, lang, label, setup) in [
        ("node", "javascript", "Node.js", NODE),
        ("python", "python", "Python", PYTHON),
    ] {
        let source = example[key].as_str().map(|call| format!("{setup}\n{call}"));
        samples
            .extend(source.map(|source| json!({"lang": lang, "label": label, "source": source})));
    }
    samples.into()
}

fn add_example(operation: &mut Value, status: u16, example: &Value) {
    for parameter in operation["parameters"].as_array_mut().into_iter().flatten() {
        let name = parameter["name"].as_str().unwrap_or_default();
        if let Some(value) = example["parameters"].get(name) {
            parameter["example"] = value.clone();
        }
    }
    if let Some(body) = example.get("body") {
        let content = operation["requestBody"]["content"].as_object_mut();
        for media_type in content.into_iter().flat_map(Map::values_mut) {
            media_type["example"] = body.clone();
        }
    }
    if let Some(response) = example.get("response") {
        let content = &mut operation["responses"][status.to_string()]["content"];
        content["application/json"]["example"] = response.clone();
    }
}
