//! Generates the OpenAPI document from the route table, the request and response types, and their
//! doc comments. `docs/reference/openapi.json` is a copy of the result.

mod parameters;
mod responses;
#[cfg(test)]
mod tests;

use super::sessions::RevocationProgress;
use crate::error_response::{OAuthError, ProviderError};
use crate::request::route::{ListenerName, Route, RouteAccess, SchemaOf};
use actix_web::HttpResponse;
use actix_web::http::header::CACHE_CONTROL;
use curfew_service::error::document::ProblemDocument;
use curfew_service::scope::ApiScope;
use parameters::parameters;
use responses::DATA;
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, ReplaceBoolSchemas};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::OnceLock;

static DOCUMENT: OnceLock<String> = OnceLock::new();

/// Serves the OpenAPI document, generating it on first use.
pub(crate) fn show(routes: &[Route], groups: &[(&str, &str)]) -> HttpResponse {
    let document = DOCUMENT.get_or_init(|| document(routes, groups).to_string());
    HttpResponse::Ok()
        .insert_header((CACHE_CONTROL, "public, max-age=300"))
        .content_type("application/json")
        .body(document.as_str())
}

/// Separate generators for requests and responses, because a type's schema can differ between them.
struct Schemas {
    asked: SchemaGenerator,
    reported: SchemaGenerator,
}

impl Schemas {
    fn new() -> Self {
        // Client generators understand `{}` as "any value", but not `true`.
        let mut any_value = ReplaceBoolSchemas::default();
        any_value.skip_additional_properties = true;
        let join_lines = RecursiveTransform(|schema: &mut Schema| {
            if let Some(Value::String(text)) = schema.get_mut("description") {
                *text = paragraphs(text);
            }
        });
        let settings = SchemaSettings::draft2020_12()
            .with_transform(any_value)
            .with_transform(join_lines)
            .with(|settings| settings.definitions_path = "/components/schemas".into());
        Self {
            asked: settings.clone().for_deserialize().into_generator(),
            reported: settings.for_serialize().into_generator(),
        }
    }

    fn all(mut self) -> Map<String, Value> {
        let mut all = self.asked.take_definitions(true);
        all.extend(self.reported.take_definitions(true));
        all
    }
}

fn document(routes: &[Route], groups: &[(&str, &str)]) -> Value {
    let examples = examples();
    let mut schemas = Schemas::new();
    let mut paths: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
    for route in routes {
        let mut operation = operation(route, &mut schemas);
        if let Some(example) = examples.get(format!("{} {}", route.method, route.pattern)) {
            add_example(&mut operation, route.status, example);
        }
        let path = paths.entry(route.pattern).or_default();
        path.insert("servers".to_owned(), json!([server(route)]));
        path.insert(route.method.as_str().to_lowercase(), operation);
    }
    let tags: Vec<Value> = groups
        .iter()
        .map(|(name, about)| json!({"name": name, "description": paragraphs(about)}))
        .collect();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Curfew",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "A distributed session store. Any node can serve any request, and revocations propagate to every node.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "http://127.0.0.1:7400"}],
        "tags": tags,
        "paths": paths,
        "components": {
            "schemas": schemas.all(),
            "securitySchemes": {
                "ApiKey": {"type": "http", "scheme": "bearer", "description": "An API key."},
                "SessionToken": {"type": "http", "scheme": "bearer", "description": "The user's session token."},
                "ClientSecret": {"type": "http", "scheme": "basic", "description": "The username is the API key's name or ID, and the password is the key."},
                "ProxyKey": {"type": "apiKey", "in": "header", "name": "Curfew-Api-Key", "description": "The API key of a proxy."},
            },
        },
    })
}

fn server(route: &Route) -> Value {
    if route.listeners.contains(&ListenerName::Api) {
        json!({"url": "http://127.0.0.1:7400", "description": "The api listener."})
    } else {
        json!({"url": "http://127.0.0.1:7401", "description": "The admin listener."})
    }
}

fn operation(route: &Route, schemas: &mut Schemas) -> Value {
    let about = paragraphs(route.about);
    let (summary, details) = about.split_once("\n\n").unwrap_or((&about, ""));
    // Keep `admin` in this operation ID, because the same path also exists without `/admin`.
    let keeps_admin = route.pattern == "/admin/v1/sessions/{session_id}";
    let is_telling = |word: &&str| match *word {
        "" | "v1" | "well" | "known" => false,
        "admin" => keeps_admin,
        _ => true,
    };
    let words = route
        .pattern
        .split(['/', '{', '}', '.', '-'])
        .filter(is_telling)
        .map(str::to_owned);
    let id: Vec<String> = std::iter::once(route.method.as_str().to_lowercase())
        .chain(words)
        .collect();
    let mut operation = json!({
        "operationId": id.join("_"),
        "summary": summary.trim_end_matches('.'),
        "description": format!("{}\n\n{details}", access(route)).trim_end(),
        "tags": [route.group],
        "security": security(route),
        "parameters": parameters(route),
        "responses": responses(route, schemas),
    });
    if let Some(body) = body(route, schemas) {
        operation["requestBody"] = body;
    }
    operation
}

