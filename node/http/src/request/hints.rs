//! Extends the error for a wrong guess with the request that the caller probably meant. The hints
//! come from the route table and its schemas, and never quote the path, which may hold a secret.

use super::route::{ListenerName, PathRoutes, Route};
use actix_web::HttpRequest;
use actix_web::http::Method;
use curfew_crypto::tokens::API_KEY_PREFIX;
use curfew_service::credential::describe_credential;
use curfew_service::error::{Kind, Problem, RejectionCause};
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::sync::OnceLock;

const SUGGESTIONS_MAX: usize = 3;
/// Bounds the work for an unknown path, which anyone can request.
const PATH_CHARS_MAX: usize = 64;
/// Words match if they begin alike, as "validate" and "validates" do.
const STEM_CHARS: usize = 6;
/// A path that shares no word with a route must be at least this similar to count as a typo.
const SIMILARITY_MIN: f64 = 0.7;

fn index(matched: &PathRoutes) -> &'static [IndexedRoute] {
    static ROUTES: OnceLock<Vec<IndexedRoute>> = OnceLock::new();
    ROUTES.get_or_init(|| matched.table.iter().map(IndexedRoute::new).collect())
}

struct IndexedRoute {
    route: &'static Route,
    /// The words in the path, the group's name, the description, and the body's fields.
    stems: BTreeSet<String>,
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
        let names: Vec<_> = body_fields.keys().cloned().collect();
        Self {
            route,
            stems: stems(
                &[
                    route.pattern,
                    route.group,
                    route.description,
                    &names.join(" "),
                ]
                .join(" "),
            ),
            body_fields,
        }
    }
}

fn stems(text: &str) -> BTreeSet<String> {
    let stem = |word: &str| {
        word.to_ascii_lowercase()
            .trim_end_matches('s')
            .chars()
            .take(STEM_CHARS)
            .collect()
    };
    text.split(|character: char| !character.is_ascii_alphabetic())
        .filter(|word| word.len() > 1)
        .map(stem)
        .collect()
}

/// Adds the closest routes to the error for an unknown path or method.
pub(super) fn suggest_routes(
    problem: Problem,
    matched: &PathRoutes,
    request: &HttpRequest,
) -> Problem {
    let listener = matched.listener;
    let path: String = request.path().chars().take(PATH_CHARS_MAX).collect();
    let words = stems(&path);
    let mut ranked: Vec<_> = index(matched)
        .iter()
        .filter_map(|IndexedRoute { route, stems, .. }| {
            let shared_words = words.intersection(stems).count();
            let similarity = strsim::normalized_levenshtein(&path, route.pattern);
            let bonuses = 8 * u8::from(route.method == request.method())
                + u8::from(route.listeners.contains(&listener));
            let score = shared_words as f64 + 2.0 * similarity + 0.1 * f64::from(bonuses);
            (shared_words > 0 || similarity >= SIMILARITY_MIN).then_some((score, *route))
        })
        .collect();
    ranked.sort_by(|(left, _), (right, _)| right.total_cmp(left));
    let is_exact = |route: &Route| route.pattern == path && route.method == request.method();
    if ranked.iter().any(|(_, route)| is_exact(route)) {
        ranked.retain(|(_, route)| is_exact(route));
    }
    let routes = describe_routes(ranked.into_iter().map(|(_, route)| route), listener);
    let suggestion = routes
        .map(|routes| format!(" Try {routes}."))
        .unwrap_or_default();
    let detail = format!(
        "{}.{suggestion} GET /docs describes every route",
        problem.detail()
    );
    problem.with_detail(detail)
}

fn describe_routes<'a>(
    routes: impl Iterator<Item = &'a Route>,
    listener: ListenerName,
) -> Option<String> {
    let describe = |route: &Route| {
        let location = match listener {
            _ if route.listeners.contains(&listener) => "",
            ListenerName::Api => " on the admin listener, by default port 7401",
            ListenerName::Admin => " on the api listener, by default port 7400",
        };
        let summary = route
            .description
            .split("\n\n")
            .next()
            .unwrap_or_default()
            .replace('\n', "");
        format!(
            "{} {}{location} ({})",
            route.method,
            route.pattern,
            summary.trim_matches([' ', '.'])
        )
    };
    let routes: Vec<_> = routes.take(SUGGESTIONS_MAX).map(describe).collect();
    (!routes.is_empty()).then(|| routes.join(", or "))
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
    } else if let Some(routes) = describe_routes(accepting, matched.listener) {
        format!("to {routes}")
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
