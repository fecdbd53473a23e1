//! The OpenAPI document. It is made from the table of routes, the types of requests and responses,
//! and the texts of docs/http-api.md.

use crate::error::Kind;
use crate::error::response::{OAuthError, ProblemDocument};
use crate::request::call::Effect;
use crate::request::route::{ListenerName, Route, RouteAccess, SchemaOf};
use crate::service::scope::ApiScope;
use crate::sessions::RevocationProgress;
use actix_web::HttpResponse;
use actix_web::http::Method;
use actix_web::http::header::CACHE_CONTROL;
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use schemars::transform::ReplaceBoolSchemas;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

/// The page of the manual that describes the routes.
const PAGE: &str = include_str!("../../../docs/http-api.md");

/// The pattern of a position.
const POSITION: &str = "^[0-9a-f]{8}\\.[0-9]{1,18}$";

/// The routes whose response a client can keep: with the newest `ETag` in `If-None-Match`, it gets
/// 304.
const CACHED: [&str; 4] = [
    "/.well-known/jwks.json",
    "/keys/{kid}.pem",
    "/console",
    "/console/{file}",
];
/// The other routes whose response has an `ETag`, unless the method is `DELETE`.
const VERSIONED: [&str; 4] = [
    "/v1/sessions",
    "/v1/sessions/{session_id}",
    DATA,
    "/admin/v1/policy",
];

/// The data beside a session: its body is not JSON.
const DATA: &str = "/v1/sessions/{session_id}/data";

static DOCUMENT: OnceLock<String> = OnceLock::new();

/// The response with the document of all routes. The document is made once.
pub(crate) fn show(routes: &[Route]) -> HttpResponse {
    let document = DOCUMENT.get_or_init(|| document(routes).to_string());
    HttpResponse::Ok()
        .insert_header((CACHE_CONTROL, "public, max-age=300"))
        .content_type("application/json")
        .body(document.as_str())
}

/// Collects the schemas of requests and of responses: the two schemas of one type may differ.
struct Schemas {
    asked: SchemaGenerator,
    told: SchemaGenerator,
}

impl Schemas {
    fn new() -> Self {
        // Generators of clients accept `{}` for any value, but not `true`.
        let mut any_value = ReplaceBoolSchemas::default();
        any_value.skip_additional_properties = true;
        let settings = SchemaSettings::draft2020_12()
            .with(|settings| settings.definitions_path = "/components/schemas".into());
        let settings = || settings.clone().with_transform(any_value.clone());
        Self {
            asked: settings().for_deserialize().into_generator(),
            told: settings().for_serialize().into_generator(),
        }
    }

    fn all(mut self) -> Map<String, Value> {
        let mut all = self.asked.take_definitions(true);
        all.extend(self.told.take_definitions(true));
        all
    }
}

fn document(routes: &[Route]) -> Value {
    let mut schemas = Schemas::new();
    let mut paths: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
    for route in routes {
        let path = paths.entry(route.pattern).or_default();
        path.insert("servers".to_owned(), json!([server(route)]));
        path.insert(
            route.method.as_str().to_lowercase(),
            operation(route, &mut schemas),
        );
    }
    let tags: BTreeSet<&str> = routes.iter().map(|route| section(route).0).collect();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Curfew",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "A cluster that stores sessions. Any node answers any request, and revocations reach every node.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "http://127.0.0.1:7400"}],
        "tags": tags.into_iter().map(|name| json!({"name": name, "description": name})).collect::<Vec<_>>(),
        "paths": paths,
        "components": {
            "schemas": schemas.all(),
            "securitySchemes": {
                "ApiKey": {"type": "http", "scheme": "bearer", "description": "An API key."},
                "SessionToken": {"type": "http", "scheme": "bearer", "description": "The session token of the user."},
                "ClientSecret": {"type": "http", "scheme": "basic", "description": "User name: the name or id of an API key. Password: the key."},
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

/// The heading of the group that the page puts a route in, and the page's description of the route.
fn section(route: &Route) -> (&'static str, &'static str) {
    let heading = format!("\n### `{} {}`\n", route.method, route.pattern);
    let (before, text) = PAGE.split_once(heading.as_str()).unwrap_or((PAGE, ""));
    let group = before
        .rsplit("\n## ")
        .next()
        .and_then(|group| group.lines().next())
        .unwrap_or("");
    let text = text.split("\n#").next().unwrap_or("");
    (group, text.split("```").next().unwrap_or("").trim())
}

fn operation(route: &Route, schemas: &mut Schemas) -> Value {
    let (group, description) = section(route);
    // The same path exists without `/admin`.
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
        "summary": description.split_inclusive(". ").next().unwrap_or("").trim().trim_end_matches('.'),
        "description": description,
        "tags": [group],
        "security": security(route),
        "parameters": parameters(route),
        "responses": responses(route, schemas),
    });
    if let Some(body) = body(route, schemas) {
        operation["requestBody"] = body;
    }
    operation
}