/// Describes a route's credentials and listeners in prose, because many tools don't show scopes.
fn access(route: &Route) -> String {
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
    let listeners: Vec<_> = route.listeners.iter().map(|it| it.name()).collect();
    format!("{credential}. Served on `{}`.", listeners.join("` and `"))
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

fn body(route: &Route, schemas: &mut Schemas) -> Option<Value> {
    if let RouteAccess::Client(_) = route.access {
        let text = json!({"type": "string"});
        let members = json!({"token": {"type": "string", "minLength": 1}, "token_type_hint": text, "client_id": text, "client_secret": text});
        let schema = json!({"type": "object", "properties": members, "required": ["token"]});
        return Some(
            json!({"required": true, "content": {"application/x-www-form-urlencoded": {"schema": schema}}}),
        );
    }
    if route.access == RouteAccess::Provider {
        let text = json!({"type": "string"});
        let form = json!({"type": "object", "properties": {"logout_token": text}, "required": ["logout_token"]});
        let content = match route.pattern.ends_with("/logout") {
            true => json!({"application/x-www-form-urlencoded": {"schema": form}}),
            false => json!({"application/secevent+jwt": {"schema": text}}),
        };
        return Some(json!({"required": true, "content": content}));
    }
    if route.pattern == DATA && route.effect.changes() {
        return Some(
            json!({"required": true, "content": {"application/octet-stream": {"schema": binary()}}}),
        );
    }
    let schema = route.takes?(&mut schemas.asked);
    Some(
        json!({"required": !route.may_lack_body, "content": {"application/json": {"schema": schema}}}),
    )
}

fn responses(route: &Route, schemas: &mut Schemas) -> Map<String, Value> {
    let mut responses = Map::new();
    let content = content(route, schemas);
    responses.insert(
        route.status.to_string(),
        json!({"description": "The request succeeded.", "headers": headers(route, route.status), "content": content}),
    );
    let (media_type, schema): (_, SchemaOf) = if let RouteAccess::Client(_) = route.access {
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
    let problem = json!({media_type: {"schema": schema(&mut schemas.reported)}});
    for (status, kinds) in route.refusals() {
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
    if route.is_cached() {
        responses.insert(
            "304".to_owned(),
            json!({"description": "The client already has the latest version.", "headers": headers(route, 304)}),
        );
    }
    responses
}

fn content(route: &Route, schemas: &mut Schemas) -> Value {
    let text = json!({"type": "string"});
    match (route.gives, route.pattern) {
        (Some(schema), _) if route.access == RouteAccess::Scope(ApiScope::SessionsRevoke) => {
            let progress = schemas.reported.subschema_for::<RevocationProgress>();
            json!({"application/json": {"schema": schema(&mut schemas.reported)}, "text/event-stream": {"schema": progress}})
        }
        (Some(schema), _) => json!({"application/json": {"schema": schema(&mut schemas.reported)}}),
        (None, "/metrics") => json!({"text/plain": {"schema": text}}),
        (None, "/v1/revocations/stream") => json!({"text/event-stream": {"schema": text}}),
        (None, "/admin/v1/backup") => json!({"application/octet-stream": {"schema": binary()}}),
        (None, DATA) if !route.effect.changes() => {
            json!({"application/octet-stream": {"schema": binary()}})
        }
        (None, "/keys/{kid}.pem" | "/ca.pem") => {
            json!({"application/x-pem-file": {"schema": text}})
        }
        (None, _) => json!({}),
    }
}

fn binary() -> Value {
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

/// Joins the lines of each paragraph, so that line breaks don't defeat text search.
fn paragraphs(comment: &str) -> String {
    let join = |paragraph: &str| paragraph.split_whitespace().collect::<Vec<_>>().join(" ");
    let joined: Vec<String> = comment.split("\n\n").map(join).collect();
    joined.join("\n\n")
}

/// Loads the example requests and responses. An integration test runs these requests.
fn examples() -> Value {
    serde_json::from_str(include_str!("examples.json")).expect("the examples are JSON")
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
    let content = &mut operation["responses"][status.to_string()]["content"];
    content["application/json"]["example"] = example["response"].clone();
}
