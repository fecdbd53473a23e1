//! Extends the error for a wrong guess with the request that the caller probably meant. The hints
//! come from the route table and its schemas, and never quote the path, which may hold a secret.

use super::route::{ListenerName, PathRoutes, Route};
use actix_web::dev::RequestHead;
use actix_web::http::Method;
use curfew_crypto::tokens::API_KEY_PREFIX;
use curfew_service::credential::describe_credential;
use curfew_service::error::{Kind, Problem, RejectionCause};
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value};
use std::sync::OnceLock;

const SUGGESTIONS_MAX: usize = 3;
/// Bounds the work for an unknown path, which anyone can request.
const PATH_CHARS_MAX: usize = 64;
/// A name must be at least this similar to a known one to count as a typo.
const SIMILARITY_MIN: f64 = 0.7;

fn index(matched: &PathRoutes) -> &'static [IndexedRoute] {
    static ROUTES: OnceLock<Vec<IndexedRoute>> = OnceLock::new();
    ROUTES.get_or_init(|| matched.table.iter().map(IndexedRoute::new).collect())
}

struct IndexedRoute {
    route: &'static Route,
    /// The schema of each field.
    body_fields: Map<String, Value>,
}

impl IndexedRoute {
    fn new(route: &'static Route) -> Self {
        let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
        let schema = route
            .request_schema
            .map(|schema| schema(&mut settings.into_generator()));
        let fields = schema
            .as_ref()
            .and_then(|schema| schema.get("properties")?.as_object());
        let body_fields = fields.cloned().unwrap_or_default();
        Self { route, body_fields }
    }
}

/// Adds the routes of the closest group to the error for an unknown path or method. The caller
/// chooses among them, because a single guess could be an unrelated, destructive operation.
pub(super) fn suggest_routes(
    problem: Problem,
    matched: &PathRoutes,
    request: &RequestHead,
) -> Problem {
    let path: String = request.uri.path().chars().take(PATH_CHARS_MAX).collect();
    let is_exact = |route: &&Route| route.pattern == path && route.method == request.method;
    let hint = if let Some(route) = matched.table.iter().find(is_exact) {
        format!("Try {}", describe_route(route, matched.listener))
    } else {
        let group = closest_group(matched, &path.to_ascii_lowercase());
        let routes: Vec<_> = matched
            .table
            .iter()
            .filter(|route| route.group == group)
            .map(|route| describe_route(route, matched.listener))
            .collect();
        format!("The {group} group has these routes: {}", routes.join("; "))
    };
    let detail = format!(
        "{}. {hint}. GET /docs describes every route",
        problem.detail()
    );
    problem.with_detail(detail)
}

/// Returns the group that serves the path's resource, or the listener's main group if none does.
fn closest_group(matched: &PathRoutes, path: &str) -> &'static str {
    let resource = resource_name(path);
    let is_similar = |name: &str| strsim::normalized_levenshtein(resource, name) >= SIMILARITY_MIN;
    let closest = matched.routes.first().copied().or_else(|| {
        matched
            .table
            .iter()
            .filter(|route| {
                is_similar(resource_name(route.pattern))
                    || is_similar(&route.group.to_ascii_lowercase())
            })
            .min_by_key(|route| strsim::levenshtein(path, route.pattern))
    });
    match closest {
        Some(route) => route.group,
        None if matched.listener == ListenerName::Admin || path.starts_with("/admin/") => "Cluster",
        None => "Sessions",
    }
}

/// Returns the first name after a path's prefix, such as `cluster` for `/admin/v1/cluster/init`.
fn resource_name(path: &str) -> &str {
    path.split(['/', '.'])
        .find(|name| !["", "admin", "api", "v1", "well-known"].contains(name))
        .unwrap_or_default()
}

fn describe_route(route: &Route, listener: ListenerName) -> String {
    let location = match listener {
        _ if route.listeners.contains(&listener) => "",
        ListenerName::Api => " on the admin listener, by default port 7401",
        ListenerName::Admin => " on the api listener, by default port 7400",
    };
    let title = route.title;
    format!("{} {}{location} ({title})", route.method, route.pattern)
}

/// Says where an unknown field or query parameter belongs, if this or a related route takes it.
pub(super) fn locate_unknown_name(
    problem: Problem,
    matched: &PathRoutes,
    method: &Method,
) -> Problem {
    let (Some(RejectionCause::UnknownName(name)), Some(route)) =
        (problem.cause(), matched.route(method))
    else {
        return problem;
    };
    let accepting = index(matched)
        .iter()
        .filter(|other| other.route.group == route.group && other.body_fields.contains_key(name))
        .map(|other| other.route);
    let hint = if route.parameters.contains(&name.as_str()) {
        "in the query string".to_owned()
    } else if accepting.clone().any(|other| std::ptr::eq(other, route)) {
        "in the JSON body".to_owned()
    } else if accepting.clone().next().is_some() {
        let routes: Vec<_> = accepting
            .take(SUGGESTIONS_MAX)
            .map(|other| describe_route(other, matched.listener))
            .collect();
        format!("to {}", routes.join(", or "))
    } else {
        return problem;
    };
    let detail = format!("{}. You can send {name} {hint}", problem.detail());
    problem.with_detail(detail)
}

/// Adds the description of a missing field, which says what values it takes.
pub(super) fn describe_missing_field(
    problem: Problem,
    matched: &PathRoutes,
    method: &Method,
) -> Problem {
    let describe = || {
        let name = problem.detail().strip_suffix(" is required")?;
        let route = matched.route(method)?;
        let indexed = index(matched)
            .iter()
            .find(|other| std::ptr::eq(other.route, route))?;
        let description = indexed.body_fields.get(name)?["description"].as_str()?;
        let description = description.trim_end_matches('.').replace('\n', " ");
        Some(format!("{}. {description}", problem.detail()))
    };
    match describe() {
        Some(detail) => problem.with_detail(detail),
        None => problem,
    }
}

/// Names the kind of credential that was sent in place of an API key.
pub(super) fn explain_api_key(problem: Problem, key: &str) -> Problem {
    match describe_credential(key) {
        Some(description)
            if problem.kind() == Kind::ApiKeyInvalid && !key.starts_with(API_KEY_PREFIX) =>
        {
            problem.with_detail(format!(
                "the Authorization header must contain an API key, but {description}"
            ))
        }
        _ => problem,
    }
}