fn security(route: &Route) -> Value {
    match route.access {
        RouteAccess::Open => json!([]),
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

fn parameters(route: &Route) -> Vec<Value> {
    let text = json!({"type": "string"});
    let names = route.pattern.split('/').filter_map(|part| {
        part.strip_prefix('{')?
            .split_once('}')
            .map(|(name, _)| name)
    });
    let in_path = names.map(|name| json!({"name": name, "in": "path", "required": true, "schema": text, "description": name.replace('_', " ")}));
    let in_query = route.parameters.iter().map(|name| {
        let (schema, description) = in_query(route, name);
        let mut parameter =
            json!({"name": name, "in": "query", "schema": schema, "description": description});
        if (route.pattern, *name) == ("/v1/users/sessions", "user_id") {
            parameter["required"] = true.into();
        }
        parameter
    });
    let header = |name: &str, pattern: &str, description: &str| json!({"name": name, "in": "header", "schema": {"type": "string", "pattern": pattern}, "description": description});
    let key = route.may_write().then(|| {
        header(
            "Idempotency-Key",
            "^([!#-~]{1,255}|\"[ !#-~]{1,255}\")$",
            "Requests with the same key are applied once. A retry gets the response of the first request.",
        )
    });
    let position = (route.effect == Effect::Read).then(|| {
        header(
            "Curfew-Position",
            POSITION,
            "The position of an earlier write. The response then includes that write.",
        )
    });
    let of_proxy: &[(&str, &str, &str)] = match route.access {
        RouteAccess::Proxy(_) => &[
            (
                "Curfew-Cookie",
                "^[!#-+.-9A-Z^-z|~-]+$",
                "The name of the cookie that may hold the credential.",
            ),
            (
                "Curfew-Key-Prefix",
                "^[!-~]*$",
                "What stands before the cookie's value in the session token.",
            ),
            (
                "Curfew-Audience",
                "^[!-~]+$",
                "The audience that the session must have.",
            ),
            (
                "Curfew-Unavailable-Status",
                "^503$",
                "`503`: the status instead of 403 when the node cannot decide.",
            ),
        ],
        _ if route.pattern == DATA && route.effect.changes() => &[(
            "If-None-Match",
            "^\\*$",
            "`*`: store the data only if the session has no data.",
        )],
        _ if route.pattern == "/admin/v1/backup" => &[(
            "Curfew-Backup-Counts",
            "^when-stored$",
            "`when-stored`: the backup counts only after `POST /admin/v1/backup/stored`.",
        )],
        _ => &[],
    };
    let has_versions = route.refuses.contains(&Kind::VersionMismatch);
    let if_match = has_versions.then(|| {
        let tags = "^(\\*|(W/)?\"[!#-~]*\"(, *(W/)?\"[!#-~]*\")*)$";
        header(
            "If-Match",
            tags,
            "The `ETag` that you have read. Any other version is refused.",
        )
    });
    let of_proxy = of_proxy
        .iter()
        .map(|(name, pattern, description)| header(name, pattern, description));
    in_path
        .chain(in_query)
        .chain(key)
        .chain(position)
        .chain(if_match)
        .chain(of_proxy)
        .collect()
}

fn in_query(route: &Route, name: &str) -> (Value, &'static str) {
    let one_of = |values: &[&str]| json!({"type": "string", "enum": values});
    match name {
        "limit" => (
            json!({"type": "integer", "minimum": 1, "maximum": 1000, "default": 100}),
            "The maximum number of entries on a page.",
        ),
        "cursor" => (
            json!({"type": "string", "minLength": 1}),
            "`next_cursor` of the previous page.",
        ),
        "consistency" => (
            one_of(&["local", "strict"]),
            "`local`: the node answers from memory. `strict`: it asks a majority of the nodes first.",
        ),
        "status" if route.pattern == "/admin/v1/sessions" => {
            (one_of(&["active", "ended"]), "Which sessions to list.")
        }
        "user_id" => (
            json!({"type": "string", "minLength": 1}),
            "List the sessions of this user.",
        ),
        "ip_address" => (
            json!({"type": "string", "minLength": 1}),
            "List the sessions with this address.",
        ),
        "status" => (one_of(&["active", "all"]), "Which sessions to list."),
        "confirm" => (
            one_of(&["quorum", "everywhere"]),
            "How far the revocation must have spread before the response.",
        ),
        "alg" => (
            one_of(&["ES256", "RS256", "EdDSA", "all"]),
            "The algorithm whose keys to return.",
        ),
        "ack" => (
            one_of(&["0", "1"]),
            "`1`: the subscriber is a verifier that acknowledges revocations.",
        ),
        "stale" => (
            one_of(&["fail_closed", "ask", "accept"]),
            "What the verifier does while it is stale.",
        ),
        "accept_seconds" => (
            json!({"type": "integer", "minimum": 1}),
            "How long the verifier accepts JWTs while it is stale, seconds.",
        ),
        "after" if route.pattern == "/admin/v1/audit" => (
            json!({"type": "integer", "minimum": 0}),
            "Send only entries with a higher index.",
        ),
        "key_name" => (
            json!({"type": "string"}),
            "Send only the calls with the API key of this name.",
        ),
        "after" => (
            json!({"type": "string", "pattern": POSITION}),
            "Send only revocations after this position.",
        ),
        "nonce" => (
            json!({"type": "string", "pattern": "^[!-~]{1,128}$"}),
            "The response repeats this value.",
        ),
        _ => (json!({"type": "string"}), "Adds details to the response."),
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
    } else {
        ("application/problem+json", |schemas| {
            schemas.subschema_for::<ProblemDocument>()
        })
    };
    let problem = json!({media_type: {"schema": schema(&mut schemas.told)}});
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
            json!({"description": "You have the newest version.", "headers": headers(route, 304)}),
        );
    }
    responses
}

fn content(route: &Route, schemas: &mut Schemas) -> Value {
    let text = json!({"type": "string"});
    match (route.gives, route.pattern) {
        (Some(schema), _) if route.access == RouteAccess::Scope(ApiScope::SessionsRevoke) => {
            let progress = schemas.told.subschema_for::<RevocationProgress>();
            json!({"application/json": {"schema": schema(&mut schemas.told)}, "text/event-stream": {"schema": progress}})
        }
        (Some(schema), _) => json!({"application/json": {"schema": schema(&mut schemas.told)}}),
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

impl Route {
    /// Whether a client that has the newest version gets 304.
    fn is_cached(&self) -> bool {
        CACHED.contains(&self.pattern)
    }

    /// Whether a request may write. `authenticate` does if it extends a session.
    fn may_write(&self) -> bool {
        self.effect.changes() || self.refuses.contains(&Kind::IdempotencyKeyReused)
    }

    /// The headers of the responses with this status: name and description.
    #[must_use]
    pub fn headers(&self, status: u16) -> Vec<(&'static str, &'static str)> {
        let mut headers = vec![("X-Request-Id", "The id of the request in errors and logs.")];
        if status == self.status && self.may_write() {
            headers.push((
                "Curfew-Position",
                "The position of the write. Send it with a read that must include the write.",
            ));
            headers.push((
                "Idempotency-Replayed",
                "`true`: an earlier request with this `Idempotency-Key` made the write.",
            ));
        }
        let is_good = status == self.status || status == 304;
        if is_good
            && (self.is_cached()
                || VERSIONED.contains(&self.pattern) && self.method != Method::DELETE)
        {
            headers.push(("ETag", "The version of what the response shows."));
        }
        if is_good && self.is_cached() && !self.pattern.starts_with("/console") {
            headers.push((
                "Access-Control-Allow-Origin",
                "`*`: any web page may read the public keys.",
            ));
            headers.push((
                "Curfew-Stale",
                "`true`: the node is not fresh, so its keys may be outdated.",
            ));
        }
        if status == 201 && self.pattern != "/console/session" {
            headers.push(("Location", "The path of what was created."));
        }
        match (self.access, status) {
            (RouteAccess::Proxy(_), 200) => {
                headers.push(("X-Session-User", "The user id, percent-encoded."));
                headers.push(("X-Session-Id", "The id of the session."));
            }
            (RouteAccess::Proxy(_), _) => {
                headers.push(("Curfew-Error", "The `code` of the error."))
            }
            _ => {}
        }
        match status {
            401 | 403 => headers.push((
                "WWW-Authenticate",
                "Which credential or scope is missing or invalid.",
            )),
            429 | 503 => headers.push(("Retry-After", "How long to wait before a retry, seconds.")),
            _ => {}
        }
        headers
    }

    /// The errors that the route can return, by status.
    fn refusals(&self) -> BTreeMap<u16, Vec<Kind>> {
        if let RouteAccess::Proxy(_) = self.access {
            let of_user = vec![
                Kind::InvalidRequest,
                Kind::TokenMissing,
                Kind::TokenInvalid,
                Kind::TokenExpired,
                Kind::SessionNotFound,
                Kind::SessionRevoked,
                Kind::SessionExpired,
            ];
            let of_node = vec![
                Kind::InvalidField,
                Kind::ApiKeyMissing,
                Kind::ApiKeyInvalid,
                Kind::InsufficientScope,
                Kind::NodeStale,
            ];
            return BTreeMap::from([(401, of_user), (403, of_node.clone()), (503, of_node)]);
        }
        let mut kinds = vec![
            Kind::InvalidRequest,
            Kind::CredentialInQuery,
            Kind::UnknownField,
            Kind::InvalidField,
            Kind::Internal,
            Kind::NodeStale,
        ];
        if self.access == RouteAccess::User {
            kinds.extend([
                Kind::TokenMissing,
                Kind::TokenInvalid,
                Kind::SessionNotFound,
                Kind::SessionRevoked,
                Kind::SessionExpired,
                Kind::InsufficientScope,
                Kind::NotFormed,
                Kind::Overloaded,
            ]);
        } else if self.access != RouteAccess::Open {
            kinds.extend([
                Kind::ApiKeyMissing,
                Kind::ApiKeyInvalid,
                Kind::InsufficientScope,
                Kind::NotFormed,
                Kind::Overloaded,
            ]);
        }
        if self.effect == Effect::Read {
            kinds.push(Kind::PositionAhead);
        }
        if self.takes.is_some() || matches!(self.access, RouteAccess::Client(_)) {
            kinds.extend([
                Kind::InvalidJson,
                Kind::BodyTimeout,
                Kind::BodyTooLarge,
                Kind::UnsupportedMediaType,
            ]);
        }
        if self.effect.changes() {
            kinds.extend([
                Kind::NoLeader,
                Kind::DiskFull,
                Kind::Draining,
                Kind::OutcomeUnknown,
                Kind::Conflict,
                Kind::FirstAnswerGone,
            ]);
            // The `Idempotency-Key` is bound to the body, so the body is read even if the route
            // takes none.
            kinds.extend([
                Kind::IdempotencyKeyReused,
                Kind::TooManyIdempotentWrites,
                Kind::BodyTimeout,
                Kind::BodyTooLarge,
            ]);
        }
        kinds.extend(self.refuses);
        let mut by_status: BTreeMap<u16, Vec<Kind>> = BTreeMap::new();
        for kind in kinds {
            let known = by_status.entry(kind.status()).or_default();
            if !known.contains(&kind) {
                known.push(kind);
            }
        }
        by_status
    }

    /// The statuses that the document declares for the route.
    #[must_use]
    pub fn statuses(&self) -> BTreeSet<u16> {
        let not_modified = self.is_cached().then_some(304);
        self.refusals()
            .into_keys()
            .chain([self.status])
            .chain(not_modified)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::ROUTES;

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
        let document = document(ROUTES);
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

    /// Generators of clients cannot read other schemas.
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
        let document = document(ROUTES);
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
        look("", &document(ROUTES), &mut found);
        assert!(found > 0);
    }

    #[test]
    fn operations_have_names_of_their_own() {
        let document = document(ROUTES);
        let paths = document["paths"].as_object().expect("paths").values();
        let operations = paths.flat_map(|path| path.as_object().expect("operations").values());
        let ids: BTreeSet<&str> = operations
            .filter_map(|operation| operation["operationId"].as_str())
            .collect();
        assert_eq!(ids.len(), ROUTES.len(), "{ids:?}");
    }
}
